package csi

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// volumeSpec has the parameters of the calls for one volume. They come from the PersistentVolume or the inline volume, and from the CSIDriver.
type volumeSpec struct {
	driver, handle string
	// name is the name of the PersistentVolume, or of the inline volume in its pod.
	name                                          string
	ephemeral, block, readOnly, attach, republish bool
	podInfo                                       bool
	mutableLimit                                  bool // the node's volume limit may change
	tokens                                        []storagev1.TokenRequest
	tokensInSecrets                               bool
	fsGroupPolicy                                 storagev1.FSGroupPolicy
	modes                                         []corev1.PersistentVolumeAccessMode
	fsType                                        string
	flags                                         []string
	attributes                                    map[string]string
	stageSecret, publishSecret, expandSecret      *corev1.SecretReference
	// context is the publish context, which the driver's controller returned when it attached the volume.
	context map[string]string
}

// newVolumeSpec returns the spec of a volume. object is nil if the driver has no CSIDriver.
func newVolumeSpec(v Volume, object *storagev1.CSIDriver) (*volumeSpec, error) {
	spec := &volumeSpec{readOnly: v.ReadOnly, attach: true, fsGroupPolicy: storagev1.ReadWriteOnceWithFSTypeFSGroupPolicy}
	lifecycles := []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecyclePersistent}
	if object != nil {
		s := &object.Spec
		spec.attach = ptr.Deref(s.AttachRequired, true)
		spec.podInfo = ptr.Deref(s.PodInfoOnMount, false)
		spec.republish = ptr.Deref(s.RequiresRepublish, false)
		spec.mutableLimit = s.NodeAllocatableUpdatePeriodSeconds != nil
		spec.tokens = s.TokenRequests
		spec.tokensInSecrets = ptr.Deref(s.ServiceAccountTokenInSecrets, false)
		spec.fsGroupPolicy = ptr.Deref(s.FSGroupPolicy, spec.fsGroupPolicy)
		if len(s.VolumeLifecycleModes) > 0 {
			lifecycles = s.VolumeLifecycleModes
		}
	}
	lifecycle := storagev1.VolumeLifecyclePersistent
	if v.Inline != nil {
		lifecycle = storagev1.VolumeLifecycleEphemeral
		spec.inline(v)
	} else if err := spec.persistent(v.Persistent); err != nil {
		return nil, err
	}
	if !slices.Contains(lifecycles, lifecycle) {
		return nil, fmt.Errorf("volume mode %q not supported by driver %s (only supports %q)", lifecycle, spec.driver, lifecycles)
	}
	return spec, nil
}

func (spec *volumeSpec) inline(v Volume) {
	spec.driver = v.Inline.Driver
	spec.name = v.Name
	spec.ephemeral = true
	spec.attach = false
	spec.handle = fmt.Sprintf("csi-%x", sha256.Sum256([]byte(string(v.Pod.UID)+v.Name)))
	spec.modes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	spec.fsType = ptr.Deref(v.Inline.FSType, "")
	spec.attributes = v.Inline.VolumeAttributes
	spec.readOnly = spec.readOnly || ptr.Deref(v.Inline.ReadOnly, false)
	if ref := v.Inline.NodePublishSecretRef; ref != nil {
		spec.publishSecret = &corev1.SecretReference{Namespace: v.Pod.Namespace, Name: ref.Name}
	}
}

func (spec *volumeSpec) persistent(pv *corev1.PersistentVolume) error {
	s := pv.Spec.CSI
	if s.VolumeHandle == "" {
		return errors.New("the persistent volume has no volumeHandle")
	}
	spec.driver = s.Driver
	spec.handle = s.VolumeHandle
	spec.name = pv.Name
	spec.block = ptr.Deref(pv.Spec.VolumeMode, corev1.PersistentVolumeFilesystem) == corev1.PersistentVolumeBlock
	spec.modes = pv.Spec.AccessModes
	spec.fsType = s.FSType
	spec.flags = pv.Spec.MountOptions
	spec.attributes = s.VolumeAttributes
	spec.stageSecret = s.NodeStageSecretRef
	spec.publishSecret = s.NodePublishSecretRef
	spec.expandSecret = s.NodeExpandSecretRef
	return nil
}

// isSinglePod reports whether only one pod may use the volume.
func (spec *volumeSpec) isSinglePod() bool {
	return slices.Contains(spec.modes, corev1.ReadWriteOncePod)
}

// key is the same for all pods that share a volume.
func (spec *volumeSpec) key() string { return string(UniqueName(spec.driver, spec.handle)) }

func (spec *volumeSpec) record() record {
	return record{Driver: spec.driver, Handle: spec.handle, Name: spec.name, Attached: spec.attach, Pods: map[types.UID]podMount{}}
}

// The subdirectories in which the kubelet mounts CSI volumes. Drivers' pods have access only to these paths.
const (
	pluginDir  = "plugins/kubernetes.io/csi"
	devicesDir = pluginDir + "/volumeDevices"
)

// staging returns the staging path, which all pods of the node share.
func (spec *volumeSpec) staging(dir string) string {
	if spec.block {
		return filepath.Join(dir, devicesDir, "staging", spec.name)
	}
	return filepath.Join(dir, pluginDir, spec.driver, fmt.Sprintf("%x", sha256.Sum256([]byte(spec.handle))), "globalmount")
}

// target returns the path at which the volume is published for a pod.
func (spec *volumeSpec) target(dir string, pod types.UID) string {
	if spec.block {
		return filepath.Join(dir, devicesDir, "publish", spec.name, string(pod))
	}
	return filepath.Join(dir, "pods", string(pod), "volumes", "kubernetes.io~csi", spec.name, "mount")
}

// needsFSGroup reports whether the node must apply the pod's fsGroup: the policy requires it, and the driver does not do it.
func (spec *volumeSpec) needsFSGroup(d driver) bool {
	switch {
	case spec.block || spec.readOnly || d.appliesFSGroup() || spec.fsGroupPolicy == storagev1.NoneFSGroupPolicy:
		return false
	case spec.fsGroupPolicy == storagev1.FileFSGroupPolicy:
		return true
	default:
		return spec.fsType != "" && (slices.Contains(spec.modes, corev1.ReadWriteOnce) || slices.Contains(spec.modes, corev1.ReadWriteOncePod))
	}
}

// capability returns the volume's access mode and access type.
func (spec *volumeSpec) capability(d driver, pod *corev1.Pod) *rpc.VolumeCapability {
	c := &rpc.VolumeCapability{AccessMode: &rpc.VolumeCapability_AccessMode{Mode: accessMode(spec.modes, d.hasPodModes())}}
	if spec.block {
		c.AccessType = &rpc.VolumeCapability_Block{Block: &rpc.VolumeCapability_BlockVolume{}}
		return c
	}
	mount := &rpc.VolumeCapability_MountVolume{FsType: spec.fsType, MountFlags: spec.flags}
	if sc := pod.Spec.SecurityContext; d.appliesFSGroup() && sc != nil && sc.FSGroup != nil {
		mount.VolumeMountGroup = strconv.FormatInt(*sc.FSGroup, 10)
	}
	c.AccessType = &rpc.VolumeCapability_Mount{Mount: mount}
	return c
}

// accessMode converts the first of a volume's access modes to CSI's. Older drivers lack the modes that distinguish one pod on a node from several.
func accessMode(modes []corev1.PersistentVolumeAccessMode, hasPodModes bool) rpc.VolumeCapability_AccessMode_Mode {
	mode := corev1.ReadWriteOnce
	if len(modes) > 0 {
		mode = modes[0]
	}
	switch mode {
	case corev1.ReadOnlyMany:
		return rpc.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	case corev1.ReadWriteMany:
		return rpc.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	case corev1.ReadWriteOncePod:
		if hasPodModes {
			return rpc.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
		}
	default:
		if hasPodModes {
			return rpc.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
		}
	}
	return rpc.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
}

func (spec *volumeSpec) stageRequest(d driver, pod *corev1.Pod, staging string, secrets map[string]string) *rpc.NodeStageVolumeRequest {
	return &rpc.NodeStageVolumeRequest{
		VolumeId: spec.handle, PublishContext: spec.context, StagingTargetPath: staging, VolumeCapability: spec.capability(d, pod),
		Secrets: secrets, VolumeContext: spec.attributes,
	}
}

func (spec *volumeSpec) expandRequest(
	d driver, pod *corev1.Pod, staging, target string, size int64, secrets map[string]string,
) *rpc.NodeExpandVolumeRequest {
	return &rpc.NodeExpandVolumeRequest{
		VolumeId: spec.handle, VolumePath: target, StagingTargetPath: staging, CapacityRange: &rpc.CapacityRange{RequiredBytes: size},
		VolumeCapability: spec.capability(d, pod), Secrets: secrets,
	}
}

// publishRequest adds the pod's information and service account tokens if the CSIDriver requests them.
// https://kubernetes-csi.github.io/docs/pod-info.html, https://kubernetes-csi.github.io/docs/token-requests.html
func (spec *volumeSpec) publishRequest(
	ctx context.Context, d driver, v Volume, staging, target string, secrets map[string]string,
) (*rpc.NodePublishVolumeRequest, error) {
	attributes := maps.Clone(spec.attributes)
	if attributes == nil {
		attributes = map[string]string{}
	}
	if spec.podInfo {
		maps.Copy(attributes, map[string]string{
			"csi.storage.k8s.io/pod.name":            v.Pod.Name,
			"csi.storage.k8s.io/pod.namespace":       v.Pod.Namespace,
			"csi.storage.k8s.io/pod.uid":             string(v.Pod.UID),
			"csi.storage.k8s.io/serviceAccount.name": v.Pod.Spec.ServiceAccountName,
			"csi.storage.k8s.io/ephemeral":           strconv.FormatBool(spec.ephemeral),
		})
	}
	if len(spec.tokens) > 0 {
		tokens := map[string]Token{}
		for _, request := range spec.tokens {
			token, err := v.Tokens(ctx, request)
			if err != nil {
				return nil, err
			}
			tokens[request.Audience] = token
		}
		text, err := json.Marshal(tokens)
		if err != nil {
			return nil, err
		}
		into := attributes
		if spec.tokensInSecrets {
			if secrets == nil {
				secrets = map[string]string{}
			}
			into = secrets
		}
		into["csi.storage.k8s.io/serviceAccount.tokens"] = string(text)
	}
	return &rpc.NodePublishVolumeRequest{
		VolumeId: spec.handle, PublishContext: spec.context, StagingTargetPath: staging, TargetPath: target,
		VolumeCapability: spec.capability(d, v.Pod), Readonly: spec.readOnly, Secrets: secrets, VolumeContext: attributes,
	}, nil
}
