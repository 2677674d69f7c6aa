package csi

import (
	"context"
	"fmt"
	"time"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Resize is the progress of a file system expansion. The zero value means that it is in progress.
// https://kubernetes.io/docs/concepts/storage/persistent-volumes/#recovering-from-failure-when-expanding-volumes
type Resize struct {
	// Done is the new size, or nil until the expansion has succeeded.
	Done *resource.Quantity
	// Failed is the error of the last attempt. Infeasible means that it is not retried until the claim requests another size.
	Failed     error
	Infeasible bool
}

// ExpansionDue reports whether the node must expand the file system of a claim's volume, and when to check again. The resizer requests that in the
// claim's status, after it has expanded the volume.
func ExpansionDue(claim *corev1.PersistentVolumeClaim) (due bool, recheck time.Duration) {
	switch claim.Status.AllocatedResourceStatuses[corev1.ResourceStorage] {
	case corev1.PersistentVolumeClaimNodeResizePending, corev1.PersistentVolumeClaimNodeResizeInProgress:
		return true, resizeInterval
	}
	requested, capacity := claim.Spec.Resources.Requests[corev1.ResourceStorage], claim.Status.Capacity[corev1.ResourceStorage]
	if requested.Cmp(capacity) > 0 {
		return false, resizeInterval
	}
	return false, resyncInterval
}

// expand calls NodeExpandVolume if an expansion is due, and returns when to check again.
func (m *Manager) expand(ctx context.Context, d driver, spec *volumeSpec, vol *volume, v Volume) time.Duration {
	due, recheck := ExpansionDue(v.Claim)
	if !due {
		return recheck
	}
	size, requested := v.Persistent.Spec.Capacity[corev1.ResourceStorage], v.Claim.Spec.Resources.Requests[corev1.ResourceStorage]
	if !d.expands() || spec.readOnly {
		return resyncInterval
	}
	err := m.cfg.Resized(ctx, v.Claim, Resize{})
	if err != nil {
		return resizeInterval
	}
	secrets, err := m.secrets(ctx, spec.expandSecret)
	if err == nil {
		request := spec.expandRequest(d, v.Pod, vol.Staging, spec.target(m.cfg.Dir, v.Pod.UID), size.Value(), secrets)
		err = do(ctx, d, rpc.NodeClient.NodeExpandVolume, request)
	}
	if err == nil {
		vol.expandFailed = false
		if err = m.cfg.Resized(ctx, v.Claim, Resize{Done: &size}); err == nil {
			m.cfg.Event(v.Claim, corev1.EventTypeNormal, "FileSystemResizeSuccessful", "MountVolume.NodeExpandVolume succeeded for volume "+v.Persistent.Name)
		}
		return resyncInterval
	}
	m.cfg.Event(v.Claim, corev1.EventTypeWarning, "VolumeResizeFailed", fmt.Sprintf("NodeExpandVolume of driver %s: %v", spec.driver, err))
	if isFinal(err) {
		// A user who requests another size after a failure wants to abandon this one. A failed report is repeated by the next attempt.
		_ = m.cfg.Resized(ctx, v.Claim, Resize{Failed: err, Infeasible: isInfeasible(err) || vol.expandFailed && requested.Cmp(size) != 0})
		vol.expandFailed = true
	}
	return resizeInterval
}

// isInfeasible reports whether an error means that a retry cannot succeed.
func isInfeasible(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.OutOfRange, codes.NotFound:
		return true
	default:
		return false
	}
}
