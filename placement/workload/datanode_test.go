package workload

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"shoal/internal/rules/hostdata"
	"shoal/internal/rules/protocol"
	"shoal/placement"
	"shoal/placement/internal/world"
)

// allowedNodes returns those of n0, n1 and n2 that a pod may run on.
func allowedNodes(pod *corev1.Pod) string {
	var names []string
	for _, name := range []string{"n0", "n1", "n2"} {
		labels := map[string]string{corev1.LabelHostname: name, corev1.LabelOSStable: "linux"}
		if matches, _ := nodeaffinity.GetRequiredNodeAffinity(pod).Match(&corev1.Node{Name: name, Labels: labels}); matches {
			names = append(names, name)
		}
	}
	return strings.Join(names, " ")
}

// successor removes the pods, and returns a new one with the Deployment's containers.
func (c cluster) successor() *corev1.Pod {
	c.plan()
	for _, pod := range c.Pods("default") {
		c.Remove(pod)
	}
	c.plan()
	pods := c.Pods("default")
	return pods[slices.IndexFunc(pods, func(pod *corev1.Pod) bool {
		return reflect.DeepEqual(pod.Spec.Containers, c.deployment().Spec.Template.Spec.Containers)
	})]
}

func selecting(label, value string) deploymentEdit {
	return func(d *appsv1.Deployment) { d.Spec.Template.Spec.NodeSelector = map[string]string{label: value} }
}

// https://github.com/giantswarm/kvm-operator/issues/122
func TestSuccessorFollowsAHostPath(t *testing.T) {
	const anywhere = "n0 n1 n2"
	for name, test := range map[string]struct {
		edit deploymentEdit
		want string
	}{
		"an eviction":  {func(*appsv1.Deployment) {}, "n0"},
		"an update":    {withImage("v2"), "n0"},
		"a selector":   {selecting(corev1.LabelOSStable, "linux"), "n0"},
		"another node": {selecting(corev1.LabelHostname, "n1"), "n1"},
		"two terms": {func(d *appsv1.Deployment) {
			linux := []corev1.NodeSelectorRequirement{{Key: corev1.LabelOSStable, Operator: corev1.NodeSelectorOpExists}}
			d.Spec.Template.Spec.Affinity = pinnedTo("", nil)
			terms := []corev1.NodeSelectorTerm{{MatchExpressions: linux}, {MatchExpressions: linux}}
			d.Spec.Template.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms = terms
		}, "n0"},
		"an edited record": {annotated(hostdata.Node, "n2"), "n2"},
		"a claim instead":  {writing(onClaim), anywhere},
		"two replicas":     {sized(2), anywhere},
		"read-only":        {func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].VolumeMounts[0].ReadOnly = true }, anywhere},
		"safe to evict": {func(d *appsv1.Deployment) {
			d.Spec.Template.Annotations = map[string]string{hostdata.SafeToEvict: "true"}
		}, anywhere},
	} {
		c := runningSingle(t, writing(onHost)) // the Node is missing, as after its deletion
		c.edit(test.edit)
		if got := allowedNodes(c.successor()); got != test.want {
			t.Errorf("%s: the successor may run on %q, want %q", name, got, test.want)
		}
	}
}

func TestHostPathIsFollowedAfterAStopAndAMove(t *testing.T) {
	c := runningSingle(t, writing(onHost))
	c.putNode("n0", corev1.ConditionTrue, protocol.Current)
	c.edit(sized(0))
	c.settle()
	c.edit(sized(1))
	if got := allowedNodes(c.successor()); got != "n0" {
		t.Errorf("after a stop, the pod may run on %q", got)
	}
	for _, move := range []struct {
		ready bool
		want  string
	}{{false, "n0"}, {true, "n1"}} {
		c.edit(selecting(corev1.LabelHostname, "n1"))
		moved := c.successor()
		c.Bind(moved, "n1")
		c.Run(c.Pods("default")[0], move.ready)
		c.plan()
		c.edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.NodeSelector = nil })
		if got := allowedNodes(c.successor()); got != move.want {
			t.Errorf("after a move whose pod was ready=%t, the pod may run on %q, want %q", move.ready, got, move.want)
		}
	}
}

func TestOrdinalsFollowTheirHostPaths(t *testing.T) {
	w := newSets(t, makeStatefulSet(2, func(s *appsv1.StatefulSet) {
		s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
		mount(&s.Spec.Template, onHost)
	}))
	homes := map[string]string{"db-0": "n2", "db-1": "n0"}
	w.rest()
	for _, pod := range w.Pods("default") {
		w.Bind(pod, homes[pod.Name])
		w.Run(pod, true)
	}
	w.rest()
	for _, pod := range w.Pods("default") {
		w.Remove(pod)
	}
	w.edit(func(s *appsv1.StatefulSet) { s.Spec.Replicas = new(int32(3)) })
	w.rest()
	homes["db-2"] = "n0 n1 n2"
	for name, want := range homes {
		if pod, found := w.View.Pod("default", name); !found || allowedNodes(pod.Object) != want {
			t.Errorf("%s is missing, or may not run on exactly %q", name, want)
		}
	}
}

func TestComposeNodeBindsReplicasAndJobs(t *testing.T) {
	c := runningSingle(t, sized(2))
	c.edit(annotated(hostdata.ComposeNode, "n1"))
	if c.overlaps() || allowedNodes(c.Pods("default")[0]) == "n1" {
		t.Error("the annotation has replaced a pod")
	}
	if got := allowedNodes(c.successor()); got != "n1" {
		t.Errorf("a replica may run on %q", got)
	}
	job := &batchv1.Job{Namespace: "default", Name: "seed", UID: "seed", Annotations: map[string]string{hostdata.ComposeNode: "n1"}}
	job.Spec = batchv1.JobSpec{
		Selector: c.deployment().Spec.Selector, Template: c.deployment().Spec.Template, Parallelism: new(int32(1)), BackoffLimit: new(int32(0)),
	}
	c = cluster{world.New(), t}
	c.Put(job)
	if !c.createsPod(placement.KindJob, "seed") || allowedNodes(c.Pods("default")[0]) != "n1" {
		t.Error("the pod of a Job is not bound to the node")
	}
}
