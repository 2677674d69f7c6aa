package release

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/onewriter"
	"shoal/peer/wire/releaseapi/manifest"
	"shoal/placement"
)

// explainWorkers says in the plan which services stop first because they listen on no port. The shard leader decides that by the same rule.
func (b *batch) explainWorkers(ctx context.Context) error {
	var pods []corev1.Pod
	for _, o := range b.handover.applied {
		change := b.changeOf(o.Ref())
		if o.Kind() != manifest.Deployment || !change.Restarts || change.Downtime || !onewriter.OverlapsOnlyIfListening(manifest.AsDeployment(o)) {
			continue
		}
		if pods == nil {
			var err error
			if pods, err = b.listPods(ctx); err != nil {
				return err
			}
		}
		var own []*corev1.Pod
		for i := range pods {
			pod := &pods[i]
			if pod.Labels[composepod.ServiceLabel] == o.GetLabels()[composepod.ServiceLabel] && !placement.Finished(pod) && !exits.IsTombstone(pod) {
				own = append(own, pod)
			}
		}
		if onewriter.AreWorkers(own) {
			change.Downtime, change.Reason = true, "it listens on no port"
		}
	}
	return nil
}
