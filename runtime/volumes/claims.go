package volumes

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/storage/ephemeral"

	"shoal/internal/rules/localvolume"
	"shoal/runtime/csi"
	"shoal/runtime/filetree"
)

// claim locates a pod's persistent volume on this node, or calls its driver to mount it. The claim's binding and the volume's node
// affinity were decided before the pod was scheduled here. next is when to call claim again.
func (m *Manager) claim(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) (s source, next time.Time, err error) {
	pvc, pv, err := m.boundVolume(ctx, pod, v)
	if err == nil {
		err = checkMode(pod, v.Name, pv)
	}
	if err == nil {
		err = m.cfg.Holds.check(pv.Name)
	}
	if err != nil {
		return source{}, time.Time{}, err
	}
	s, next, err = m.mountClaim(ctx, pod, v, pvc, pv)
	// No import begins while a pod exists, so for a pod that has run, the last import is settled already.
	if err == nil && pv.Spec.CSI != nil && pv.Spec.CSI.Driver == replicatedDriver && !s.block && !hasRun(pod) {
		err = filetree.Settle(s.path)
	}
	return s, next, err
}

// replicatedDriver is replvol.Driver of package placement.
const replicatedDriver = "replicated.shoal.io"

// checkLocal refuses a provisioned local volume whose directory is lost, and settles an interrupted import. It returns source.lost.
func (m *Manager) checkLocal(pod *corev1.Pod, pvc *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) (lost, err error) {
	if !localvolume.Is(pv) {
		return nil, nil
	}
	claim, dir := pvc.Namespace+"/"+pvc.Name, pv.Spec.Local.Path
	lost = fmt.Errorf("%s. %s", localvolume.Missing(claim, m.cfg.NodeName, dir), localvolume.Remedy(claim))
	switch {
	case IsLost(dir):
		return lost, lost
	case hasRun(pod):
		return lost, nil
	}
	return lost, filetree.Settle(dir)
}

func (m *Manager) mountClaim(ctx context.Context, pod *corev1.Pod, v *corev1.Volume, pvc *corev1.PersistentVolumeClaim,
	pv *corev1.PersistentVolume) (s source, next time.Time, err error) {
	volume, readOnly := v.Name, v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
	if pv.Spec.CSI != nil && m.cfg.CSI != nil {
		return m.publishCSI(ctx, csi.Volume{Pod: pod, Name: volume, Persistent: pv, Claim: pvc, ReadOnly: readOnly})
	}
	if pv.Spec.NFS != nil {
		s, err = m.mountNFS(ctx, pod, volume, pv.Spec.NFS, pv.Spec.MountOptions)
		s.readOnly = s.readOnly || readOnly
		s.plugin, s.exposedAs = nfsPlugin, pv.Name
		return s, time.Time{}, err
	}
	lost, err := m.checkLocal(pod, pvc, pv)
	if err != nil {
		return source{}, time.Time{}, err
	}
	s, err = m.ownVolume(pod, volume, pv, readOnly)
	if err == nil {
		if err := m.linkClaim(pod.UID, volume, s.path); err != nil {
			m.log.Warn("a pod is not paused if its claim fills the disk", "pod", pod.Namespace+"/"+pod.Name, "volume", volume, "error", err)
		}
	}
	s.lost = lost
	s.plugin, s.exposedAs = localPlugin, pv.Name
	if pv.Spec.HostPath != nil {
		s.plugin, s.exposedAs = "kubernetes.io/host-path", ""
	}
	if err != nil || pv.Spec.Local == nil || m.cfg.Resized == nil {
		return s, time.Time{}, err
	}
	return s, m.growLocal(ctx, pvc, pv, s), nil
}

// checkMode rejects a Block volume in volumeMounts and a Filesystem volume in volumeDevices, with the kubelet's messages.
func checkMode(pod *corev1.Pod, volume string, pv *corev1.PersistentVolume) error {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if isBlock(pv) && slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume }) {
			return fmt.Errorf("volume %s has volumeMode Block, but is specified in volumeMounts", volume)
		}
		if !isBlock(pv) && slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == volume }) {
			return fmt.Errorf("volume %s has volumeMode Filesystem, but is specified in volumeDevices", volume)
		}
	}
	return nil
}

func isBlock(pv *corev1.PersistentVolume) bool {
	return pv.Spec.VolumeMode != nil && *pv.Spec.VolumeMode == corev1.PersistentVolumeBlock
}

// claimOf returns the name of the claim behind a pod's volume, or "" if there is none.
func claimOf(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return pod.Name + "-" + v.Name
	}
	return ""
}

// provisionUnused provisions the claim of a volume that no container uses. Other pods may wait for the claim, and no other component
// provisions it.
func (m *Manager) provisionUnused(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) error {
	if claimOf(pod, v) == "" {
		return nil
	}
	if _, _, err := m.boundVolume(ctx, pod, v); err != nil {
		return fmt.Errorf("volume %q: %w", v.Name, err)
	}
	return nil
}

// boundVolume returns the claim behind a pod's volume, and its persistent volume. For an ephemeral volume it rejects a claim that
// has the right name but was not created for this pod.
func (m *Manager) boundVolume(ctx context.Context, pod *corev1.Pod,
	v *corev1.Volume) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	name := claimOf(pod, v)
	if m.cfg.Objects.PersistentVolumeClaim == nil || m.cfg.Objects.PersistentVolume == nil {
		return nil, nil, errors.New("persistent volumes are not supported on this node")
	}
	pvc, err := m.cfg.Objects.PersistentVolumeClaim(ctx, pod.Namespace, name)
	if err != nil {
		return nil, nil, err
	}
	if v.Ephemeral != nil {
		if err := ephemeral.VolumeIsForPod(pod, pvc); err != nil {
			return nil, nil, err
		}
	}
	if !bound(pvc) && m.cfg.Provision != nil {
		if pvc, err = m.cfg.Provision(ctx, pvc); err != nil {
			return nil, nil, err
		}
	}
	if !bound(pvc) {
		return nil, nil, fmt.Errorf("persistentvolumeclaim %q is not bound", name)
	}
	pv, err := m.cfg.Objects.PersistentVolume(ctx, pvc.Spec.VolumeName)
	if err != nil {
		return nil, nil, err
	}
	if ref := pv.Spec.ClaimRef; ref == nil || ref.UID != pvc.UID {
		return nil, nil, fmt.Errorf("persistentvolume %q is bound to another claim than %q", pv.Name, name)
	}
	return pvc, pv, nil
}

// ownVolume prepares a hostPath or local persistent volume.
func (m *Manager) ownVolume(pod *corev1.Pod, volume string, pv *corev1.PersistentVolume, readOnly bool) (source, error) {
	s := source{readOnly: readOnly, block: isBlock(pv)}
	switch {
	case pv.Spec.HostPath != nil:
		s.path = pv.Spec.HostPath.Path
		if err := checkHostPath(pv.Spec.HostPath); err != nil {
			return source{}, err
		}
		return s, nil
	case pv.Spec.Local != nil:
		s.path = pv.Spec.Local.Path
	default:
		return source{}, errPersistentKind(pv)
	}
	mode, exists, err := fileKind(s.path)
	if err != nil || !exists {
		return source{}, fmt.Errorf("path %s of persistentvolume %q does not exist: %w", s.path, pv.Name,
			errors.Join(err, errors.New("create it on the node first")))
	}
	if s.path, err = filepath.EvalSymlinks(s.path); err != nil { // fsGroup must apply to the link's target
		return source{}, err
	}
	if s.block && !isBlockDevice(mode) {
		return source{}, fmt.Errorf("path %s of persistentvolume %q is not a block device, as its volumeMode %s asks for", s.path, pv.Name,
			corev1.PersistentVolumeBlock)
	}
	if !s.block && !mode.IsDir() {
		if s.path, err = m.mountDevice(pod, volume, pv, mode); err != nil {
			return source{}, err
		}
	}
	if s.block || readOnly {
		return s, nil
	}
	return s, m.ownOnce(pod, volume, s.path)
}

func bound(pvc *corev1.PersistentVolumeClaim) bool {
	return pvc.Status.Phase == corev1.ClaimBound && pvc.Spec.VolumeName != ""
}
