package release

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"shoal/peer/ops/release/health"
	"shoal/peer/ops/release/manifest"
	"shoal/peer/ops/release/record"
	"shoal/peer/ops/release/releaseapi"
)

const (
	logLines, logBytes = 20, 64 << 10
	logTimeout         = 3 * time.Second
	// rollbackRetry is how long a rollback is tried again while admission answers with server errors.
	rollbackRetry = time.Minute
	// rollbackPatience is how long a rollback is tried again after any other error. Only a final state raises an alert.
	rollbackPatience = 5 * time.Minute
	// controllerName is the author of rollbacks and of pruning in the history.
	controllerName = "system:shoal:releases"
)

// asSender returns a session of the user who committed a revision. Authorization is that of now. The error is manifest.Problems if the user's
// credentials were revoked since.
func (f *follower) asSender(ctx context.Context, r *record.Record) (*session, error) {
	sender := &user.DefaultInfo{Name: r.Sender.Username, UID: r.Sender.UID, Groups: r.Sender.Groups, Extra: map[string][]string{}}
	for key, values := range r.Sender.Extra {
		sender.Extra[key] = values
	}
	if err := f.API.RevokedSince(sender.Name, r.Committed); err != nil {
		return nil, manifest.Problems{{Err: err}}
	}
	// Only tokens have a UID. An impersonated service account need not exist.
	if namespace, name, err := serviceaccount.SplitUsername(sender.Name); err == nil && sender.UID != "" {
		account, err := f.own.CoreV1().ServiceAccounts(namespace).Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && string(account.UID) != sender.UID {
			return nil, manifest.Problems{{Err: fmt.Errorf("service account %s/%s was deleted", namespace, name)}}
		} else if err != nil {
			return nil, err
		}
	}
	return f.newSession(r.Namespace, sender)
}

// restart deletes broken pods that hold up a revision. If the sender may not, the revision runs into its timeout.
func (f *follower) restart(ctx context.Context, r *record.Record, pods []*corev1.Pod) error {
	if len(pods) == 0 {
		return nil
	}
	s, err := f.asSender(ctx, r)
	if err != nil {
		return err
	}
	client := s.client.Resource(corev1.SchemeGroupVersion.WithResource("pods")).Namespace(r.Namespace)
	var errs []error
	for _, pod := range pods {
		if err := client.Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID))); !apierrors.IsNotFound(err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// addOutput reads the failed container's last probe failure and log lines, as the sender, before a rollback deletes the pod. A rollback does not
// wait for them long.
func (f *follower) addOutput(ctx context.Context, r *record.Record, failure *releaseapi.Failure, pods []corev1.Pod) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	s, err := f.asSender(ctx, r)
	i := slices.IndexFunc(pods, func(pod corev1.Pod) bool { return pod.Name == failure.Pod })
	if err != nil || i < 0 {
		return
	}
	client, err := kubernetes.NewForConfig(f.API.OnBehalfOf(s.user))
	if err != nil {
		return
	}
	unhealthy := metav1.ListOptions{FieldSelector: "reason=Unhealthy,involvedObject.name=" + failure.Pod}
	if events, err := client.CoreV1().Events(r.Namespace).List(ctx, unhealthy); err == nil {
		// An earlier pod of a StatefulSet had the same name.
		recent := slices.DeleteFunc(events.Items, func(e corev1.Event) bool { return e.InvolvedObject.UID != pods[i].UID })
		if probe := health.ProbeFailure(recent, failure.Container); probe != "" {
			failure.Message += "; " + probe
		}
	}
	options := &corev1.PodLogOptions{Container: failure.Container, TailLines: new(int64(logLines)), LimitBytes: new(int64(logBytes))}
	for _, options.Previous = range []bool{false, true} {
		if log, err := client.CoreV1().Pods(r.Namespace).GetLogs(failure.Pod, options).DoRaw(ctx); err == nil && len(log) > 0 {
			failure.Log = strings.Split(strings.TrimRight(string(log), "\r\n"), "\n")
			return
		}
	}
}

// succeed marks a revision good and prunes, in one transaction, or finishes a rollback.
func (f *follower) succeed(ctx context.Context, r *record.Record) error {
	r.Since = f.Now()
	if r.Reverted {
		r.State, r.Message = releaseapi.RolledBack, fmt.Sprintf("rolled back to revision %d, which is ready", r.Good.Revision)
		return f.updateRecord(ctx, r)
	}
	r.State = releaseapi.Good
	current, left := r.Inventory.Split(r.Objects)
	if !slices.ContainsFunc(left, func(item record.Item) bool { return !isClaim(item) }) {
		return f.updateRecord(ctx, r)
	}
	s, err := f.asSender(ctx, r)
	if errors.As(err, new(manifest.Problems)) {
		r.Warnings = []string{"nothing was pruned: " + err.Error()}
		return f.updateRecord(ctx, r)
	} else if err != nil {
		return err
	}
	return f.API.Transact(ctx, controllerName, func(ctx context.Context) error {
		remaining, err := writer{session: s}.prune(ctx, left)
		if err != nil {
			return err
		}
		r.Inventory, r.Warnings = append(current, remaining...), s.warnings
		return f.updateRecord(ctx, r)
	})
}

// prune deletes items, except for claims, and returns those that remain. The next revision tries again what is refused now.
func (w writer) prune(ctx context.Context, items record.Inventory) (remaining record.Inventory, err error) {
	for _, item := range items {
		item.Retired = true
		if isClaim(item) {
			remaining = append(remaining, item)
		} else if _, err := w.remove(ctx, item); aborts(ctx, err) {
			return nil, err
		} else if err != nil {
			remaining = append(remaining, item)
			w.warn("%s: %v", item.Ref, err)
		}
	}
	return remaining, nil
}

// fail rolls a revision back, or records why not. A rollback that fails is not rolled back again.
func (f *follower) fail(ctx context.Context, r *record.Record) error {
	next := *r
	next.Since = f.Now()
	reason := "ReleaseFailed"
	var err error
	switch {
	case r.Reverted:
		next.State, reason = releaseapi.RollbackFailed, "RollbackFailed"
		next.Message = fmt.Sprintf("rolled back to revision %d, but that failed too: %s: %s", r.Good.Revision, f.failure.Workload, f.failure.Message)
	case r.NoRollback:
		next.State, next.Failure, next.Message = releaseapi.Failed, f.failure, "the revision stays in place, as requested"
	case r.Good == record.Pointer{}:
		next.State, next.Failure, next.Message = releaseapi.Failed, f.failure, "there is no good revision to roll back to, so this one stays in place"
	default:
		next.State, next.Failure, next.Message = releaseapi.RollingBack, f.failure, fmt.Sprintf("rolling back to revision %d", r.Good.Revision)
		var problems manifest.Problems
		if err = f.rollBack(ctx, next); errors.As(err, &problems) && (!problems.Temporary() || f.Now().Sub(f.failedAt) >= rollbackRetry) {
			next.State, reason, err = releaseapi.RollbackFailed, "RollbackFailed", nil
			next.Message = fmt.Sprintf("the rollback to revision %d was refused, so this one stays in place:\n%v", r.Good.Revision, problems)
		} else if err != nil && !raced(err) && f.Now().Sub(f.failedAt) >= rollbackPatience {
			next.Message = fmt.Sprintf("the rollback to revision %d failed for %s, so this one stays in place: %v",
				r.Good.Revision, rollbackPatience, err)
			next.State, reason, err = releaseapi.RollbackFailed, "RollbackFailed", nil
		}
	}
	if next.State != releaseapi.RollingBack {
		err = f.updateRecord(ctx, &next)
	}
	if err == nil && r.Reverted {
		f.event(r, f.failure.Workload, reason, next.Message)
	} else if err == nil {
		f.event(r, f.failure.Workload, reason, f.failure.Message+"; "+next.Message)
	}
	return err
}

// rollBack applies the good revision and stores r, in one transaction. It acts as the sender of the failed revision: as the sender of the good
// one, it would let anybody who can commit a broken release restore what an administrator once applied.
func (f *follower) rollBack(ctx context.Context, r record.Record) error {
	good, err := f.readRecord(ctx, r.Namespace, record.SecretName(r.Name, r.Good.Revision))
	if err != nil {
		return err
	}
	if good == nil || good.Pointer() != r.Good {
		return manifest.Problems{{Err: errors.New("its record was deleted")}}
	}
	objects, err := good.Manifests()
	if err != nil {
		return manifest.Problems{{Err: err}}
	}
	s, err := f.asSender(ctx, &r)
	if err != nil {
		return err
	}
	return f.API.Transact(ctx, controllerName, func(ctx context.Context) (err error) {
		w := writer{session: s, revision: good.Revision, owned: r.Inventory, reverting: true}
		if r.Inventory, err = w.revert(ctx, objects, good.Objects); err != nil {
			return err
		}
		r.Reverted, r.Warnings = true, s.warnings
		return f.updateRecord(ctx, &r)
	})
}

// revert applies the objects of the good revision that later revisions have changed, and deletes what those have added. It returns the inventory.
func (w writer) revert(ctx context.Context, objects []manifest.Object, refs []releaseapi.Ref) (inventory record.Inventory, err error) {
	changed := func(item record.Item) bool { return item.Written > w.revision }
	_, added := w.owned.Split(refs)
	var problems manifest.Problems
	for _, o := range objects {
		item, owned := w.owned.Find(manifest.KeyOf(o.Ref()))
		switch item.Retired = false; {
		case o.Kind() == manifest.Job && changed(item):
			item.Adopted = false
			added = append(added, item)
			continue
		case o.Kind() == manifest.Job && !owned:
			continue
		case o.Kind() == manifest.Job, owned && !changed(item) && item.Digest == record.Digest(o):
			inventory = append(inventory, item)
			continue
		}
		manifest.WaiveJobs(o, func(name string) bool {
			job, found := w.owned.Find(manifest.Key{GroupKind: manifest.Job, Name: name})
			return found && !changed(job) && job.TTL == 0
		})
		var change releaseapi.Change
		if change, item, err = w.apply(ctx, o); aborts(ctx, err) {
			return nil, err
		} else if err != nil {
			problems.Add(o, err)
		} else if change.Action == releaseapi.Create {
			w.warn("%s had been deleted, and the rollback created it again", o.Ref())
		}
		item.Written = w.revision
		inventory = append(inventory, item)
	}
	if len(problems) > 0 {
		return nil, problems
	}
	added = slices.DeleteFunc(added, func(item record.Item) bool {
		adopted := item.Adopted && !isClaim(item) && !item.Retired
		if adopted && changed(item) {
			w.warn("%s existed before the release took it over, so it was neither deleted nor reverted", item.Ref)
		}
		return adopted
	})
	remaining, err := w.prune(ctx, added)
	return append(inventory, remaining...), err
}
