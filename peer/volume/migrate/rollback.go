package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/internal/rules/reclaim"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/filetree"
)

// grounds is what the caller of a rollback knows about the use of the targets.
type grounds int

const (
	unobserved grounds = iota // nothing
	observed                  // it has watched the pods since the switch, and no container has run
	ordered                   // nothing, but a user asks for the rollback
)

var errUsed = errors.New("the claim already has its new volume, which a pod may have used, so the migration cannot be rolled back")

// fail rolls a migration back, and returns its failure together with the outcome.
func (m Migrator) fail(ctx context.Context, s set, failure error, known grounds) error {
	stored, err := m.sets(ctx) // a write that has failed may have happened
	if i := slices.IndexFunc(stored, func(other set) bool { return other.id() == s.id() }); i >= 0 {
		err = m.rollBack(ctx, stored[i], known)
	}
	if err != nil {
		return unfinished(fmt.Errorf("%w; then the rollback failed: %w", failure, err))
	}
	return fmt.Errorf("%w; the migration was rolled back, and the data stays on %s", failure, s[0].Source.Node)
}

// rollBack leaves all claims of a set bound to their sources, and discards the targets.
func (m Migrator) rollBack(ctx context.Context, s set, known grounds) (err error) {
	keepTargets := slices.ContainsFunc(s, func(j *journal) bool { return j.KeepTarget })
	switch {
	case s.allIn(moves.Switched):
		keepTargets, err = m.vacateTargets(ctx, s, known)
	case s.isVerified():
		err = m.checkNeverOpen(ctx, s)
	}
	if err != nil {
		return err
	}
	for _, j := range s {
		_, unreachable := m.reachableNode(ctx, j.Source.Node) // then a verified copy may be all that is left
		keepTargets = keepTargets || unreachable != nil
	}
	touched := slices.DeleteFunc(slices.Clone(s), func(j *journal) bool { return j.Phase == moves.Copying })
	for _, j := range touched {
		j.KeepTarget = keepTargets
	}
	if err := m.save(ctx, touched, moves.Aborting); err != nil {
		return err
	}
	for _, j := range touched {
		if err := m.bind(ctx, j, j.Claim); err != nil {
			return err
		}
		if err := m.setPolicy(ctx, j.Source.Volume, j.SourcePolicy); err != nil {
			return err
		}
	}
	err = m.hold(ctx, s, false)
	for i := 0; err == nil && i < len(s); i++ {
		err = m.discard(ctx, s[i])
	}
	return err
}

// checkNeverOpen fails if a pod could use a target during the switch. Without a hold on its claim, a pod could.
func (m Migrator) checkNeverOpen(ctx context.Context, s set) error {
	for _, j := range s {
		claim, err := m.claim(ctx, j)
		switch {
		case err != nil:
			return err
		case claim == nil || claim.Spec.VolumeName != j.Target.Volume:
		case !moves.IsHeld(claim) || m.checkStopped(ctx, set{j}) != nil:
			return errUsed
		}
	}
	return nil
}

// vacateTargets takes the pods off the targets of a switched set, and fails unless the sources have all that the pods wrote. changed says that
// a target may differ all the same: a node applies fsGroup and creates subPaths before a container runs.
func (m Migrator) vacateTargets(ctx context.Context, s set, known grounds) (changed bool, err error) {
	unreachable := m.checkTargets(ctx, s)
	lost := known == ordered && apierrors.IsNotFound(unreachable) && m.hasAllSources(ctx, s)
	users, err := m.scheduledUsers(ctx, s)
	switch {
	case err != nil:
		return false, err
	case lost: // the user has deleted the targets' node
		return true, m.hold(ctx, s, true)
	case s.isFinal() || slices.ContainsFunc(users, evacuate.HasStarted):
		return false, errUsed
	case unreachable != nil:
		return false, fmt.Errorf("%w, and a pod may have written there", unreachable)
	}
	if err = m.hold(ctx, s, true); err == nil {
		err = m.stopUsers(ctx, s, adminapi.PodRestart{Timeout: resumePatience, IgnoreBudgets: true})
	}
	for i := 0; err == nil && i < len(s); i++ {
		var now filetree.Summary
		err = m.ask(ctx, s[i].Target, filetree.OpSummarize, &now)
		changed = changed || now.Fingerprint != s[i].TargetFingerprint
	}
	if err == nil && changed && known != observed {
		s[0].Final = true
		err = cmp.Or(m.save(ctx, s[:1], moves.Switched), errUsed)
	}
	if err != nil {
		_ = m.hold(ctx, s, false) // or Resume does
	}
	return changed, err
}

// hasAllSources reports whether no source of a set has been released yet.
func (m Migrator) hasAllSources(ctx context.Context, s set) bool {
	return len(s) == s[0].SetSize && !slices.ContainsFunc(s, func(j *journal) bool {
		source, err := m.Client.CoreV1().PersistentVolumes().Get(ctx, j.Source.Volume, metav1.GetOptions{})
		return err != nil || source.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain
	})
}

// discard removes a journal, and has its target deleted.
func (m Migrator) discard(ctx context.Context, j *journal) error {
	j.KeepTarget = j.KeepTarget || j.Set == "" // a journal from a backup may name the live volume: see moves.Restored
	if j.KeepTarget {
		m.say("Volume %s on %s may have data that no other volume has, and is retained.", j.Target.Volume, j.Target.Node)
	} else if j.LocalTarget { // a node deletes only the volumes whose directory it has
		brief, cancel := context.WithTimeout(ctx, 3*time.Second)
		_ = m.Files(brief, j.Target, opCreate, nil, io.Discard) // an unreachable node must not prevent the rollback
		cancel()
	}
	return ignoreNotFound(m.updateTarget(ctx, j, func(pv *corev1.PersistentVolume) {
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: j.Claim.Namespace, Name: j.Claim.Name, UID: reclaim.Discarded}
		if !j.KeepTarget {
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		}
		delete(pv.Annotations, localvolume.MigratedFrom)
		removeJournal(pv)
	}))
}
