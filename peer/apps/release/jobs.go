package release

import (
	"context"
	"net/http"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
)

// checkJobs refuses a commit that would interrupt a running Job, such as a migration, and sets d.abandoned. A plan only warns, because the Job may
// end before the commit.
func (s *session) checkJobs(ctx context.Context, d *draft, head *record.Record, dryRun bool) error {
	d.abandoned = nil
	if head == nil || len(d.problems) > 0 || !slices.ContainsFunc(head.Inventory, d.displacesJob) {
		return nil
	}
	jobs, err := s.own.BatchV1().Jobs(s.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, job := range jobs.Items {
		item, owned := head.Inventory.Find(manifest.Key{GroupKind: manifest.Job, Name: job.Name})
		if !owned || !d.displacesJob(item) || !isUnfinished(&job) {
			continue
		}
		d.abandoned = append(d.abandoned, item.Ref)
		pods, err := s.own.CoreV1().Pods(s.namespace).List(ctx, metav1.ListOptions{LabelSelector: batchv1.ControllerUidLabel + "=" + string(job.UID)})
		switch {
		case err != nil:
			return err
		case !isOnFirstAttempt(&job, pods.Items) || d.keepsRunning(job.Labels[composepod.ServiceLabel]):
		case d.Remove:
			s.warn(warning.Surprise, "%s is still running, and is interrupted", item.Ref)
		case s.interruptsJobs:
			s.warn(warning.Accepted, "%s is still running, and is interrupted", item.Ref)
		case dryRun:
			d.abandoned = d.abandoned[:len(d.abandoned)-1]
			s.warn(warning.Surprise, "%s of revision %d is still running; the commit waits for it", item.Ref, item.Written)
		default:
			return refusal(http.StatusConflict, releaseapi.ReasonJobRunning, "%s of revision %d is still running", item.Ref, item.Written)
		}
	}
	return nil
}

// displacesJob reports whether an item is a Job that the draft drops or changes.
func (d *draft) displacesJob(item record.Item) bool {
	return item.Key().GroupKind == manifest.Job && !item.Done &&
		!slices.ContainsFunc(d.Objects, func(o manifest.Object) bool { return o.Ref() == item.Ref && record.Digest(o) == item.Digest })
}

// keepsRunning reports whether the draft makes a Compose service a long-running one. Its Job was then a mistake, and would never end.
func (d *draft) keepsRunning(service string) bool {
	return service != "" && slices.ContainsFunc(d.Objects, func(o manifest.Object) bool {
		return keepsRunning(o.Ref()) && o.GetLabels()[composepod.ServiceLabel] == service
	})
}

// isUnfinished reports whether a Job has pods or will get some.
func isUnfinished(job *batchv1.Job) bool {
	return job.DeletionTimestamp == nil && !ptr.Deref(job.Spec.Suspend, false) &&
		!slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
			return c.Status == corev1.ConditionTrue && (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed)
		})
}

// isOnFirstAttempt reports whether a Job runs, and has not failed yet. A Job that retries or cannot start may need the next
// revision to succeed at all.
func isOnFirstAttempt(job *batchv1.Job, pods []corev1.Pod) bool {
	running := false
	for _, pod := range pods {
		if pod.Status.Phase == corev1.PodFailed {
			return false
		}
		for _, container := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			state := container.State
			if container.RestartCount > 0 || state.Terminated != nil && state.Terminated.ExitCode != 0 {
				return false
			}
			running = running || state.Running != nil
		}
	}
	return running && job.Status.Failed == 0
}
