package api_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/placement"
	"shoal/placement/turn"
)

func podGroup(name, more string) string {
	return "{apiVersion: scheduling.k8s.io/v1beta1, kind: PodGroup, metadata: {name: " + name + "}, " +
		"spec: {schedulingPolicy: {gang: {minCount: 2}}" + more + "}}"
}

func podOfGroup(name, group string) string {
	return "{apiVersion: v1, kind: Pod, metadata: {name: " + name + "}, " +
		"spec: {nodeName: n1, schedulingGroup: {podGroupName: " + group + "}, containers: [{name: c, image: i}]}}"
}

func workloadWith(more string) string {
	return "{apiVersion: scheduling.k8s.io/v1beta1, kind: Workload, metadata: {name: w}, " +
		"spec: {podGroupTemplates: [{name: t, schedulingPolicy: {gang: {minCount: 2}}" + more + "}]}}"
}

func TestPodGroupsAreServed(t *testing.T) {
	namespace(t, "groups")
	create := []string{"-n", "groups", "create", "-f", "-"}
	kubectl(t, "", "create", "priorityclass", "of-groups", "--value=77")
	kubectl(t, podGroup("g", ", priorityClassName: of-groups"), create...)
	kubectl(t, workloadWith(""), create...)
	kubectl(t, podOfGroup("p", "g"), create...)
	wantTexts(t, kubectl(t, "", "-n", "groups", "get", "podgroup/g", "workload/w", "pod/p", "-o", "yaml"),
		turn.GroupProtection, "priority: 77", "podGroupName: g", "podGroupTemplates")
	wantTexts(t, kubectl(t, "", "explain", "podgroup.spec.schedulingPolicy.gang"), "minCount")

	for field, more := range map[string]string{
		"schedulingConstraints": ", schedulingConstraints: {topology: [{key: rack}]}",
		"resourceClaims":        ", resourceClaims: [{name: c, resourceClaimName: c}]",
	} {
		kubectlFails(t, podGroup("more", more), []string{"spec." + field, "not supported"}, create...)
		kubectlFails(t, workloadWith(more), []string{"spec.podGroupTemplates[0]." + field, "not supported"}, create...)
	}
	kubectlFails(t, podGroup("more", ", preemptionPolicy: Never"), []string{"spec.preemptionPolicy", "not supported"}, create...)

	// Upstream would drop the field, and start the Job's pods one by one.
	const job = "{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {%stemplate: {spec: {restartPolicy: Never, " +
		"containers: [{name: c, image: i}]}}}}"
	withGang := fmt.Sprintf(job, "scheduling: {}, ")
	kubectlFails(t, withGang, []string{"spec.scheduling", "create a PodGroup"}, create...)
	kubectl(t, fmt.Sprintf(job, ""), create...)
	kubectl(t, withGang, "-n", "groups", "apply", "-f", "-")
}

// TestAPreemptedPodMarksItsGroup: the group is marked if its pods are disrupted together, however many of them one transaction deletes.
func TestAPreemptedPodMarksItsGroup(t *testing.T) {
	const ns = "preempted"
	namespace(t, ns)
	kubectl(t, podGroup("all", ", disruptionMode: {all: {}}")+"\n---\n"+podGroup("single", "")+"\n---\n"+podOfGroup("a", "all")+"\n---\n"+
		podOfGroup("b", "all")+"\n---\n"+podOfGroup("c", "all")+"\n---\n"+podOfGroup("s", "single")+"\n---\n"+podOfGroup("m", "missing"),
		"-n", ns, "create", "-f", "-")
	end := func(reason string, pods ...string) {
		var changes []placement.Change
		for _, name := range pods {
			pod := must(admin.CoreV1().Pods(ns).Get(t.Context(), name, metav1.GetOptions{}))(t)
			changes = append(changes, placement.Change{
				Verb: placement.Delete, Object: pod, UID: pod.UID, Disruption: placement.Disrupted(reason, "why", time.Now()),
			})
		}
		committed(t, changes...)
	}
	marked := func(name string) bool {
		return placement.Preempted(must(admin.SchedulingV1beta1().PodGroups(ns).Get(t.Context(), name, metav1.GetOptions{}))(t))
	}
	end("DeletionByTaintManager", "c")
	if marked("all") {
		t.Error("an eviction counts as a preemption")
	}
	end(corev1.PodReasonPreemptionByScheduler, "a", "b", "s", "m")
	if !marked("all") || marked("single") {
		t.Errorf("marked: all %v, single %v", marked("all"), marked("single"))
	}
}
