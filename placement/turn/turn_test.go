package turn

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
	"shoal/placement/repair"
	"shoal/placement/schedule"
)

var now = time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)

func node(name, cpu string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
		Status: corev1.NodeStatus{
			Allocatable: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourcePods: resource.MustParse("100")},
			Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	}
}

func pod(name, cpu string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name), ResourceVersion: "1"},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: "main", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}},
		}}},
	}
}

func newLeader(objects ...placement.Object) *Leader {
	l := New(Options{Repair: repair.Defaults(), NodeProvisioner: "nodes"})
	for _, o := range objects {
		l.Learn(o, false)
	}
	return l
}

// bindings returns the nodes that the plans bind pods to.
func bindings(work []Planned) map[string]string {
	bound := map[string]string{}
	for _, planned := range work {
		for _, change := range planned.Plan.Changes {
			if change.Verb == placement.Bind {
				bound[change.Object.GetName()] = change.Object.(*corev1.Pod).Spec.NodeName
			}
		}
	}
	return bound
}

func used(name, cpu string, pods int64) placement.NodeUsage {
	usage := placement.NodeUsage{Node: name}
	usage.Granted.Add(placement.ResourcesOf(corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}))
	usage.Granted.Pods = pods
	return usage
}

// TestANodeThatNeverAnswersKeepsNoPodsWaiting has a node whose peer is alive but does not answer reservations, for example
// because it runs another version.
func TestANodeThatNeverAnswersKeepsNoPodsWaiting(t *testing.T) {
	l := newLeader(node("a", "4"), node("b", "1"), pod("p", "500m"))
	at := now
	for n := range maxUnanswered {
		turn := begin(t, l, at)
		if len(turn.asked["a"]) != 1 {
			t.Fatalf("after %d silences: asked %v, want one reservation on the emptier node", n, turn.asked)
		}
		turn.silent("a")
		if bound := bindings(turn.end()); len(bound) > 0 {
			t.Fatalf("bound without an answer: %v", bound)
		}
		at = at.Add(RetryReservation)
	}
	turn := begin(t, l, at)
	if len(turn.asked["b"]) != 1 {
		t.Fatalf("asked %v, want one reservation on the node that answers", turn.asked)
	}
	if bound := bindings(turn.end()); bound["p"] != "b" {
		t.Fatalf("bound %v", bound)
	}
	l.Learn(pod("next", "2"), false) // fits only on the unresponsive node, which is asked again
	const why = "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) did not respond to a reservation."
	work := begin(t, l, at).end()
	if i := slices.IndexFunc(work, func(planned Planned) bool { return planned.Ref.Name == "next" }); i < 0 || !strings.HasPrefix(work[i].Plan.Changes[0].Events[0].Message, why) {
		t.Errorf("of the pod that only the silent node has room for is said: %+v, want %q", work, why)
	}
	at = at.Add(AvoidRefusing)
	if turn = begin(t, l, at); len(turn.asked["a"]) != 1 {
		t.Fatalf("asked %v after a while", turn.asked)
	}
	if bound := bindings(turn.end()); bound["next"] != "a" {
		t.Fatalf("bound %v", bound)
	}
	if n := l.unanswered["a"]; n != 0 {
		t.Errorf("%d silences after an answer", n)
	}
}

func TestARefusingNodeIsAvoidedForAWhile(t *testing.T) {
	l := newLeader(node("a", "4"), node("b", "1"), pod("p", "500m"))
	turn := begin(t, l, now)
	if len(turn.asked["a"]) != 1 {
		t.Fatalf("asked %v, want one reservation on the emptier node", turn.asked)
	}
	turn.answer(placement.NodeUsage{Node: "a"}, "p")
	if len(bindings(turn.end())) != 0 {
		t.Fatal("a pod was bound without room")
	}
	if next := l.Next(); next.After(now.Add(RetryReservation)) {
		t.Errorf("the refused pod is looked at again only at %s", next)
	}
	later := now.Add(RetryReservation)
	turn = begin(t, l, later)
	if len(turn.asked["b"]) != 1 || len(turn.asked["a"]) != 0 {
		t.Fatalf("asked %v, want the other node", turn.asked)
	}
	turn.silent("b")
	turn.end()
	if turn = begin(t, l, now.Add(AvoidRefusing+RetryReservation)); len(turn.asked["a"]) != 1 {
		t.Errorf("asked %v, want the node that had refused", turn.asked)
	}
}

func TestNodesAreAskedForRoomThatOthersHaveLeft(t *testing.T) {
	l := newLeader(node("a", "1"))
	l.Learn(pod("first", "100m"), false)
	turn := begin(t, l, now)
	turn.answer(used("a", "900m", 1))
	if bindings(turn.end())["first"] != "a" {
		t.Fatal("the first pod is not bound")
	}
	bound := pod("first", "100m")
	bound.Spec.NodeName = "a"
	l.Learn(bound, false)
	l.Learn(pod("second", "500m"), false)
	turn = begin(t, l, now)
	if len(turn.asked["a"]) != 0 {
		t.Fatal("a reservation of room that is not there")
	}
	turn.end()
	next := l.Next()
	if next.IsZero() || next.After(now.Add(refreshUsage)) {
		t.Fatalf("the next turn is at %s: nobody asks the node again", next)
	}
	turn = begin(t, l, now.Add(refreshUsage))
	if reservations, asked := turn.asked["a"]; !asked || len(reservations) != 0 {
		t.Fatalf("asked %v, want a question without a reservation", turn.asked)
	}
	turn.end()
	turn = begin(t, l, now.Add(refreshUsage))
	if len(turn.asked["a"]) != 1 {
		t.Error("the room that others have left is not used")
	}
	if bindings(turn.end())["second"] != "a" {
		t.Error("the waiting pod is not bound")
	}
}

func TestReportOfADeletedNodeIsDropped(t *testing.T) {
	l := newLeader(node("a", "1"))
	l.Learn(pod("first", "100m"), false)
	turn := begin(t, l, now)
	turn.answer(used("a", "900m", 1))
	turn.end()
	if len(l.reports) != 1 {
		t.Fatalf("got %d reports, want that of the node", len(l.reports))
	}
	l.Learn(node("a", "1"), true)
	if len(l.reports) != 0 {
		t.Errorf("the leader still has the reports %v", l.reports)
	}
}

func claimed(name string, claims ...string) *corev1.Pod {
	p := pod(name, "100m")
	for _, claim := range claims {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}})
	}
	return p
}

func claim(name, class string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID("claim-" + name), ResourceVersion: "1"},
		Spec:       corev1.PersistentVolumeClaimSpec{StorageClassName: &class, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}},
		Status:     corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending},
	}
}

func class(name, provisioner string) *storagev1.StorageClass {
	return &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: provisioner, VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
	}
}

func TestClaimsLearnTheirNodeWithTheBinding(t *testing.T) {
	l := newLeader(node("a", "4"), node("b", "4"), class("nodes", "nodes"), class("far", "elsewhere"),
		claim("mine", "nodes"), claim("far", "far"), claimed("one", "mine"), claimed("two", "mine"), claimed("three", "far"))
	work := begin(t, l, now).end()
	chosen := map[string]string{}
	for _, planned := range work {
		for _, change := range planned.Plan.Changes {
			if c, ok := change.Object.(*corev1.PersistentVolumeClaim); ok {
				if have := chosen[c.Name]; have != "" && have != c.Annotations[SelectedNode] {
					t.Errorf("claim %s is to be on %s and on %s", c.Name, have, c.Annotations[SelectedNode])
				}
				chosen[c.Name] = c.Annotations[SelectedNode]
			}
		}
	}
	bound := bindings(work)
	if chosen["mine"] == "" || chosen["far"] == "" {
		t.Fatalf("chosen nodes: %v", chosen)
	}
	for _, name := range []string{"one", "two"} {
		if bound[name] != "" && bound[name] != chosen["mine"] {
			t.Errorf("%s is bound to %s, its volume is made on %s", name, bound[name], chosen["mine"])
		}
	}
	if bound["one"] == "" && bound["two"] == "" {
		t.Error("nobody whose volume the node makes is bound")
	}
	if bound["three"] != "" {
		t.Error("a pod is bound before somebody else has made its volume")
	}
}

// TestExistingVolumesAreGivenFirst: a pod whose claim matches an existing volume is bound only after the claim is bound to that volume.
func TestExistingVolumesAreGivenFirst(t *testing.T) {
	disk := func(name, on string) *corev1.PersistentVolume {
		return &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: name, ResourceVersion: "1"},
			Spec: corev1.PersistentVolumeSpec{
				StorageClassName: "disks", AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
				Capacity: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
				NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
					MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{on}}},
				}}}},
			},
			Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeAvailable},
		}
	}
	mine, theirs := claim("mine", "disks"), claim("theirs", "disks")
	l := newLeader(node("a", "4"), node("b", "4"), class("disks", "kubernetes.io/no-provisioner"), disk("on-b", "b"), mine, theirs,
		claimed("one", "mine"), claimed("two", "theirs"))
	work := begin(t, l, now).end()
	var given []*corev1.PersistentVolume
	for _, planned := range work {
		if pv, ok := planned.Plan.Changes[0].Object.(*corev1.PersistentVolume); ok {
			if len(planned.Plan.Changes) != 1 || planned.Plan.Changes[0].ResourceVersion != "1" || planned.Ref.Kind != placement.KindVolume {
				t.Errorf("a volume is given by %+v", planned)
			}
			given = append(given, pv)
		}
	}
	if len(given) != 1 || given[0].Spec.ClaimRef == nil || given[0].Spec.ClaimRef.UID == "" || len(bindings(work)) != 0 {
		t.Fatalf("given %v, bound %v; want the volume given once and nobody bound", given, bindings(work))
	}
	l.Learn(given[0], false)
	if work = begin(t, l, now.Add(time.Second)).end(); len(bindings(work)) != 0 {
		t.Errorf("bound %v before claim and volume are joined", bindings(work))
	}
	joined, winner := mine.DeepCopy(), "one"
	if given[0].Spec.ClaimRef.Name == "theirs" {
		joined, winner = theirs.DeepCopy(), "two"
	}
	joined.Spec.VolumeName, joined.Status.Phase = "on-b", corev1.ClaimBound
	joined.Annotations = map[string]string{"pv.kubernetes.io/bind-completed": "yes"}
	l.Learn(joined, false)
	if bound := bindings(begin(t, l, now.Add(2*time.Second)).end()); len(bound) != 1 || bound[winner] != "b" {
		t.Errorf("bound %v, want %s on b", bound, winner)
	}
}

// TestABacklogIsTakenInRounds: each pending pod is tried once per round, in priority order. That includes pods that arrive meanwhile, and
// unschedulable pods starve no others.
func TestABacklogIsTakenInRounds(t *testing.T) {
	large := node("a", "100000")
	large.Status.Allocatable[corev1.ResourcePods] = resource.MustParse("100000")
	l := newLeader(large)
	const hopeless, others = 2*MaxWaiting + 7, MaxWaiting + 9
	for i := range hopeless {
		p := pod(fmt.Sprint("hopeless-", i), "200000")
		p.Spec.Priority = new(int32(10))
		l.Learn(p, false)
	}
	for i := range others {
		l.Learn(pod(fmt.Sprint("other-", i), "1"), false)
	}
	at, seen := now, map[string]int{}
	for turns := 0; l.Dirty(); turns++ {
		if turns == 1 {
			late := pod("late", "1")
			late.Spec.Priority = new(int32(20))
			l.Learn(late, false)
		}
		if turns > 20 {
			t.Fatal("the rounds do not end")
		}
		turn := begin(t, l, at)
		if len(turn.decisions) > MaxWaiting {
			t.Fatalf("turn %d decides about %d pods", turns, len(turn.decisions))
		}
		for _, d := range turn.decisions {
			seen[d.Pod.Name]++
		}
		if turns == 1 && seen["late"] != 1 {
			t.Error("a pod of high priority that came during a round waits for its end")
		}
		for name, on := range bindings(turn.end()) {
			p := pod(name, "1")
			p.Spec.NodeName = on
			l.Learn(p, false)
		}
		at = at.Add(time.Millisecond)
	}
	for i := range others {
		if name := fmt.Sprint("other-", i); seen[name] != 1 {
			t.Errorf("%s was decided about %d times, want once", name, seen[name])
		}
	}
	for i := range hopeless { // the late pod caused one more attempt
		if name := fmt.Sprint("hopeless-", i); seen[name] < 1 || seen[name] > 2 {
			t.Errorf("%s was decided about %d times", name, seen[name])
		}
	}
}

func TestPreemption(t *testing.T) {
	low := pod("low", "900m")
	low.Spec.NodeName, low.Spec.Priority = "a", new(int32(0))
	high := pod("high", "900m")
	high.Spec.Priority, high.Generation = new(int32(100)), 3
	l := newLeader(node("a", "1"), low, high)
	decision := schedule.Decision{
		Pod: high, Unschedulable: &schedule.Unschedulable{Nodes: 1, Message: "0/1 nodes are available"},
		Preempt: &schedule.Preemption{Node: "a", Victims: []*corev1.Pod{low}},
	}
	work := l.explain(decision, now)
	var deleted, nominated bool
	for _, planned := range work {
		if planned.Ref != podRef(high) {
			t.Errorf("a plan for %v: if it fails nobody looks at the pod that needs the room", planned.Ref)
		}
		for _, change := range planned.Plan.Changes {
			o := change.Object.(*corev1.Pod)
			switch change.Verb {
			case placement.Delete:
				deleted = o.Name == "low" && change.UID == low.UID && change.GracePeriodSeconds == nil &&
					change.Disruption != nil && change.Disruption.Reason == "PreemptionByScheduler"
			case placement.UpdateStatus:
				nominated = o.Name == "high" && o.Status.NominatedNodeName == "a" && o.Status.Conditions[0].ObservedGeneration == 3
			}
		}
	}
	if !deleted || !nominated {
		t.Errorf("victim deleted: %v, pod nominated: %v", deleted, nominated)
	}
	// Once the nomination is stored and the victim is terminating, nothing more is written.
	going := low.DeepCopy()
	going.DeletionTimestamp = new(metav1.NewTime(now))
	waits := high.DeepCopy()
	waits.Status.NominatedNodeName = "a"
	decision.Pod, decision.Preempt.Victims = waits, []*corev1.Pod{going}
	if work := l.explain(decision, now); len(work) != 0 {
		t.Errorf("%d plans for what has been done", len(work))
	}
	// A useless nomination is withdrawn, although the reason is unchanged.
	decision.Preempt, decision.Withdraw = nil, true
	if work := l.explain(decision, now); len(work) != 1 || work[0].Plan.Changes[0].Object.(*corev1.Pod).Status.NominatedNodeName != "" {
		t.Errorf("the nomination stays: %v", work)
	}
}

// TestNoEndpointsAreMadeInANamespaceThatEnds: namespace deletion removes the endpoints before their Service, and they must not be re-created.
func TestNoEndpointsAreMadeInANamespaceThatEnds(t *testing.T) {
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web", UID: "web", ResourceVersion: "1"},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol}},
	}
	for _, deleted := range []*metav1.Time{nil, {Time: now}} {
		l := newLeader(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns", DeletionTimestamp: deleted}}, service)
		if work := begin(t, l, now).end(); (len(work) > 0) != (deleted == nil) {
			t.Errorf("in a namespace that was deleted at %v: %+v", deleted, work)
		}
	}
}

// TestAnEvictionThatNeverCameIsTakenBack: a leader that sees a pod marked for disruption schedules its own turn to check on the pod.
func TestAnEvictionThatNeverCameIsTakenBack(t *testing.T) {
	l := newLeader(node("a", "4"))
	begin(t, l, now).end()
	running := pod("p", "500m")
	running.Spec.NodeName, running.Status.Phase = "a", corev1.PodRunning
	running.Status.Conditions = []corev1.PodCondition{*placement.Disrupted("EvictionByEvictionAPI", "", now)}
	l.Learn(running, false)
	for at := now; ; at = l.Next() {
		if at.IsZero() || at.After(now.Add(3*time.Minute)) {
			t.Fatalf("the leader wants no turn in time: %v", at)
		}
		work := begin(t, l, at).end()
		if len(work) == 0 {
			continue
		}
		status := work[0].Plan.Changes[0].Object.(*corev1.Pod).Status
		if c := placement.PodCondition(&corev1.Pod{Status: status}, corev1.DisruptionTarget); c.Status != corev1.ConditionFalse || at.Sub(now) < 2*time.Minute {
			t.Errorf("after %v: %+v", at.Sub(now), c)
		}
		return
	}
}
