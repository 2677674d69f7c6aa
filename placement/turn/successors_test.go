package turn

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/deadlines"
	"shoal/placement"
)

// replicaOnLostNode returns a leader that has just seen node "a" become unreachable, with a replica that has the default tolerations.
func replicaOnLostNode(t *testing.T, edit func(*corev1.Pod), others ...placement.Object) (*Leader, *corev1.Pod) {
	replica := pod("web-1", "1")
	replica.Labels = map[string]string{"app": "web"}
	if edit != nil {
		edit(replica)
	}
	set := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web", UID: "web"}, Spec: appsv1.ReplicaSetSpec{
		Replicas: new(int32(1)), Selector: &metav1.LabelSelector{MatchLabels: replica.Labels},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: replica.Labels}, Spec: *replica.Spec.DeepCopy()},
	}}
	replica.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
	replica.Spec.NodeName = "a"
	replica.Spec.Tolerations = []corev1.Toleration{{
		Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64(3)),
	}}
	lost := node("a", "4")
	lost.Labels[corev1.LabelTopologyZone] = "z"
	lost.Status.Conditions[0].Status = corev1.ConditionUnknown
	lost.Spec.Taints = []corev1.Taint{
		{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: &metav1.Time{Time: now}},
		{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule},
	}
	l := newLeader(append(others, lost, set, replica)...)
	if turn := begin(t, l, now); len(turn.asked) > 0 || evicts(turn.end()) {
		t.Fatal("the toleration does not apply")
	}
	return l, replica
}

func evicts(plans []Planned) bool {
	return slices.ContainsFunc(plans, func(p Planned) bool {
		return p.Ref == EvictionRef && slices.ContainsFunc(p.Plan.Changes, func(c placement.Change) bool { return c.Verb == placement.Delete })
	})
}

// due is when the default toleration of replicaOnLostNode's pod expires.
var due = now.Add(deadlines.Toleration)

func TestReplicaIsEvictedOnceItsSuccessorHasAReservation(t *testing.T) {
	inZone := node("b", "1")
	inZone.Labels[corev1.LabelTopologyZone] = "z"
	// Its successor fits only after it is gone.
	l, replica := replicaOnLostNode(t, func(p *corev1.Pod) {
		term := corev1.PodAffinityTerm{TopologyKey: corev1.LabelTopologyZone, LabelSelector: &metav1.LabelSelector{MatchLabels: p.Labels}}
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{term},
		}}
	}, inZone)
	turn := begin(t, l, due)
	standIns := turn.asked["b"]
	if len(standIns) != 1 || evicts(turn.end()) {
		t.Fatalf("asked for %v, want one stand-in before the eviction", standIns)
	}
	if !l.Dirty() || !evicts(begin(t, l, due).end()) {
		t.Fatal("the pod is not evicted at once")
	}
	l.Learn(replica, true)
	at := due.Add(MaxRest)
	work, _ := l.Begin(at).Ready(at)
	if len(work.Reserve) != 1 || len(work.Reserve[0].Pods) != 1 || !slices.Equal(work.Reserve[0].Release, standIns) {
		t.Errorf("requests %+v, want the successor in exchange for its stand-in", work.Reserve)
	}
}

func TestReplicaStaysWhileItsSuccessorFitsNowhere(t *testing.T) {
	l, _ := replicaOnLostNode(t, nil, node("b", "500m"))
	var told []string
	for at := due; at.Before(now.Add(deadlines.LongToleration)); at = at.Add(time.Second) {
		turn := begin(t, l, at)
		if evicts(turn.end()) {
			t.Fatalf("evicted after %s", at.Sub(now))
		}
		for _, event := range turn.events {
			told = append(told, event.Reason+": "+event.Message)
		}
	}
	if len(told) != 1 || !strings.HasPrefix(told[0], "EvictionPostponed") || !strings.Contains(told[0], "1 Insufficient cpu") {
		t.Errorf("events %q", told)
	}
	if !evicts(begin(t, l, now.Add(deadlines.LongToleration)).end()) {
		t.Error("the pod stays beyond the long toleration")
	}
}

func TestReplicaStaysWhileOtherShardsFillTheNodes(t *testing.T) {
	l, _ := replicaOnLostNode(t, nil, node("b", "1"))
	turn := begin(t, l, due)
	turn.answer(used("b", "1", 1), "web-1"+successorSuffix)
	turn.end()
	at := due.Add(RetryReservation)
	if turn = begin(t, l, at); len(turn.asked) > 0 || evicts(turn.end()) {
		t.Fatal("the pod is evicted, or the full node is asked again")
	}
	evicted := false
	for ; !evicted && at.Before(due.Add(3*time.Second)); at = at.Add(100 * time.Millisecond) {
		evicted = evicts(begin(t, l, at).end()) // the node now reports that it is empty
	}
	if !evicted {
		t.Error("the pod stays although the node has capacity again")
	}
}

func TestStandInAvoidsANodeThatRefusesOrIsSilent(t *testing.T) {
	for name, fail := range map[string]func(*played){
		"refuses": func(p *played) { p.answer(placement.NodeUsage{Node: "b"}, types.UID("web-1"+successorSuffix)) },
		"silent":  func(p *played) { p.silent("b") },
	} {
		l, _ := replicaOnLostNode(t, nil, node("b", "8"), node("c", "1"))
		evicted := false
		for at := due; !evicted && at.Before(due.Add(AvoidRefusing)); at = at.Add(RetryReservation) {
			turn := begin(t, l, at)
			if len(turn.asked["b"]) > 0 {
				fail(turn)
			}
			evicted = evicts(turn.end())
		}
		if held := l.standIns["web-1"]; !evicted || held.node != "c" {
			t.Errorf("%s: evicted %t, stand-in on %q", name, evicted, held.node)
		}
	}
}

func TestStandInIsReleasedWhenTheNodeReturns(t *testing.T) {
	l, _ := replicaOnLostNode(t, nil, node("b", "1"))
	begin(t, l, due).end()
	l.Learn(node("a", "4"), false)
	if evicts(begin(t, l, due).end()) {
		t.Fatal("evicted from a node that is back")
	}
	at := l.Next()
	work, _ := l.Begin(at).Ready(at)
	if at.After(due.Add(standInFor)) || len(work.Reserve) != 1 || len(work.Reserve[0].Release) != 1 || len(l.standIns) > 0 {
		t.Errorf("after %s: requests %+v", at.Sub(due), work.Reserve)
	}
}

func TestReplicaIsEvictedForASuccessorThatPreempts(t *testing.T) {
	victim := pod("batch", "1")
	victim.Spec.NodeName = "b"
	l, _ := replicaOnLostNode(t, func(p *corev1.Pod) { p.Spec.Priority = new(int32(100)) }, node("b", "1"), victim)
	begin(t, l, due).end()
	if !evicts(begin(t, l, due).end()) {
		t.Error("the pod stays")
	}
}

func TestEvictAfterAppliesToExistingPods(t *testing.T) {
	l, _ := replicaOnLostNode(t, nil, node("b", "1"))
	l.SetEvictAfter(time.Minute)
	if turn := begin(t, l, due); len(turn.asked) > 0 || evicts(turn.end()) || !l.Next().Equal(now.Add(time.Minute)) {
		t.Errorf("the next turn is after %s", l.Next().Sub(now))
	}
}
