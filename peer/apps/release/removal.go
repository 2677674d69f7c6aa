package release

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// removal is what the removal of a release knows of the objects that it deletes.
type removal struct {
	// deployed are the objects of the last manifests that were applied.
	deployed []releaseapi.Ref
	// owners are the UIDs of the release's workloads, of their ReplicaSets and Jobs, and of its one-off pods.
	owners []types.UID
	pods   []corev1.Pod
}

func (s *session) planRemoval(ctx context.Context, h record.History) (removal, error) {
	head := h.Head()
	r := removal{deployed: h.Deployed(), owners: slices.Clone(head.Stopping)}
	for _, item := range head.Inventory {
		if !manifest.HasPods(item.Key().GroupKind) {
			continue
		}
		// After an undo or a restore, the workload has another UID than its item.
		live, _ := lookUp(ctx, s.objects(resourceOfItem(item), item.Ref), item.Name) // the deletion reports the error
		if live != nil && (live.GetUID() == item.UID || managed(live)) {
			r.owners = append(r.owners, live.GetUID())
		}
	}
	sets, err := s.replicaSets(ctx)
	if err != nil {
		return r, err
	}
	runs, err := s.runs(ctx)
	if err != nil {
		return r, err
	}
	for i := range runs {
		if slices.Contains(r.owners, controllerUID(&runs[i])) {
			r.owners = append(r.owners, runs[i].UID)
		}
	}
	if r.pods, err = s.listPods(ctx); err != nil {
		return r, err
	}
	hasPods := map[types.UID]bool{}
	for i := range r.pods {
		pod := &r.pods[i]
		hasPods[controllerUID(pod)] = true
		if isOneOffOf(pod, head.Inventory) {
			r.owners = append(r.owners, pod.UID)
		}
	}
	for i := range sets {
		if set := &sets[i]; slices.Contains(r.owners, controllerUID(set)) && (wantsPods(set) || hasPods[set.UID]) {
			r.owners = append(r.owners, set.UID)
		}
	}
	return r, nil
}

func belongsTo(pod *corev1.Pod, owners []types.UID) bool {
	return slices.Contains(owners, pod.UID) || slices.Contains(owners, controllerUID(pod))
}

// keeps says why RemoveClaims leaves a claim; "" if it deletes the claim. It deletes what `docker compose down --volumes` would.
func (r removal) keeps(request releaseapi.Request, claim *corev1.PersistentVolumeClaim) string {
	for i := range r.pods {
		pod := &r.pods[i]
		uses := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim.Name
		})
		if uses && pod.DeletionTimestamp == nil && !belongsTo(pod, r.owners) {
			return "pod " + pod.Name + " uses it, and is not part of the release"
		}
	}
	source := claim.Annotations[releaseapi.ClaimSourceAnnotation]
	switch {
	case !request.RemoveAllClaims && !releaseapi.IsVolumeSource(source):
		return "it stores the bind mount " + strings.TrimPrefix(source, "path ")
	case slices.Contains(request.KeepClaims, claim.Name):
		return "the Compose file has it as external, or no longer has it"
	case request.RemoveAllClaims || slices.Contains(request.DeclaredClaims, claim.Name):
	case !slices.Contains(r.deployed, releaseapi.Ref{APIVersion: "v1", Kind: manifest.Claim.Kind, Name: claim.Name}):
		return "it is external, or has left the release earlier"
	}
	return ""
}

// checkRecordRemoval requires the permission to delete the records, or every object that they hold. The server deletes records as itself, and
// the inventory of a removed release may be empty.
func (s *session) checkRecordRemoval(ctx context.Context, h record.History) error {
	for _, r := range h.Records {
		if s.may(ctx, "delete", corev1.Resource("secrets"), s.namespace, record.SecretName(r.Name, r.Revision)) {
			continue
		}
		objects, err := r.Manifests()
		if err != nil {
			return refuse("%v", err)
		}
		for _, o := range objects {
			resource, err := s.resourceOf(ctx, o)
			if aborts(ctx, err) {
				return err
			}
			if err != nil || !s.may(ctx, "delete", resource.GroupResource(), s.namespace, o.GetName()) {
				return refusal(http.StatusForbidden, metav1.StatusReasonForbidden,
					"nothing was applied: deleting revision %d requires the permission to delete its Secret, or all its objects, such as %s",
					r.Revision, o.Ref())
			}
		}
	}
	return nil
}

// addStopping lists the pods and claims that a removal has deleted and that still exist. What is overdue becomes a warning, so that nobody waits
// for a dead node.
func (s *session) addStopping(ctx context.Context, r *record.Record, out *releaseapi.Release) error {
	pods, err := s.own.CoreV1().Pods(s.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	claims, err := s.listClaims(ctx)
	if err != nil {
		return err
	}
	now, deadline := s.Now(), r.Since.Add(r.Timeout)
	overdue := false
	for i := range pods.Items {
		pod := &pods.Items[i]
		switch deleted := pod.DeletionTimestamp; {
		case !belongsTo(pod, r.Stopping):
		case deleted != nil && now.After(deleted.Add(releaseapi.StopMargin)):
			overdue = true
			out.Warnings = append(out.Warnings, warning.Incomplete.Textf("pod/%s is not gone after its grace period, and may still run on node %s",
				pod.Name, pod.Spec.NodeName))
		case deleted == nil && now.After(deadline):
			overdue = true
			out.Warnings = append(out.Warnings, warning.Incomplete.Textf("pod/%s was not deleted within %s", pod.Name, r.Timeout))
		default:
			out.Waiting = append(out.Waiting, fmt.Sprintf("pod/%s to stop", pod.Name))
		}
	}
	for _, claim := range claims {
		switch {
		case !slices.Contains(r.Stopping, claim.UID) || claim.DeletionTimestamp == nil: // an undo creates a claim with its old UID
		case overdue || now.After(deadline):
			out.Warnings = append(out.Warnings, warning.Cost.Textf("persistentvolumeclaim/%s is deleted when its pods are gone", claim.Name))
		default:
			out.Waiting = append(out.Waiting, fmt.Sprintf("persistentvolumeclaim/%s to be deleted", claim.Name))
		}
	}
	return nil
}
