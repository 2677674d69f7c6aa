package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

const (
	maxTimeout = 24 * time.Hour
	maxID      = 128
)

// draft is a revision that a user asks for.
type draft struct {
	name string
	releaseapi.Request
	manifest.Set
	// problems are those that reading the manifests found.
	problems manifest.Problems
	// reverting is set if the manifests come from a record: for an undo, and with storeVariables.
	reverting bool
	origin    *releaseapi.Origin
	commit    *releaseapi.GitCommit
	// finished are the Compose services that an undo must not run again.
	finished []releaseapi.Ref
	// abandoned are the unfinished Jobs that the draft drops or changes. They stop in the commit, and not beside their successors.
	abandoned []releaseapi.Ref
	// storeVariables is set if the draft deploys or reverts stored variables. Its writes are part of the transaction.
	storeVariables func(context.Context) error
	// variablesVersion is the resource version of the stored variables, if the draft was made from them.
	variablesVersion string
	// replanned is set once a dry run of the commit has shown nothing that the plan did not.
	replanned bool
}

// release plans or commits a revision.
func (s *session) release(ctx context.Context, d *draft, dryRun bool) (*releaseapi.Result, error) {
	request := d.Request
	switch {
	case request.Remove && len(request.Manifests) > 0, request.RemoveClaims && !request.Remove:
		return nil, apierrors.NewBadRequest("a request has either manifests or remove, and removeClaims needs remove")
	case !request.RemoveClaims && (request.RemoveAllClaims || len(request.DeclaredClaims)+len(request.KeepClaims) > 0):
		return nil, apierrors.NewBadRequest("removeAllClaims, declaredClaims and keepClaims need removeClaims")
	case request.TimeoutSeconds < 0 || request.TimeoutSeconds > int(maxTimeout/time.Second):
		return nil, refuse("the timeout must be positive and at most %s", maxTimeout)
	case request.Variables != nil:
		return s.changeVariables(ctx, d.name, request, dryRun)
	case !request.Remove:
		d.Set, d.problems = manifest.Parse(s.namespace, request.Manifests)
	}
	if err := d.checkNoRollbackFor(); err != nil && len(d.problems) == 0 {
		return nil, err
	}
	return s.repeat(ctx, func() (*releaseapi.Result, error) {
		all, err := s.histories(ctx)
		if err != nil {
			return nil, err
		}
		if result := repeated(all, request.ID); result != nil && !dryRun {
			return result, nil
		}
		result, err := s.attempt(ctx, d, all, dryRun)
		s.warnOfBackups(ctx, d)
		return result, err
	})
}

// warnOfBackups warns if a release has volumes that nothing backs up.
func (s *session) warnOfBackups(ctx context.Context, d *draft) {
	hasVolumes := slices.ContainsFunc(d.Objects, func(o manifest.Object) bool {
		templates, _, _ := unstructured.NestedFieldNoCopy(o.Object, "spec", "volumeClaimTemplates")
		return o.GetKind() == "PersistentVolumeClaim" || o.GetKind() == "StatefulSet" && templates != nil
	})
	if hasVolumes && s.BackupsOff != nil && s.BackupsOff(ctx) {
		s.warn(warning.Inherent, "the volumes have no backup, because the cluster's backups are off: see `peer help backup`")
	}
}

// repeated returns the result for a request whose response was lost.
func repeated(all map[string]record.History, id string) *releaseapi.Result {
	for _, h := range all {
		if r := h.Find(func(r *record.Record) bool { return id != "" && r.ID == id }); r != nil {
			return &releaseapi.Result{Release: r.Release()}
		}
	}
	return nil
}

// attempt plans or commits a draft on top of the records as they were read.
func (s *session) attempt(ctx context.Context, d *draft, all map[string]record.History, dryRun bool) (*releaseapi.Result, error) {
	h := all[d.name]
	head := h.Head()
	switch {
	case d.Remove && head == nil:
		return nil, apierrors.NewNotFound(releases, d.name)
	case len(d.ID) > maxID:
		return nil, apierrors.NewBadRequest(fmt.Sprintf("an ID may have %d bytes", maxID))
	case dryRun:
	case d.Base == "":
		return nil, apierrors.NewBadRequest("a commit needs the base that a dry run returns")
	default:
		if err := d.checkBase(h); err != nil {
			return nil, err
		}
	}
	if err := s.checkJobs(ctx, d, head, dryRun); err != nil {
		return nil, err
	}
	if err := s.orderDeliveries(ctx, d); err != nil {
		return nil, err
	}
	cluster, err := s.planCluster(ctx, d)
	if err != nil {
		return nil, err
	}
	if dryRun {
		result, _, err := s.collect(ctx, d, all, cluster, true)
		if err != nil {
			return nil, err
		}
		result.Base = d.planBase(h, result.Changes)
		err = s.checkSpace(ctx, d)
		s.describePlan(ctx, result.Changes, h, d.Objects)
		return result, err
	}
	// What is written outside the transaction cannot be taken back, so all else is checked first.
	if len(cluster.writes)+len(cluster.problems)+len(d.problems) == 0 {
		if result, err := s.commit(ctx, d, all, cluster); !errors.Is(err, errUnplanned) {
			return result, err
		}
		// A webhook may treat a dry run differently, so only another dry run tells whether the plan is outdated.
	}
	result, _, err := s.collect(ctx, d, all, cluster, true)
	if err == nil && !d.replanned {
		err = d.checkPlanned(result.Changes)
	}
	if err == nil {
		d.replanned = true
		err = s.applyCluster(ctx, cluster, d)
	}
	if err != nil {
		return nil, err
	}
	return s.commit(ctx, d, all, cluster)
}

// commit writes a draft and its record in one transaction.
func (s *session) commit(ctx context.Context, d *draft, all map[string]record.History, cluster clusterPlan) (*releaseapi.Result, error) {
	h := all[d.name]
	var result *releaseapi.Result
	var next *record.Record
	err := s.API.Transact(ctx, s.user.GetName(), func(ctx context.Context) (err error) {
		if d.storeVariables != nil {
			if err := d.storeVariables(ctx); err != nil {
				return err
			}
		}
		if result, next, err = s.collect(ctx, d, all, clusterPlan{changes: cluster.changes}, false); err != nil || next == nil {
			return err
		}
		if err := d.checkPlanned(result.Changes); err != nil && !d.replanned {
			return err
		}
		if err := s.supersede(ctx, h.Head(), next); err != nil {
			return err
		}
		return s.createRecord(ctx, next) // last: `peer undo` recognizes a release by its last write
	})
	if err != nil {
		return nil, cluster.explain(err)
	}
	if next != nil {
		result.Release = next.Release()
		s.trim(ctx, h, next, d.RemoveClaims)
	}
	return result, nil
}

// supersede finishes the previous revision. The write also makes the commit conflict with a rollback of that revision.
func (s *session) supersede(ctx context.Context, head, next *record.Record) error {
	if head == nil || head.State.Final() {
		return nil
	}
	ended := *head
	ended.State, ended.Since = releaseapi.Superseded, next.Committed
	ended.Message = fmt.Sprintf("%s committed revision %d in the meantime", next.Sender.Username, next.Revision)
	return s.updateRecord(ctx, &ended)
}

// trim deletes old records. The next commit deletes those that this one misses.
func (s *session) trim(ctx context.Context, h record.History, next *record.Record, all bool) {
	expired := h.Expired(next)
	if all {
		expired = h.Records
	}
	for _, r := range expired {
		options := metav1.NewPreconditionDeleteOptions(string(r.Pointer().UID))
		err := s.own.CoreV1().Secrets(s.namespace).Delete(ctx, record.SecretName(r.Name, r.Revision), *options)
		if err != nil && !apierrors.IsNotFound(err) {
			s.warn(warning.Cost, "the record of revision %d was not deleted: %v", r.Revision, err)
		}
	}
}

// collect makes the writes of a draft, or their dry runs. It returns the record to create, which is nil if the release is up to date.
func (s *session) collect(ctx context.Context, d *draft, all map[string]record.History, cluster clusterPlan,
	dryRun bool) (*releaseapi.Result, *record.Record, error) {
	h := all[d.name]
	head := h.Head()
	b := &batch{
		writer: writer{
			session: s, dryRun: dryRun, revision: h.Last + 1, reverting: d.reverting, removesClaims: d.RemoveClaims, handover: &handover{},
			untouched: d.Untouched, finished: d.finished,
		},
		changes:  slices.Clone(cluster.changes),
		problems: slices.Concat(d.problems, cluster.problems),
	}
	if head != nil {
		b.owned = head.Inventory
	}
	if err := b.write(ctx, d, all, cluster); err != nil {
		return nil, nil, err
	}
	result := &releaseapi.Result{Base: baseOf(h), Changes: b.changes}
	if b.upToDate(d, head) {
		result.UpToDate, result.Release = true, head.Release()
		result.Release.Waiting = s.warnOfUnready(ctx, head)
		return result, nil, nil
	}
	if err := b.warnOfRisks(ctx, d, h); err != nil {
		return nil, nil, err
	}
	if err := b.excuseUnready(ctx, d, h); err != nil {
		return nil, nil, err
	}
	next, err := s.newRecord(d, h, record.Status{Inventory: b.inventory, Stopping: b.stopping})
	if err != nil {
		return nil, nil, manifest.Problems{{Err: err}}
	}
	return result, next, nil
}

// write applies the draft's objects, and deals with those that it lacks or replaces.
func (b *batch) write(ctx context.Context, d *draft, all map[string]record.History, cluster clusterPlan) (err error) {
	if d.Remove {
		if b.removal, err = b.planRemoval(ctx, all[d.name]); err != nil {
			return err
		}
		b.stopping = slices.Clone(b.removal.owners)
	}
	owners := otherOwners(all, d.name)
	if err := b.applyAll(ctx, d, owners, cluster); err != nil {
		return err
	}
	if len(d.problems) == 0 { // otherwise an unreadable manifest would look like a removed object
		if err := b.retire(ctx, d, owners); err != nil {
			return err
		}
	}
	if !d.Remove {
		if err := b.checkPodSecurity(ctx, d); err != nil {
			return err
		}
	}
	if len(b.problems) > 0 {
		return b.problems
	}
	if d.RemoveClaims {
		return b.checkRecordRemoval(ctx, all[d.name])
	}
	reasons, err := b.stopFormerWriters(ctx)
	for ref, reason := range reasons {
		change := b.changeOf(ref)
		change.Downtime = true
		change.Reason = reason
	}
	if err != nil {
		return err
	}
	return b.explainWorkers(ctx)
}

func (s *session) newRecord(d *draft, h record.History, status record.Status) (*record.Record, error) {
	now := s.Now().UTC()
	spec := record.Spec{
		Namespace: s.namespace, Name: d.name, Revision: h.Last + 1, ID: d.ID, Committed: now, Timeout: releaseapi.DefaultTimeout,
		Good: h.Good(), NoRollback: d.NoRollback, NoRollbackFor: d.NoRollbackFor, Origin: cmp.Or(d.origin, h.Origin()), Commit: d.commit,
		Sender: authenticationv1.UserInfo{Username: s.user.GetName(), UID: s.user.GetUID(), Groups: s.user.GetGroups()},
	}
	for key, values := range s.user.GetExtra() {
		if spec.Sender.Extra == nil {
			spec.Sender.Extra = map[string]authenticationv1.ExtraValue{}
		}
		spec.Sender.Extra[key] = values
	}
	if d.Variables != nil {
		spec.Variables = slices.Sorted(maps.Keys(d.Variables.Set))
	}
	if d.TimeoutSeconds > 0 {
		spec.Timeout = time.Duration(d.TimeoutSeconds) * time.Second
	}
	status.State = releaseapi.Progressing
	status.Since = now
	if d.Remove {
		status.State, spec.NoRollback = releaseapi.Removed, true
	}
	return record.New(spec, status, d.Objects)
}

// warnOfUnready keeps "up to date" from being read as "healthy".
func (s *session) warnOfUnready(ctx context.Context, head *record.Record) []string {
	if head.State != releaseapi.Good {
		return nil
	}
	waiting, _ := s.progress(ctx, head, slices.Concat(watched(head), excused(head)))
	for _, line := range waiting {
		s.warn(warning.Failed, "not ready: %s", line)
	}
	return waiting
}
