package release

// This file finds the volumes that have outlasted the deletion of their namespace. Nobody named their claims then, so a new, empty claim of
// the same name is probably a mistake. A claim that a user deleted from a living namespace, as with `peer down --volumes`, does not count.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/preview"
	"shoal/internal/rules/reclaim"
	"shoal/internal/warning"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/peer/wire/releaseapi"
)

// ownVolumes returns the volumes that are reserved for a claim of the namespace, or were.
func (s *session) ownVolumes(all []corev1.PersistentVolume) []corev1.PersistentVolume {
	return slices.DeleteFunc(all, func(pv corev1.PersistentVolume) bool {
		return pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.Namespace != s.namespace
	})
}

// leftVolumes returns those of ownVolumes that have lost their claim and still have their data, in the order of their release.
func (s *session) leftVolumes(ctx context.Context, own []corev1.PersistentVolume) ([]corev1.PersistentVolume, error) {
	own = slices.DeleteFunc(slices.Clone(own), func(pv corev1.PersistentVolume) bool {
		return pv.Status.Phase != corev1.VolumeReleased || pv.DeletionTimestamp != nil || pv.Spec.ClaimRef.UID == reclaim.Discarded
	})
	if len(own) == 0 {
		return nil, nil
	}
	keep, err := s.Records.KeepDeleted(ctx)
	own = slices.DeleteFunc(own, func(pv corev1.PersistentVolume) bool {
		return reclaim.Released(&pv) && !reclaim.Kept(&pv, keep, s.Now())
	})
	slices.SortStableFunc(own, func(a, b corev1.PersistentVolume) int { return releaseTime(&a).Compare(releaseTime(&b)) })
	return own, err
}

func releaseTime(pv *corev1.PersistentVolume) time.Time {
	if at := pv.Status.LastPhaseTransitionTime; at != nil {
		return at.Time
	}
	return time.Time{}
}

// leftBy returns the volumes that a deletion took from their claims. One that an undo has given back since, and that was released again, is
// not among them.
func (s *session) leftBy(ctx context.Context, d deletion, left []corev1.PersistentVolume) (volumes []*corev1.PersistentVolume, err error) {
	for i := range left {
		if at := releaseTime(&left[i]); at.Unix() >= d.begun.Time().Unix() && (d.succeeded == 0 || !at.After(d.succeeded.Time())) {
			volumes = append(volumes, &left[i])
		}
	}
	if len(volumes) == 0 || diagnose.Metadata(diagnose.Ref{}, d.namespace).GetLabels()[preview.ParentLabel] != "" {
		return nil, nil
	}
	scope := history.Scope{Prefixes: []string{feed.Registry + "persistentvolumeclaims/"}, Namespace: s.namespace}
	claims, err := s.History.State(ctx, scope, history.End(d.begun.Time()))
	if errors.As(err, new(history.Unknown)) { // no undo could restore them
		return nil, nil
	}
	existed := map[string]bool{}
	for _, kv := range claims {
		claim := diagnose.Metadata(diagnose.Ref{}, kv)
		existed[string(claim.GetUID())] = claim.GetDeletionTimestamp() == nil
	}
	return slices.DeleteFunc(volumes, func(pv *corev1.PersistentVolume) bool { return !existed[string(pv.Spec.ClaimRef.UID)] }), err
}

// keptVolumes returns releaseapi.Storage.Kept. Of the volumes of one claim, the last counts: who has started empty may reset that volume.
func (s *session) keptVolumes(ctx context.Context, own []corev1.PersistentVolume) (map[string]releaseapi.KeptVolume, error) {
	left, err := s.leftVolumes(ctx, own)
	if err != nil || len(left) == 0 {
		return nil, err
	}
	last := map[string]corev1.PersistentVolume{}
	for _, pv := range left {
		last[pv.Spec.ClaimRef.Name] = pv
	}
	left = slices.Collect(maps.Values(last))
	if live, _ := s.liveNamespace(ctx); live != nil && // the plan reports an error
		!slices.ContainsFunc(left, func(pv corev1.PersistentVolume) bool { return !releaseTime(&pv).After(live.CreationTimestamp.Time) }) {
		return nil, nil // an everyday reset need not wait for the history
	}
	kept, deletions := map[string]releaseapi.KeptVolume{}, deletionsIn(s.namespaceChanges(ctx))
	for i, d := range deletions {
		volumes, err := s.leftBy(ctx, d, left)
		if err != nil {
			return nil, err
		}
		undo := "peer undo namespace/" + s.namespace
		if deletions[len(deletions)-1].succeeded != 0 {
			undo += " --merge"
		}
		if i < len(deletions)-1 {
			undo += " --deleted-at " + d.stamp()
		}
		for _, pv := range volumes {
			kept[pv.Spec.ClaimRef.Name] = releaseapi.KeptVolume{Deleted: d.begun.Time(), Undo: undo}
		}
	}
	return kept, nil
}

// warnOfOtherDeletions names the volumes that the undo of a deletion leaves behind. The namespace may have started empty in between.
func (s *session) warnOfOtherDeletions(ctx context.Context, chosen deletion, deletions []deletion) error {
	if len(deletions) == 1 {
		return nil
	}
	all, err := s.own.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	left, err := s.leftVolumes(ctx, s.ownVolumes(all.Items))
	if err != nil {
		return err
	}
	for _, d := range deletions {
		if d.ended == chosen.ended {
			continue
		}
		volumes, err := s.leftBy(ctx, d, left)
		if err != nil {
			return err
		}
		var claims []string
		for _, pv := range volumes {
			claims = append(claims, pv.Spec.ClaimRef.Name)
		}
		if len(claims) > 0 {
			s.warn(warning.Surprise, "other volumes of %s are kept from the deletion at %s. To restore those instead: "+
				"`peer undo namespace/%s --merge --deleted-at %[2]s`", strings.Join(claims, ", "), d.stamp(), s.namespace)
		}
	}
	return nil
}

// howToReplace says how to make room for the former volume of a claim.
func (s *session) howToReplace(claim string) string {
	return fmt.Sprintf("save what you need of the new one with `peer volume export`, run `peer down` and `peer delete pvc -n %s %s`",
		s.namespace, claim)
}
