package guestcalls

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/ephemeral"
	"k8s.io/component-helpers/storage/volume"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/reclaim"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/transport/noderpc"
	"shoal/placement/replvol"
	"shoal/runtime/volumes"
)

const maxPath = 4096

// localClaim returns a claim of one of the guest's pods with its class, if the guest is to provision it. Otherwise the class is nil.
func (s *Server) localClaim(ctx context.Context, guest string,
	in noderpc.GuestClaim) (*corev1.PersistentVolumeClaim, *storagev1.StorageClass, error) {
	pods, err := s.Pods.Pods(ctx, guest, in.Namespace)
	if err != nil {
		return nil, nil, err
	}
	if !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return usesClaim(pod, in.Name) }) {
		return nil, nil, fmt.Errorf("no pod of guest %s uses the claim %s/%s", guest, in.Namespace, in.Name)
	}
	claim, err := s.Client.CoreV1().PersistentVolumeClaims(in.Namespace).Get(ctx, in.Name, metav1.GetOptions{})
	if err != nil || claim.UID != in.UID || claim.Spec.VolumeName != "" || claim.Spec.StorageClassName == nil || claim.DeletionTimestamp != nil ||
		*claim.Spec.StorageClassName == "" {
		return claim, nil, err
	}
	class, err := s.Client.StorageV1().StorageClasses().Get(ctx, *claim.Spec.StorageClassName, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return claim, nil, nil
	case err != nil:
		return nil, nil, err
	case replvol.Provisions(class):
		return nil, nil, fmt.Errorf("persistentvolumeclaim %q is of the replicated class %s, which guests cannot use", claim.Name, class.Name)
	case class.Provisioner != node.Provisioner:
		return claim, nil, nil
	}
	if chosen := claim.Annotations[volume.AnnSelectedNode]; chosen != "" && chosen != guest {
		// A pod that names its node bypasses the scheduler, which would have replaced a deleted node.
		if _, err := s.Client.CoreV1().Nodes().Get(ctx, chosen, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return nil, nil, fmt.Errorf("the annotation %s of persistentvolumeclaim %q selects node %s", volume.AnnSelectedNode, claim.Name, chosen)
		}
	}
	return claim, class, nil
}

func usesClaim(pod *corev1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == name ||
			v.Ephemeral != nil && ephemeral.VolumeClaimName(pod, &v) == name
	})
}

func (s *Server) claim(ctx context.Context, caller pki.PeerRecord, in noderpc.GuestClaim) (noderpc.GuestProvisioning, error) {
	_, class, err := s.localClaim(ctx, caller.Name, in)
	if class == nil {
		return noderpc.GuestProvisioning{}, err
	}
	out := noderpc.GuestProvisioning{Local: true}
	if out.NodePath, err = localvolume.NodePathOf(class); err != nil {
		out.Refused = err.Error()
	}
	return out, nil
}

// loss takes only the fact from the guest, and writes the message itself.
func (s *Server) loss(ctx context.Context, caller pki.PeerRecord, in noderpc.GuestLoss) (none struct{}, err error) {
	pv, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, in.Volume, metav1.GetOptions{})
	if err != nil || !localvolume.Is(pv) || !isLocalTo(pv, caller.Name) {
		return none, fmt.Errorf("cannot find %.100q among the local volumes of guest %s", in.Volume, caller.Name)
	}
	return none, node.ReportLoss(ctx, s.Client, pv, in.Lost, s.Events.Event)
}

// createVolume builds the PersistentVolume itself. Only the directory is the guest's, and the node affinity keeps every other node from using it.
func (s *Server) createVolume(ctx context.Context, caller pki.PeerRecord, in noderpc.GuestClaim) (none struct{}, err error) {
	claim, class, err := s.localClaim(ctx, caller.Name, in)
	if err != nil {
		return none, err
	}
	name := "pvc-" + string(claim.UID)
	switch {
	case class == nil && claim.Spec.VolumeName == name: // the response to an earlier call was lost
		return none, nil
	case class == nil:
		return none, fmt.Errorf("persistentvolumeclaim %q is not for this guest to provision", claim.Name)
	case !path.IsAbs(in.Path) || path.Clean(in.Path) != in.Path || path.Base(in.Path) != name || len(in.Path) > maxPath:
		return none, fmt.Errorf("the directory of the volume must be an absolute path that ends in %s", name)
	}
	nodePath, err := localvolume.NodePathOf(class)
	if err := errors.Join(err, volumes.CheckLocalClaim(&claim.Spec)); err != nil {
		return none, err
	}
	if nodePath != "" && in.Path != localvolume.PathIn(nodePath, name) {
		return none, fmt.Errorf("the directory of the volume must be in the nodePath of storage class %s", class.Name)
	}
	_, err = s.Client.CoreV1().PersistentVolumes().Create(ctx, node.LocalVolume(name, in.Path, caller.Name, claim, class), metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return none, nil
	}
	return none, err
}

// errDue interrupts reclaim.Local at the point where it would remove the directory, which only the guest can do.
var errDue = errors.New("the directory is due")

// reclaim takes the local provisioner's next step for a volume of the guest.
func (s *Server) reclaim(ctx context.Context, caller pki.PeerRecord, in noderpc.GuestReclaim) (out noderpc.GuestReclaimed, err error) {
	if in.Volume == nil {
		return out, errors.New("the request names no volume")
	}
	stored, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, in.Volume.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return noderpc.GuestReclaimed{Done: true}, nil
	case err != nil:
		return out, err
	case !isLocalTo(stored, caller.Name):
		return out, fmt.Errorf("persistentvolume %q is not a local volume of guest %s", stored.Name, caller.Name)
	case stored.UID != in.Volume.UID:
		return out, nil
	}
	kept, err := s.kept(ctx, stored, caller.Name)
	if err != nil {
		return out, err
	}
	out.Done, err = reclaim.Local(ctx, s.Client, stored, kept && !in.Removed, func(string) error {
		if in.Removed {
			return nil
		}
		return errDue
	})
	out.Due = errors.Is(err, errDue)
	if out.Due || apierrors.IsConflict(err) { // the stream brings the next version
		return out, nil
	}
	return out, err
}

// kept is reclaim.Kept for a volume of a guest.
func (s *Server) kept(ctx context.Context, pv *corev1.PersistentVolume, guest string) (bool, error) {
	keep, err := s.Records.KeepDeleted(ctx)
	if err != nil || !reclaim.Kept(pv, keep, s.Now()) {
		return false, err
	}
	own, err := s.Client.CoreV1().Nodes().Get(ctx, guest, metav1.GetOptions{})
	if err != nil {
		return false, err
	}
	if message := reclaim.DeletedEarly(pv, keep, s.Now(), own); message != "" {
		s.Events.Event(pv, corev1.EventTypeWarning, reclaim.ReasonDeletedEarly, message)
	}
	return reclaim.Kept(pv, keep, s.Now(), own), nil
}

// isLocalTo reports whether the local provisioner created a volume for a node.
func isLocalTo(pv *corev1.PersistentVolume, name string) bool {
	return pv.Annotations[volume.AnnDynamicallyProvisioned] == node.Provisioner && reclaim.NodeOf(pv) == name
}
