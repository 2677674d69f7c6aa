package oracle

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
	"pgregory.net/rapid"

	"shoal/placement"
	"shoal/placement/schedule"
)

func genSets(t *rapid.T) (objects []placement.Object) {
	if chance(t, "replica set", 2) {
		objects = append(objects, &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: "one", Name: "set"}, Spec: appsv1.ReplicaSetSpec{Selector: genSelector(t)}})
	}
	if chance(t, "stateful set", 2) {
		objects = append(objects, &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "one", Name: "set"}, Spec: appsv1.StatefulSetSpec{Selector: genSelector(t)}})
	}
	return objects
}

func viewOf(objects []placement.Object) *placement.View {
	v := placement.NewView()
	for _, o := range objects {
		v.Upsert(o)
	}
	return v
}

// dump shows a cluster, one object a line, when a test has failed.
type dump []placement.Object

func (d dump) String() string {
	var text strings.Builder
	for _, o := range d {
		line, err := json.Marshal(o)
		fmt.Fprintf(&text, "%T %s %v\n", o, line, err)
	}
	return text.String()
}

// compare requires that both schedulers agree about a pod.
func compare(t tb, u *upstream, objects []placement.Object, pod *corev1.Pod) {
	t.Helper()
	want := u.judge(t, pod)
	compareIn(t, viewOf(objects), &want, objects, pod)
}

// compareIn compares what is decided in a view of the objects.
func compareIn(t tb, v *placement.View, want *verdict, objects []placement.Object, pod *corev1.Pod) {
	t.Helper()
	v.Upsert(pod)
	now := start.Add(24 * time.Hour)
	decisions := schedule.Schedule(v, []*corev1.Pod{pod}, now)
	got := schedule.Explain(v, pod, now)
	if len(decisions) != 1 || decisions[0].Node != got.Node {
		t.Fatalf("%d decisions %+v, explained as %s", len(decisions), decisions, got.Node)
	}
	for _, n := range got.Nodes {
		reasons := n.Reasons
		if len(reasons) > 1 && strings.HasPrefix(reasons[1], "taint ") {
			reasons = reasons[:1]
		}
		if !slices.Equal(slices.Sorted(slices.Values(reasons)), slices.Sorted(slices.Values(want.reasons[n.Node]))) {
			t.Fatalf("%s: %q, upstream %q", n.Node, reasons, want.reasons[n.Node])
		}
		if len(reasons) == 0 && want.scores != nil {
			compareScores(t, n, want)
		}
	}
	if got.Node == "" {
		comparePreemption(t, objects, &got, want)
		return
	}
	_, infeasible := want.reasons[pod.Status.NominatedNodeName]
	if _, known := v.Node(pod.Status.NominatedNodeName); known && !infeasible {
		if got.Node != pod.Status.NominatedNodeName { // upstream tries the nominated node first, and no other if it fits
			t.Fatalf("%s is chosen, but %s is nominated and fits", got.Node, pod.Status.NominatedNodeName)
		}
		return
	}
	if want.scores == nil {
		return
	}
	if !slices.ContainsFunc(got.Nodes, func(n schedule.NodeExplanation) bool { return n.Node == got.Node && n.Total == got.Nodes[0].Total }) {
		t.Fatalf("%s is chosen, but %s is better", got.Node, got.Nodes[0].Node)
	}
}

func compareScores(t tb, n schedule.NodeExplanation, want *verdict) {
	t.Helper()
	for plugin, score := range want.scores[n.Node] {
		if n.Scores[plugin] != score {
			t.Fatalf("%s: %s scores %d, upstream %d", n.Node, plugin, n.Scores[plugin], score)
		}
	}
	if n.Total != want.totals[n.Node] {
		t.Fatalf("%s: total %d, upstream %d", n.Node, n.Total, want.totals[n.Node])
	}
}

const foundPlace = "preemption: found a potential placement for pod on node "

func comparePreemption(t tb, objects []placement.Object, got *schedule.Explanation, want *verdict) {
	t.Helper()
	ours, _, _ := strings.Cut(got.Message, foundPlace)
	theirs, _, _ := strings.Cut(want.message, foundPlace)
	if ours != theirs {
		t.Fatalf("\n%s, upstream\n%s", got.Message, want.message)
	}
	if strings.Contains(ours, "not eligible due to a terminating pod") {
		return // we also list victims that are already terminating
	}
	for _, n := range got.Nodes {
		names := make([]string, 0, len(n.Victims))
		for _, victim := range n.Victims {
			_, name, _ := strings.Cut(victim, "/")
			names = append(names, name)
		}
		slices.Sort(names)
		if !slices.Equal(names, want.victims[n.Node]) || int64(n.Violations) != want.violated[n.Node] {
			t.Fatalf("%s: victims %v (%d budgets violated), upstream %v (%d)", n.Node, names, n.Violations, want.victims[n.Node], want.violated[n.Node])
		}
	}
	if (got.Preempt == nil) != (want.chosen == "") {
		t.Fatalf("preempting %+v, upstream on %q", got.Preempt, want.chosen)
	}
	if got.Preempt == nil || got.Preempt.Node == want.chosen {
		return
	}
	if a, b := cost(objects, want, got.Preempt.Node), cost(objects, want, want.chosen); a != b {
		t.Fatalf("preempting on %s costs %s, upstream on %s %s", got.Preempt.Node, a, want.chosen, b)
	}
}

// cost returns all criteria by which upstream compares preemption candidates.
func cost(objects []placement.Object, want *verdict, node string) string {
	highest, sum := int32(-1<<31), int64(0)
	var first time.Time
	for _, o := range objects {
		pod, ok := o.(*corev1.Pod)
		if !ok || !slices.Contains(want.victims[node], pod.Name) {
			continue
		}
		priority := corev1helpers.PodPriority(pod)
		sum += int64(priority) + 1<<31
		switch started := pod.Status.StartTime.Time; {
		case priority > highest:
			highest, first = priority, started
		case priority == highest && started.Before(first):
			first = started
		}
	}
	return fmt.Sprint(want.violated[node], highest, sum, len(want.victims[node]), first)
}

// TestAgreesWithUpstream compares decisions about generated pods in generated clusters.
func TestAgreesWithUpstream(t *testing.T) {
	ctx := silent(t)
	rapid.Check(t, func(t *rapid.T) {
		objects := genCluster(t)
		pod := genPod(t, "new", true)
		sharePorts(objects)
		leaveOutMeant(objects, pod)
		t.Logf("%v", dump(append(slices.Clone(objects), pod)))
		u := newUpstream(ctx, t, append(slices.Clone(objects), pod))
		compare(t, u, objects, pod)
	})
}

// TestAgreesAcrossShards compares decisions about one shard's pods in a cluster that also runs pods of another shard. The nodes' reports of
// those pods and their disruption budgets suffice to choose upstream's victims. Scores are not compared, because reports lack the default
// usage of pods without requests.
func TestAgreesAcrossShards(t *testing.T) {
	ctx := silent(t)
	rapid.Check(t, func(t *rapid.T) {
		objects := genCluster(t)
		pod := genPod(t, "new", true)
		pod.Namespace, pod.Spec.Priority, pod.Status.NominatedNodeName = "two", new(int32(3)), ""
		sharePorts(objects)
		leaveOutMeant(objects, pod)
		// Nodes do not report pods that another leader has nominated.
		objects = slices.DeleteFunc(objects, func(o placement.Object) bool {
			waits, isPod := o.(*corev1.Pod)
			return isPod && waits.Namespace == "one" && waits.Spec.NodeName == ""
		})
		t.Logf("%v", dump(append(slices.Clone(objects), pod)))
		want := newUpstream(ctx, t, append(slices.Clone(objects), pod)).judge(t, pod)
		want.scores = nil
		compareIn(t, viewOfShard(objects, "two"), &want, objects, pod)
	})
}

// viewOfShard is the view of a leader whose shard has one namespace. It knows the pods of other namespaces only from their nodes' reports.
func viewOfShard(objects []placement.Object, namespace string) *placement.View {
	v, reports := placement.NewView(), map[string]placement.NodeUsage{}
	var budgets []*policyv1.PodDisruptionBudget
	for _, o := range objects {
		switch o := o.(type) {
		case *corev1.Pod:
			if o.Namespace == namespace {
				v.Upsert(o)
			} else if !placement.Finished(o) {
				report := reports[o.Spec.NodeName]
				report.Node, report.Pods = o.Spec.NodeName, append(report.Pods, o)
				report.Granted = report.Granted.Plus(placement.Requests(o))
				report.Ports = append(report.Ports, placement.NewPod(o).Ports...)
				reports[o.Spec.NodeName] = report
			}
		case *policyv1.PodDisruptionBudget:
			budgets = append(budgets, o)
		default:
			v.Upsert(o)
		}
	}
	for _, report := range reports {
		v.SetUsage(report)
	}
	v.LearnOthersBudgets(budgets, true)
	return v
}

// sharePorts removes a host port from a pod if another pod on the node already uses it. Such pods cannot exist, and upstream, which keeps a
// node's ports in a set, would consider the port free after removing either pod.
func sharePorts(objects []placement.Object) {
	taken := map[string][]placement.HostPort{}
	for _, o := range objects {
		pod, isPod := o.(*corev1.Pod)
		if !isPod || pod.Spec.NodeName == "" {
			continue
		}
		ports, others := placement.NewPod(pod).Ports, taken[pod.Spec.NodeName]
		if slices.ContainsFunc(ports, func(p placement.HostPort) bool { return slices.ContainsFunc(others, p.Conflicts) }) {
			for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
				for i := range containers {
					containers[i].Ports = nil
				}
			}
			continue
		}
		taken[pod.Spec.NodeName] = append(others, ports...)
	}
}

// leaveOutMeant removes the cases of deliberate differences from a cluster; see the package comment.
func leaveOutMeant(objects []placement.Object, pod *corev1.Pod) {
	hard := false
	for i := range pod.Spec.TopologySpreadConstraints {
		c := &pod.Spec.TopologySpreadConstraints[i]
		if c.WhenUnsatisfiable != corev1.DoNotSchedule {
			continue
		}
		hard = true
		if s := c.LabelSelector; s != nil && len(s.MatchLabels)+len(s.MatchExpressions) == 0 {
			s.MatchLabels = map[string]string{"app": "web"}
		}
	}
	for _, o := range objects {
		if old, isPod := o.(*corev1.Pod); isPod && hard && corev1helpers.PodPriority(old) < corev1helpers.PodPriority(pod) {
			old.DeletionTimestamp = nil
		}
	}
}
