package up

import (
	"context"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/guest"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/setting"
)

// workloads returns what is deployed of the project. A user who may not list a kind has deployed none of it.
func (t *target) workloads(ctx context.Context) (all []compose.Workload, err error) {
	own := metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + t.release}
	jobs, err := t.api.BatchV1().Jobs(t.namespace).List(ctx, own)
	if err == nil {
		slices.SortFunc(jobs.Items, func(a, b batchv1.Job) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
		for _, job := range jobs.Items {
			if !cronjobs.IsRun(&job) {
				all = append(all, compose.Workload{PodTemplateSpec: job.Spec.Template, Completed: job.Status.Succeeded > 0})
			}
		}
	} else if !apierrors.IsForbidden(err) {
		return nil, err
	}
	schedules, err := t.api.BatchV1().CronJobs(t.namespace).List(ctx, own)
	if err == nil {
		for _, cronJob := range schedules.Items {
			all = append(all, compose.Workload{PodTemplateSpec: cronJob.Spec.JobTemplate.Spec.Template, Scheduled: true})
		}
	} else if !apierrors.IsForbidden(err) {
		return nil, err
	}
	sets, err := t.api.AppsV1().DaemonSets(t.namespace).List(ctx, own)
	if err == nil {
		for _, set := range sets.Items {
			all = append(all, compose.Workload{PodTemplateSpec: set.Spec.Template})
		}
	} else if !apierrors.IsForbidden(err) {
		return nil, err
	}
	deployments, err := t.api.AppsV1().Deployments(t.namespace).List(ctx, own)
	if err == nil {
		for _, deployment := range deployments.Items {
			all = append(all, compose.Workload{PodTemplateSpec: deployment.Spec.Template})
		}
	} else if !apierrors.IsForbidden(err) {
		return nil, err
	}
	return all, nil
}

// whyNoGuests says why the namespace's pods may not run on guests. It returns "" if they may, or if the user may not find out.
func (t *target) whyNoGuests(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	namespace, err := t.api.CoreV1().Namespaces().Get(ctx, t.namespace, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return ""
	}
	settings, err := adminapi.NewRemoteClient(t.cluster.HTTP, t.cluster.Host).Settings(ctx)
	i := slices.IndexFunc(settings, func(s adminapi.Setting) bool { return s.Name == setting.GuestNamespaces.Name })
	if err != nil || i < 0 {
		return ""
	}
	labels := map[string]string{"kubernetes.io/metadata.name": t.namespace}
	if !t.missing {
		labels = namespace.Labels
	}
	if selector, err := guest.ParseNamespaces(settings[i].Value); err == nil && !selector.Selects(labels) {
		return selector.Refusal(t.namespace).Error()
	}
	return ""
}
