package turn

import (
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
	"shoal/placement/internal/world"
)

// others has the other shards' pods by node. They use all of the node's CPU.
type others map[string][]*corev1.Pod

func (o others) usage(name string) placement.NodeUsage {
	usage := placement.NodeUsage{Node: name, Pods: o[name]}
	for _, pod := range o[name] {
		usage.Granted.Add(placement.Requests(pod))
	}
	return usage
}

func stranger(name, node string, priority int32) *corev1.Pod {
	p := pod(name, "1")
	p.Namespace, p.Labels, p.Spec.NodeName, p.Spec.Priority = "elsewhere", map[string]string{"app": name}, node, new(priority)
	p.Status.StartTime = new(metav1.NewTime(now.Add(-time.Hour)))
	return p
}

// play takes turns until one deletes pods, with nodes that refuse what does not fit. It returns the deleted pods and the
// nodes that reserved capacity.
func (o others) play(t *testing.T, l *Leader, budgets []*policyv1.PodDisruptionBudget, known bool) (victims []string, kept map[string]int) {
	t.Helper()
	kept = map[string]int{}
	for at := now; at.Before(now.Add(maxSurprises * 2 * AvoidRefusing)); at = at.Add(5 * time.Millisecond) {
		if next := l.Next(); next.IsZero() || next.After(at) {
			continue
		}
		seals := world.Seal(l.View())
		turn, asked := l.Begin(at), false
		for over := false; !over; {
			var work Work
			work, over = turn.Ready(at)
			seals.Check(t)
			for _, request := range work.Reserve {
				kept[request.Node.Name] += len(request.Keep)
				var refused []types.UID
				for _, asks := range request.Pods {
					refused = append(refused, asks.UID)
				}
				turn.Answered(o.usage(request.Node.Name), refused, at)
			}
			for _, tx := range work.Commit {
				for _, change := range tx.Changes() {
					if change.Verb == placement.Delete {
						victims = append(victims, change.Object.GetName())
					}
				}
				turn.Committed(tx, nil, at)
			}
			asked = asked || work.Budgets
		}
		if asked {
			l.LearnBudgets(budgets, known, at)
		}
		if len(victims) > 0 {
			return victims, kept
		}
	}
	t.Fatal("nobody is displaced")
	return nil, nil
}

// TestTheLeastImportantOfTheClusterGo: a leader that knows nothing of other shards' pods surveys the nodes before it preempts.
func TestTheLeastImportantOfTheClusterGo(t *testing.T) {
	guard := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "elsewhere", Name: "guard"}}
	guard.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "low"}}
	for name, test := range map[string]struct {
		budgets []*policyv1.PodDisruptionBudget
		known   bool
		victim  string
		node    string
	}{
		"the lowest priority":                {nil, true, "low", "c"},
		"a budget is spared":                 {[]*policyv1.PodDisruptionBudget{guard}, true, "medium-b", "b"},
		"the budgets cannot be read, either": {nil, false, "low", "c"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := others{
				"a": {stranger("medium-a", "a", 50)}, "b": {stranger("medium-b", "b", 50)}, "c": {stranger("low", "c", 1)}, "d": {stranger("medium-d", "d", 50)},
			}
			cluster["b"][0].Status.StartTime = new(metav1.NewTime(now.Add(-time.Minute))) // the youngest of its priority
			critical := pod("critical", "1")
			critical.Spec.Priority = new(int32(100))
			l := newLeader(node("a", "1"), node("b", "1"), node("c", "1"), node("d", "1"), critical)
			victims, kept := cluster.play(t, l, test.budgets, test.known)
			if !slices.Equal(victims, []string{test.victim}) {
				t.Errorf("%v go, want %s", victims, test.victim)
			}
			if got := slices.Collect(maps.Keys(kept)); kept[test.node] != 1 {
				t.Errorf("room is kept %v times on %v, want once on %s before anybody leaves it", kept, got, test.node)
			}
		})
	}
}

// TestOwnPodsOfHigherPriorityStay: the leader preempts other shards' pods rather than its own pods of higher priority.
func TestOwnPodsOfHigherPriorityStay(t *testing.T) {
	own, critical := pod("own", "1"), pod("critical", "1")
	own.Spec.NodeName, own.Spec.Priority = "a", new(int32(50))
	critical.Spec.Priority = new(int32(100))
	l := newLeader(node("a", "1"), node("b", "1"), own, critical)
	victims, _ := others{"b": {stranger("low", "b", 1)}}.play(t, l, nil, true)
	if !slices.Equal(victims, []string{"low"}) {
		t.Errorf("%v go, want the one of the other shard", victims)
	}
}

// TestRoomThatWasMadeIsWaitedFor: a node may refuse the preemptor because it sees the victims' deletion later than the leader. No further
// pods are preempted for that, unless the node keeps refusing.
func TestRoomThatWasMadeIsWaitedFor(t *testing.T) {
	low, high := pod("low", "1"), pod("high", "1")
	low.Spec.NodeName, low.Spec.Priority = "b", new(int32(0))
	high.Spec.Priority, high.Status.NominatedNodeName = new(int32(100)), "a"
	l := newLeader(node("a", "1"), node("b", "1"), low, high)
	victims, _ := others{}.play(t, l, nil, true)
	if refusals := l.surprises["a"]; refusals != maxSurprises || !slices.Equal(victims, []string{"low"}) {
		t.Errorf("%v go after %d refusals of the nominated node, want low after %d", victims, refusals, maxSurprises)
	}
}

// TestARefusalThatIsExplainedIsNoReasonToAvoid: the node has reported its pods, so a pod that preempts them may go there.
func TestARefusalThatIsExplainedIsNoReasonToAvoid(t *testing.T) {
	l := newLeader(node("a", "1"), pod("p", "1"))
	turn := begin(t, l, now)
	turn.answer(others{"a": {stranger("x", "a", 0)}}.usage("a"), "p")
	turn.end()
	if n, _ := l.view.Node("a"); n.Avoided() != "" {
		t.Errorf("avoided: %s", n.Avoided())
	}
	l = newLeader(node("a", "1"), pod("p", "1"))
	turn = begin(t, l, now)
	turn.answer(placement.NodeUsage{Node: "a"}, "p")
	turn.end()
	if n, _ := l.view.Node("a"); n.Avoided() == "" {
		t.Error("a node that refuses for unknown reasons is not avoided")
	}
}
