package release

// This file keeps a revision and its rollback from running a Compose service again that has exited for good.

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/peer/wire/releaseapi/record"
	"shoal/placement"
)

// noteExits sets Item.Exited for the services whose good version has exited, and is replaced. It returns the services that change, but keep a
// pod that has failed for good.
func (b *batch) noteExits(ctx context.Context, d *draft, good int) (failed []releaseapi.Ref, err error) {
	var all *corev1.PodList
	for _, o := range d.Objects {
		i := slices.IndexFunc(b.inventory, func(item record.Item) bool { return item.Ref == o.Ref() })
		before, owned := b.owned.Find(manifest.KeyOf(o.Ref()))
		if i < 0 || !owned || before.Written > good || !keepsRunning(o.Ref()) || o.GetLabels()[composepod.ServiceLabel] == "" {
			continue
		}
		change := b.changeOf(o.Ref())
		b.inventory[i].Exited = false
		if change.Action == releaseapi.Unchanged {
			continue
		}
		if all == nil {
			if all, err = b.own.CoreV1().Pods(b.namespace).List(ctx, metav1.ListOptions{LabelSelector: composepod.ServiceLabel}); err != nil {
				return nil, err
			}
		}
		pods := podsOfService(all.Items, o)
		if change.Restarts {
			b.inventory[i].Exited = len(pods) > 0 && !slices.ContainsFunc(pods, mayRunAgain)
		} else if slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return annotations.HasExited(pod) && !placement.Ready(pod) }) {
			failed = append(failed, o.Ref())
		}
	}
	return failed, nil
}

func podsOfService(all []corev1.Pod, service manifest.Object) (pods []*corev1.Pod) {
	want := service.GetLabels()
	for i := range all {
		pod := &all[i]
		if placement.Active(pod) && pod.Labels[composepod.ServiceLabel] == want[composepod.ServiceLabel] &&
			pod.Labels[composepod.ProjectLabel] == want[composepod.ProjectLabel] {
			pods = append(pods, pod)
		}
	}
	return pods
}

// mayRunAgain reports whether a rollback may bring a pod back. A server with `restart: "no"` that still runs must return, or it would be down.
func mayRunAgain(pod *corev1.Pod) bool {
	isOneShot := exits.RunsOnce(pod) && pod.Annotations[annotations.OnExit] == annotations.ExitCompletes
	return !annotations.HasExited(pod) && (!isOneShot || pod.Spec.NodeName == "")
}

// stopExited stops a service before a rollback returns it to a version that has exited. The revision has removed the pods that kept that result.
func (w writer) stopExited(ctx context.Context, o manifest.Object) error {
	resource, err := w.resourceOf(ctx, o)
	if err != nil {
		return err
	}
	client := w.objects(resource, o.Ref())
	if live, err := lookUp(ctx, client, o.GetName()); live == nil {
		return err
	}
	w.warn(warning.Surprise, "the previous version of %s had exited, and a rollback does not run it again", o.Ref())
	patch := releaseapi.StopPatch(o.Kind() == manifest.DaemonSet, true, 0)
	_, err = client.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{FieldManager: releaseapi.FieldManager})
	return err
}
