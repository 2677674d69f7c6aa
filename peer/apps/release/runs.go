package release

import (
	"context"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/rollout"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/placement"
)

// runs returns the Jobs of the namespace's CronJobs.
func (s *session) runs(ctx context.Context) ([]batchv1.Job, error) {
	list, err := s.own.BatchV1().Jobs(s.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(list.Items, func(job batchv1.Job) bool { return !cronjobs.IsRun(&job) }), nil
}

// dropStuckRuns deletes the runs of a changed scheduled service that cannot start. Such a run keeps its old template and never fails, so it
// would hold back all runs of the corrected one.
//
// The write is the server's own, as in stopFormerWriters.
func (w writer) dropStuckRuns(ctx context.Context, cronJob manifest.Object) error {
	if cronJob.GetLabels()[composepod.ServiceLabel] == "" {
		return nil
	}
	runs, err := w.runs(ctx)
	if err != nil {
		return err
	}
	pods, err := w.listPods(ctx)
	if err != nil {
		return err
	}
	for i := range runs {
		job := &runs[i]
		if !metav1.IsControlledBy(job, cronJob) ||
			!slices.ContainsFunc(pods, func(pod corev1.Pod) bool { return metav1.IsControlledBy(&pod, job) && cannotStart(&pod) }) {
			continue
		}
		options := metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground), DryRun: dryRunOption(w.dryRun)}
		if err := w.own.BatchV1().Jobs(w.namespace).Delete(ctx, job.Name, options); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
		w.warn(warning.Failed, "job/%s cannot start and is deleted; the next run has the new version", job.Name)
	}
	return nil
}

func cannotStart(pod *corev1.Pod) bool {
	_, broken := rollout.PodProblem(pod)
	scheduled := placement.PodCondition(pod, corev1.PodScheduled)
	return pod.Status.Phase == corev1.PodPending && (broken || scheduled != nil && scheduled.Reason == corev1.PodReasonUnschedulable)
}

func (s *session) listPods(ctx context.Context) ([]corev1.Pod, error) {
	list, err := s.own.CoreV1().Pods(s.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}
