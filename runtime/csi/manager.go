// Package csi mounts volumes through a node's Container Storage Interface drivers: staged once per node, published once per pod. It uses the
// kubelet's paths, which drivers expect.
// https://github.com/container-storage-interface/spec/blob/master/spec.md
package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/background"
	"shoal/runtime/plugins"
)

const (
	// timeout bounds each call to a driver, as in the kubelet.
	timeout = 2 * time.Minute
	// republishInterval is how often NodePublishVolume is repeated for drivers with requiresRepublish.
	republishInterval = time.Minute
	// resyncInterval is how often a claim is checked for an expansion. resizeInterval applies while an expansion is in progress.
	resyncInterval = time.Minute
	resizeInterval = 5 * time.Second
)

// Config configures a Manager.
type Config struct {
	// Dir is the kubelet directory.
	Dir string
	// File is the checkpoint of the staged and published volumes.
	File string
	// Plugins is the registry with which drivers register.
	Plugins *plugins.Registry
	// BuiltIn is the driver that runs in this process, or nil.
	BuiltIn *BuiltIn
	// Driver returns a CSIDriver object.
	Driver func(ctx context.Context, name string) (*storagev1.CSIDriver, error)
	Secret func(ctx context.Context, namespace, name string) (*corev1.Secret, error)
	// Attached waits until a volume is attached to this node, and returns the publish context. It may return ErrAttachLimit.
	Attached func(ctx context.Context, driver, handle string) (map[string]string, error)
	// Resized reports the progress of a claim's file system expansion.
	Resized func(ctx context.Context, claim *corev1.PersistentVolumeClaim, progress Resize) error
	// Event records an event for a claim.
	Event func(claim *corev1.PersistentVolumeClaim, kind, reason, message string)
	// Changed is called when the node's drivers or its volumes in use have changed.
	Changed func()
	Log     *slog.Logger
}

// Manager stages and publishes the CSI volumes of a node.
type Manager struct {
	cfg     Config
	drivers drivers
	volumes volumes
	wakeups chan struct{}
}

// New returns a Manager with the volumes in the checkpoint of an earlier process.
func New(cfg Config) *Manager {
	m := &Manager{
		cfg: cfg, drivers: drivers{registry: cfg.Plugins, builtIn: cfg.BuiltIn, registered: map[string]driver{}},
		volumes: openVolumes(cfg.File, cfg.Log), wakeups: make(chan struct{}, 1),
	}
	m.drivers.watch(func() {
		m.wake()
		cfg.Changed()
	})
	return m
}

// Volume is a pod's CSI volume: either Persistent and Claim are set, or Inline.
type Volume struct {
	Pod        *corev1.Pod
	Name       string // in the pod's spec
	Persistent *corev1.PersistentVolume
	Claim      *corev1.PersistentVolumeClaim
	Inline     *corev1.CSIVolumeSource
	ReadOnly   bool
	// Tokens returns a token of the pod's service account for an audience.
	Tokens func(ctx context.Context, request storagev1.TokenRequest) (Token, error)
}

// Published describes a volume that is mounted for a pod.
type Published struct {
	Path            string
	Block, ReadOnly bool
	// ApplyFSGroup means that the caller must apply the pod's fsGroup. ReapplyFSGroup means that the files may have changed since it last did.
	ApplyFSGroup, ReapplyFSGroup bool
	// Resync is when to call Publish again, or zero.
	Resync time.Time
}

// Publish mounts a volume for a pod, or republishes or expands a mounted one. It waits for the attachment and for the driver until ctx is canceled. A
// volume that is already mounted needs neither.
func (m *Manager) Publish(ctx context.Context, v Volume) (Published, error) {
	spec, err := m.specOf(ctx, v)
	if err != nil {
		return Published{}, err
	}
	vol, err := m.volumes.lock(ctx, spec.key(), spec.record)
	if err != nil {
		return Published{}, err
	}
	defer vol.unlock()
	if spec.isSinglePod() && !vol.isMounted(v.Pod.UID) && vol.isUsedByOtherPod(v.Pod.UID) {
		return Published{}, errors.New("volume uses the ReadWriteOncePod access mode and is already in use by another pod")
	}
	target := spec.target(m.cfg.Dir, v.Pod.UID)
	if vol.addPod(v.Pod.UID, target, spec.attach) {
		m.cfg.Changed()
	}
	d, err := m.drivers.find(spec.driver)
	if !vol.isMounted(v.Pod.UID) || spec.republish {
		if err == nil {
			err = m.mount(ctx, d, spec, vol, v)
		}
		if err != nil {
			return Published{}, err
		}
	}
	out := Published{Path: target, Block: spec.block, ReadOnly: spec.readOnly, ApplyFSGroup: spec.needsFSGroup(d)}
	out.ReapplyFSGroup = out.ApplyFSGroup && spec.republish
	switch {
	case spec.republish:
		out.Resync = time.Now().Add(republishInterval)
	case v.Claim != nil && err == nil:
		out.Resync = time.Now().Add(m.expand(ctx, d, spec, vol, v))
	case v.Claim != nil:
		out.Resync = time.Now().Add(resyncInterval)
	}
	return out, nil
}

// mount waits for the attachment, and then stages and publishes the volume.
func (m *Manager) mount(ctx context.Context, d driver, spec *volumeSpec, vol *volume, v Volume) (err error) {
	if spec.attach {
		spec.context, err = m.cfg.Attached(ctx, spec.driver, spec.handle)
		if errors.Is(err, ErrAttachLimit) {
			if !spec.mutableLimit {
				return errors.New(err.Error()) // not ErrAttachLimit: the pod waits until another volume is detached
			}
			m.refreshLimit(ctx, spec.driver)
		}
		if err != nil {
			return err
		}
	}
	staging, err := m.stage(ctx, d, spec, vol, v.Pod)
	if err != nil {
		return err
	}
	return m.publish(ctx, d, spec, vol, v, staging)
}

// specOf combines a volume with its CSIDriver object.
func (m *Manager) specOf(ctx context.Context, v Volume) (*volumeSpec, error) {
	name := ""
	if v.Inline != nil {
		name = v.Inline.Driver
	} else {
		name = v.Persistent.Spec.CSI.Driver
	}
	if m.drivers.isBuiltIn(name) {
		return newVolumeSpec(v, m.cfg.BuiltIn.Object)
	}
	object, err := m.cfg.Driver(ctx, name)
	if apierrors.IsNotFound(err) {
		object, err = nil, nil
	}
	if err != nil {
		return nil, err
	}
	return newVolumeSpec(v, object)
}

// stage calls NodeStageVolume once for all pods of the node. It returns the staging path, or "" if the volume needs no staging.
func (m *Manager) stage(ctx context.Context, d driver, spec *volumeSpec, vol *volume, pod *corev1.Pod) (staging string, err error) {
	if spec.ephemeral || !d.stages() {
		return "", nil
	}
	staging = spec.staging(m.cfg.Dir)
	if vol.isStaged(staging) {
		return staging, nil
	}
	secrets, err := m.secrets(ctx, spec.stageSecret)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(staging, 0o750); err != nil {
		return "", err
	}
	vol.setStaged(staging, true, true)
	if err := do(ctx, d, rpc.NodeClient.NodeStageVolume, spec.stageRequest(d, pod, staging, secrets)); err != nil {
		if isFinal(err) {
			vol.setStaged(staging, false, false)
			_ = os.Remove(staging) // created above; it stays if it is not empty
		}
		return "", fmt.Errorf("NodeStageVolume of driver %s: %w", spec.driver, err)
	}
	vol.setStaged(staging, true, false)
	vol.stagedOK = true
	return staging, nil
}

// publish calls NodePublishVolume for one pod.
func (m *Manager) publish(ctx context.Context, d driver, spec *volumeSpec, vol *volume, v Volume, staging string) error {
	target := spec.target(m.cfg.Dir, v.Pod.UID)
	wasMounted := vol.isMounted(v.Pod.UID)
	if wasMounted && !spec.republish {
		return nil
	}
	secrets, err := m.secrets(ctx, spec.publishSecret)
	if err != nil {
		return err
	}
	request, err := spec.publishRequest(ctx, d, v, staging, target, secrets)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o750); err != nil {
		return err
	}
	if !wasMounted {
		vol.setMounted(v.Pod.UID, true)
	}
	if err := do(ctx, d, rpc.NodeClient.NodePublishVolume, request); err != nil {
		if isFinal(err) && !wasMounted {
			vol.setMounted(v.Pod.UID, false)
		}
		if d.server != nil && status.Code(err) == Unstaged {
			vol.setStaged(staging, true, true)
		}
		return fmt.Errorf("NodePublishVolume of driver %s: %w", spec.driver, err)
	}
	vol.publishedOK[v.Pod.UID] = true
	return nil
}

// secrets returns the data of a referenced Secret, for a call to a driver.
func (m *Manager) secrets(ctx context.Context, ref *corev1.SecretReference) (map[string]string, error) {
	if ref == nil {
		return nil, nil
	}
	secret, err := m.cfg.Secret(ctx, ref.Namespace, ref.Name)
	if err != nil {
		return nil, err
	}
	out := make(map[string]string, len(secret.Data))
	for key, value := range secret.Data {
		out[key] = string(value)
	}
	return out, nil
}

// Unpublish unmounts all volumes of a terminated pod. The caller must first remove the bind mounts into them.
func (m *Manager) Unpublish(ctx context.Context, pod types.UID) error {
	var failed []error
	for _, key := range m.volumes.ofPod(pod) {
		if err := m.unpublish(ctx, key, pod); err != nil {
			failed = append(failed, err)
		}
	}
	return errors.Join(failed...)
}

func (m *Manager) unpublish(ctx context.Context, key string, pod types.UID) error {
	vol, err := m.volumes.lock(ctx, key, nil)
	if vol == nil || err != nil {
		return err
	}
	defer vol.unlock()
	mount, used := vol.Pods[pod]
	if !used {
		return nil
	}
	if mount.Mounted {
		d, err := m.drivers.find(vol.Driver)
		if err == nil {
			err = do(ctx, d, rpc.NodeClient.NodeUnpublishVolume, &rpc.NodeUnpublishVolumeRequest{VolumeId: vol.Handle, TargetPath: mount.Target})
		}
		if err != nil {
			return fmt.Errorf("UnmountVolume.TearDown failed for volume %q : %w", vol.Name, err)
		}
		vol.setMounted(pod, false)
	}
	if err := removeMountPoint(m.cfg.Dir, vol.Driver, mount.Target); err != nil {
		return err
	}
	vol.removePod(pod)
	m.wake()
	return nil
}

func (m *Manager) wake() {
	select {
	case m.wakeups <- struct{}{}:
	default:
	}
}

// The bounds of the exponential back-off after a volume could not be unstaged.
const (
	minRetryDelay = time.Second
	maxRetryDelay = 2 * time.Minute
)

// Run unstages the volumes that no pod uses, until ctx is canceled. It works in the background, because only the detach waits for it. It also polls
// the drivers' volume limits.
func (m *Manager) Run(ctx context.Context) error {
	ctx, limits := background.New(ctx)
	defer limits.Stop()
	limits.Go(func() { m.pollLimits(ctx) })
	for delay := minRetryDelay; ; {
		var retry <-chan time.Time
		if m.unstageUnused(ctx) {
			delay = minRetryDelay
		} else {
			retry = time.After(delay)
			delay = min(2*delay, maxRetryDelay)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.wakeups:
		case <-retry:
		}
	}
}

// unstageUnused reports whether it has unstaged all unused volumes.
func (m *Manager) unstageUnused(ctx context.Context) (ok bool) {
	ok = true
	for _, key := range m.volumes.unused() {
		if err := m.unstage(ctx, key); err != nil && ctx.Err() == nil {
			ok = false
			m.cfg.Log.Warn("could not unmount a volume from this node, trying again", "volume", key, "error", err)
		}
	}
	return ok
}

func (m *Manager) unstage(ctx context.Context, key string) error {
	vol, err := m.volumes.lock(ctx, key, nil)
	if vol == nil || err != nil {
		return err
	}
	defer vol.unlock()
	if len(vol.Pods) > 0 {
		return nil // a new pod uses it
	}
	if vol.Staged {
		vol.setStaged(vol.Staging, true, true)
		d, err := m.drivers.find(vol.Driver)
		if err == nil {
			err = do(ctx, d, rpc.NodeClient.NodeUnstageVolume, &rpc.NodeUnstageVolumeRequest{VolumeId: vol.Handle, StagingTargetPath: vol.Staging})
		}
		if err != nil {
			return err
		}
		vol.setStaged(vol.Staging, false, false)
	}
	if vol.Staging != "" {
		if err := removeMountPoint(m.cfg.Dir, vol.Driver, vol.Staging); err != nil {
			return err
		}
	}
	vol.remove()
	m.cfg.Changed()
	return nil
}

// Pods returns the UIDs of the pods that have CSI volumes on this node.
func (m *Manager) Pods() []types.UID { return m.volumes.pods() }

// InUse returns the volumes that must not be detached from this node, for the Node's status.volumesInUse.
func (m *Manager) InUse() []corev1.UniqueVolumeName { return m.volumes.attachable() }

// UniqueName returns the name of a volume in a Node's status.
func UniqueName(driver, handle string) corev1.UniqueVolumeName {
	return corev1.UniqueVolumeName("kubernetes.io/csi/" + driver + "^" + handle)
}

// Description is what the Node and CSINode objects publish about a driver.
type Description struct {
	Driver, NodeID string
	// Topology has the node's topology labels, which determine the volumes that it can reach.
	Topology map[string]string
	// MaxVolumes is the limit of attached volumes, or 0 if the driver reports none.
	MaxVolumes int64
}

// Drivers returns the registered drivers, sorted by name. known is false until the plugin registry has been scanned once.
func (m *Manager) Drivers() (all []Description, known bool) { return m.drivers.all() }

// Token is a service account token, in the JSON form that drivers expect.
type Token struct {
	Text    string    `json:"token"`
	Expires time.Time `json:"expirationTimestamp"`
}

func byName(a, b Description) int { return cmp.Compare(a.Driver, b.Driver) }
