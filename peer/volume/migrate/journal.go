package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
	"shoal/placement"
)

// marker labels the target volume of an unfinished migration. It is also the annotation with the journal, and the finalizer of the old claim.
const marker = localvolume.MigrationLabel

// journal is all that is needed to complete the migration of a claim or to roll it back. Its phase changes by compare-and-swap, so two commands
// cannot do both. [moves.Migration] reads a part of it.
type journal struct {
	Phase       moves.Phase `json:"phase"`
	Source      Location    `json:"source"`
	Target      Location    `json:"target"`
	LocalTarget bool        `json:"localTarget,omitempty"`
	// Fingerprint is that of the source before the copy began.
	Fingerprint string `json:"fingerprint"`
	// The volumes get these reclaim policies at the end. Until then both are retained.
	SourcePolicy corev1.PersistentVolumeReclaimPolicy `json:"sourcePolicy"`
	TargetPolicy corev1.PersistentVolumeReclaimPolicy `json:"targetPolicy"`
	KeepSource   bool                                 `json:"keepSource,omitempty"`
	// Claim binds the source, and NewClaim the target. ClaimUID identifies the original object.
	Claim    *corev1.PersistentVolumeClaim `json:"claim"`
	NewClaim *corev1.PersistentVolumeClaim `json:"newClaim"`
	ClaimUID types.UID                     `json:"claimUID"`

	// A journal may lack any of the following. Without a Set, its claim moves alone, and only a command ends the migration.

	// Set identifies the claims that move together, of which there are SetSize.
	Set     string    `json:"set,omitempty"`
	SetSize int       `json:"setSize,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	// Workloads must be as ready as before, and then the sources are released.
	Workloads []moves.Readiness `json:"workloads,omitempty"`
	// TargetFingerprint is that of the target before a pod could use it.
	TargetFingerprint string `json:"targetFingerprint,omitempty"`
	// Final says that a container may have run on a target of the set, which therefore does not move back.
	Final bool `json:"final,omitempty"`
	// KeepTarget makes a rollback retain the targets of the set, because one has changed or a source is unreachable.
	KeepTarget bool `json:"keepTarget,omitempty"`
}

func (j *journal) claimKey() string { return j.Claim.Namespace + "/" + j.Claim.Name }

// set is the journals of the claims that move together. No single write changes them all, so each decision holds as soon as one journal has it,
// and is in all journals before one is removed.
type set []*journal

func setOf(plans []*plan) (s set) {
	for _, p := range plans {
		s = append(s, p.journal)
	}
	return s
}

func (s set) id() string { return cmp.Or(s[0].Set, s[0].Target.Volume) }

func (s set) namespace() string { return s[0].Claim.Namespace }

// String names the claims.
func (s set) String() string {
	var names []string
	for _, j := range s {
		names = append(names, j.claimKey())
	}
	return "claim " + strings.Join(names, ", ")
}

func (s set) has(c adminapi.ClaimTarget) bool {
	return slices.ContainsFunc(s, func(j *journal) bool { return j.claimKey() == c.Claim })
}

func (s set) isUsedBy(pod *corev1.Pod) bool {
	return pod.Namespace == s.namespace() && !placement.Finished(pod) && slices.ContainsFunc(s, func(j *journal) bool { return Uses(pod, j.Claim.Name) })
}

// hasRunOnTarget reports whether a container of a pod has run since the switch. A short Job may have finished already.
func (s set) hasRunOnTarget(pod *corev1.Pod) bool {
	earlier := placement.Finished(pod) && (pod.Status.StartTime == nil || pod.Status.StartTime.Time.Before(s[0].Since.Add(-clockSlack)))
	return !earlier && evacuate.HasStarted(pod) && slices.ContainsFunc(s, func(j *journal) bool { return Uses(pod, j.Claim.Name) })
}

// clockSlack allows for another node's clock, and for the API's whole seconds.
const clockSlack = 2 * time.Second

// allIn reports whether each journal is in one of the phases.
func (s set) allIn(phases ...moves.Phase) bool {
	return !slices.ContainsFunc(s, func(j *journal) bool { return !slices.Contains(phases, j.Phase) })
}

func (s set) isVerified() bool { return s.allIn(moves.Switching, moves.Switched) }

func (s set) isFinal() bool {
	return slices.ContainsFunc(s, func(j *journal) bool { return j.Final || len(j.Workloads) == 0 })
}

func (j *journal) writeTo(pv *corev1.PersistentVolume) {
	text, _ := json.Marshal(j) // strings and API objects
	metav1.SetMetaDataLabel(&pv.ObjectMeta, marker, "true")
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, marker, string(text))
}

func removeJournal(pv *corev1.PersistentVolume) {
	delete(pv.Labels, marker)
	delete(pv.Annotations, marker)
}

// journalOf returns nil for a volume without a valid journal.
func journalOf(pv *corev1.PersistentVolume) *journal {
	j := &journal{}
	if json.Unmarshal([]byte(pv.Annotations[marker]), j) != nil || j.Claim == nil || j.NewClaim == nil || j.Target.Volume != pv.Name {
		return nil
	}
	return j
}

// sets returns all unfinished migrations.
func (m Migrator) sets(ctx context.Context) (found []set, err error) {
	list, err := m.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{LabelSelector: marker})
	if err != nil {
		return nil, err
	}
	for i := range list.Items {
		j := journalOf(&list.Items[i])
		if j == nil {
			continue
		}
		if at := slices.IndexFunc(found, func(s set) bool { return s.id() == j.Set }); at >= 0 {
			found[at] = append(found[at], j)
		} else {
			found = append(found, set{j})
		}
	}
	return found, nil
}

// save writes the journals of a set in a phase, unless another command has changed their phase.
func (m Migrator) save(ctx context.Context, s set, phase moves.Phase) error {
	for _, j := range s {
		next := *j
		if j.Phase != phase {
			next.Phase = phase
			next.Since = time.Now()
		}
		if err := m.updateTarget(ctx, j, next.writeTo); err != nil {
			return err
		}
		*j = next
	}
	return nil
}

// checkPhase fails if another command has changed a journal's phase.
func (m Migrator) checkPhase(ctx context.Context, j *journal) error {
	return m.updateTarget(ctx, j, func(*corev1.PersistentVolume) {})
}

// updateTarget changes the target volume if the migration is still in the journal's phase.
func (m Migrator) updateTarget(ctx context.Context, j *journal, change func(*corev1.PersistentVolume)) error {
	return m.updateVolume(ctx, j.Target.Volume, func(pv *corev1.PersistentVolume) error {
		if now := journalOf(pv); now == nil || now.Phase != j.Phase {
			return fmt.Errorf("another command has changed the migration to volume %s", pv.Name)
		}
		change(pv)
		return nil
	})
}

func (m Migrator) updateVolume(ctx context.Context, name string, change func(*corev1.PersistentVolume) error) error {
	return retry.RetryOnConflict(conflictRetries, func() error {
		pv, err := m.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		next := pv.DeepCopy()
		if err = change(next); err == nil && !apiequality.Semantic.DeepEqual(pv, next) {
			_, err = m.Client.CoreV1().PersistentVolumes().Update(ctx, next, metav1.UpdateOptions{})
		}
		return err
	})
}
