package diagnose

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/health/alerts"
)

// failedGrowth finds a claim whose expansion has failed. Its pods still run, so it is never the cause of their problems.
func (e *evaluation) failedGrowth(claim *corev1.PersistentVolumeClaim) *finding {
	const reason = "VolumeResizeFailed"
	has, asked := claim.Status.Capacity.Storage(), claim.Spec.Resources.Requests.Storage()
	if claim.DeletionTimestamp != nil || has.Cmp(*asked) >= 0 {
		return nil
	}
	event := cmp.Or(e.lastEvent(claim.UID, reason), &corev1.Event{}) // a failure that is retried may have no condition
	cause, step := "", "Free space for the volume, or lower the claim's request to a size above "+has.String()+" that fits."
	for _, c := range claim.Status.Conditions {
		switch c.Type {
		case corev1.PersistentVolumeClaimControllerResizeError, corev1.PersistentVolumeClaimNodeResizeError:
			cause = c.Message
		case corev1.PersistentVolumeClaimFileSystemResizePending:
			step = "Restart the pods that use the claim, so that its file system can grow."
			if timeOf(event).Before(c.LastTransitionTime.Time) { // the volume itself has grown since
				event = &corev1.Event{}
			}
		}
	}
	if cause = cmp.Or(cause, event.Message); cause == "" {
		return nil
	}
	predicate := "cannot grow from " + has.String() + " to " + asked.String()
	return newFinding(alerts.VolumeResizeFailed, refOf(kindClaim, claim), reason, predicate).explained(sentence(cause), step)
}
