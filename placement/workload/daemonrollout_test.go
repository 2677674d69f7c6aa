package workload

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

func (w daemons) use(image string) {
	d := w.set().DeepCopy()
	d.Spec.Template.Spec.Containers[0].Image = image
	w.Put(d)
}

// TestRolloutsEndNoDaemonThatNothingReplaces: if no node may get a new pod, a percentage of the nodes is zero, and a rollout deletes no pod.
func TestRolloutsEndNoDaemonThatNothingReplaces(t *testing.T) {
	w := newDaemons(t, makeDaemonSet(func(d *appsv1.DaemonSet) {
		d.Spec.UpdateStrategy.RollingUpdate.MaxUnavailable = new(intstr.FromString("50%"))
	}), 3)
	w.settle()
	for i := range 3 {
		w.node(i, func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "k", Effect: corev1.TaintEffectNoSchedule}} })
	}
	w.use("v2")
	w.settle()
	if got := w.images(); got != "map[v1:3]" {
		t.Errorf("pods %s", got)
	}
}

// TestDaemonRevisionsInUseCount: old revisions that pods still use are kept and count towards the history limit, as with upstream's controller.
func TestDaemonRevisionsInUseCount(t *testing.T) {
	w := newDaemons(t, makeDaemonSet(func(d *appsv1.DaemonSet) {
		d.Spec.UpdateStrategy = appsv1.DaemonSetUpdateStrategy{Type: appsv1.OnDeleteDaemonSetStrategyType}
	}), 1)
	w.settle()
	for i := range 4 {
		w.use(fmt.Sprint("v", i+2))
		w.settle()
	}
	var numbers []int64
	for _, r := range w.history() {
		numbers = append(numbers, r.Revision)
	}
	if got := fmt.Sprint(numbers); got != "[1 4 5]" {
		t.Errorf("revisions %s are kept: the pod's is 1, the present one 5, and the limit of old ones 2", got)
	}
}

func (w daemons) history() []*appsv1.ControllerRevision {
	revisions := w.View.Revisions.In("default")
	slices.SortFunc(revisions, compareRevisions)
	return revisions
}
