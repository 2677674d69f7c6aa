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

	"shoal/internal/warning"
	"shoal/peer/apps/release/health"
	"shoal/peer/diagnose"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

const (
	logLines, logBytes = 20, 64 << 10
	logTimeout         = 3 * time.Second
	probesInterval     = time.Second
	// rollbackRetry is how long a rollback is tried again while admission answers with server errors.
	rollbackRetry = time.Minute
	// rollbackPatience is how long a rollback is tried again after any other error. Only a final state raises an alert.
	rollbackPatience = 5 * time.Minute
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

// addProbeFailures lists the events of failed probes, at most once in probesInterval. Without them, a revision runs into its timeout.
func (f *follower) addProbeFailures(ctx context.Context, namespace string, snapshot *health.Snapshot) {
	if !snapshot.NeedsProbeFailures() {
		return
	}
	if time.Since(f.probesListed) >= probesInterval {
		f.probesListed = time.Now()
		f.probeFailures = nil
		if events, err := f.own.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=Unhealthy"}); err == nil {
			f.probeFailures = events.Items
		}
	}
	snapshot.ProbeFailures = f.probeFailures
}

// addOutput reads the failed container's last probe failure, diagnosis and log lines, as the sender, before a rollback deletes the pod. A
// rollback does not wait for them long.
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
	var recent []corev1.Event
	if events, err := client.CoreV1().Events(r.Namespace).List(ctx, unhealthy); err == nil {
		// An earlier pod of a StatefulSet had the same name.
		recent = slices.DeleteFunc(events.Items, func(e corev1.Event) bool { return e.InvolvedObject.UID != pods[i].UID })
		if probe := health.ProbeFailure(recent, failure.Container); probe != "" {
			failure.Message += "; " + probe
		}
	}
	failure.Advice = diagnose.Advise(&pods[i], recent, f.Now())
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
	down, err := f.stillDown(ctx, r)
	if err != nil {
		return err
	}
	if r.Reverted {
		r.State = releaseapi.RolledBack
		r.Message = rolledBack(r, down)
		return f.updateRecord(ctx, r)
	}
	r.State = releaseapi.Good
	if down != "" {
		r.Message = "still not ready, as before this revision: " + down
	}
	current, left := r.Inventory.Split(r.Objects)
	if !slices.ContainsFunc(left, func(item record.Item) bool { return !isClaim(item) }) {
		return f.updateRecord(ctx, r)
	}
	s, err := f.asSender(ctx, r)
	if errors.As(err, new(manifest.Problems)) {
		r.Warnings = append(r.Warnings, warning.Cost.Textf("nothing was pruned: %v", err))
		return f.updateRecord(ctx, r)
	} else if err != nil {
		return err
	}
	return f.API.Transact(ctx, releaseapi.ControllerName, func(ctx context.Context) error {
		remaining, err := writer{session: s}.prune(ctx, left)
		if err != nil {
			return err
		}
		r.Inventory = append(current, remaining...)
		r.Warnings = append(r.Warnings, s.warnings...)
		return f.updateRecord(ctx, r)
	})
}

// rolledBack is the message of a finished rollback. down names the workloads that it did not wait for, and that are not ready.
func rolledBack(r *record.Record, down string) string {
	message := fmt.Sprintf("rolled back to revision %d", r.Good.Revision)
	if down == "" {
		message += ", which is ready"
	} else {
		message += "; still not ready, as before this revision: " + down
	}
	for _, ref := range r.NoRollbackFor {
		message += fmt.Sprintf("; %s stays as in revision %d, as requested", ref, r.Revision)
	}
	return message
}

// prune deletes items, except for claims and for what a ReplicaSet names, and returns those that remain. The next revision tries again.
func (w writer) prune(ctx context.Context, items record.Inventory) (remaining record.Inventory, err error) {
	inUse, err := w.configInUse(ctx, items)
	if err != nil {
		return nil, err
	}
	for _, item := range items {
		item.Retired = true
		if isClaim(item) || inUse[item.Key()] {
			remaining = append(remaining, item)
		} else if _, err := w.remove(ctx, item); aborts(ctx, err) {
			return nil, err
		} else if err != nil {
			remaining = append(remaining, item)
			w.warn(warning.Cost, "%s: %v", item.Ref, err)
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
