package up

import (
	"cmp"
	"context"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/cli/client/compose"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/cronjobs"
	"shoal/internal/rules/guest"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/setting"
)

// workloads returns what is deployed of the project. A user who may not list a kind has deployed none of it.
func (t *target) workloads(ctx context.Context) (all []compose.Workload, err error) {
	own := metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + t.release}
	add := func(list runtime.Object, err error) error {
		if apierrors.IsForbidden(err) {
			return nil
		} else if err != nil {
			return err
		}
		return apimeta.EachListItem(list, func(object runtime.Object) error {
			if workload, is := compose.WorkloadOf(object); is {
				all = append(all, workload)
			}
			return nil
		})
	}
	jobs, err := t.api.BatchV1().Jobs(t.namespace).List(ctx, own)
	if err == nil {
		jobs.Items = slices.DeleteFunc(jobs.Items, func(job batchv1.Job) bool { return cronjobs.IsRun(&job) })
		slices.SortFunc(jobs.Items, func(a, b batchv1.Job) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	}
	err = cmp.Or(
		add(jobs, err),
		add(t.api.BatchV1().CronJobs(t.namespace).List(ctx, own)),
		add(t.api.AppsV1().DaemonSets(t.namespace).List(ctx, own)),
		add(t.api.AppsV1().Deployments(t.namespace).List(ctx, own)),
	)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	return all, t.locateWorkloads(ctx, all, own)
}

// locateWorkloads notes the nodes of the workloads' pods, if the user may list pods.
func (t *target) locateWorkloads(ctx context.Context, all []compose.Workload, own metav1.ListOptions) error {
	pods, err := t.api.CoreV1().Pods(t.namespace).List(ctx, own)
	if apierrors.IsForbidden(err) {
		return nil
	} else if err != nil {
		return err
	}
	nodes, exited := map[string][]string{}, map[string]bool{}
	replicas := map[string][]*corev1.Pod{}
	for _, pod := range pods.Items {
		service := pod.Labels[compose.ServiceLabel]
		exited[service] = exited[service] || annotations.HasExited(&pod)
		if owner := metav1.GetControllerOf(&pod); owner != nil && owner.Kind == "ReplicaSet" && pod.DeletionTimestamp == nil &&
			pod.Status.Phase == corev1.PodRunning {
			replicas[service] = append(replicas[service], &pod)
		}
		if node := pod.Spec.NodeName; node != "" && !slices.Contains(nodes[service], node) {
			nodes[service] = append(nodes[service], node)
		}
	}
	for i := range all {
		all[i].Nodes = nodes[all[i].Labels[compose.ServiceLabel]]
		all[i].Replicas = replicas[all[i].Labels[compose.ServiceLabel]]
		all[i].Exited = exited[all[i].Labels[compose.ServiceLabel]]
	}
	return nil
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
