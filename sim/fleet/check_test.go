package fleet

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/runtime/capacity"
	"shoal/runtime/engine"
	"shoal/sim/history"
)

// start runs a container of a pod on a machine, as its agent would.
func start(t *testing.T, m *Machine, uid, name string, identity bool, attempt int) {
	t.Helper()
	r := runtime{Engine: m.engine, process: process{m, func() bool { return true }}}
	ctx := t.Context()
	if err := r.Renewed(time.Now()); err != nil {
		t.Fatal(err)
	}
	if _, err := r.CreateSandbox(ctx, engine.SandboxSpec{PodUID: uid, Namespace: "ns", Name: name, Identity: identity}); err != nil {
		t.Fatal(err)
	}
	c, err := r.Create(ctx, engine.ContainerSpec{PodUID: uid, Namespace: "ns", PodName: name, Name: "c", Attempt: attempt, Image: Image})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Start(ctx, c.ID); err != nil {
		t.Fatal(err)
	}
}

// TestCheckersCanFail gives each checker of machines a violation that it must find.
func TestCheckersCanFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := Open(t.TempDir(), 1, peerLog)
		defer f.Close()
		r := &run{fleet: f, begun: time.Now(), reported: map[string]bool{}, faulty: map[string]bool{}, lostPower: map[string]bool{}}
		a, b := f.Add(""), f.Add("")
		start(t, a, "uid-1", "db-0", true, 0)
		start(t, b, "uid-2", "db-0", true, 0)
		start(t, b, "uid-3", "web-x", false, 1)
		ctx, stop := context.WithTimeout(t.Context(), 2*time.Second)
		defer stop()
		go r.watchRestarts(ctx)
		r.watchIdentities(ctx)
		for _, want := range []string{"identity", "restarts"} {
			found := false
			for _, v := range r.report.Violations {
				found = found || strings.HasPrefix(v.String(), want)
			}
			if !found {
				t.Errorf("%s blamed nothing: %v", want, r.report.Violations)
			}
		}
	})
}

// newRun returns a run without a fleet, for tests of single checkers.
func newRun() *run {
	return &run{begun: time.Now(), reported: map[string]bool{}, faulty: map[string]bool{}, lostPower: map[string]bool{}}
}

// wantViolation requires that a checker has found a violation or, if want is false, none.
func wantViolation(t *testing.T, r *run, checker string, want bool) {
	t.Helper()
	found := slices.ContainsFunc(r.report.Violations, func(v Violation) bool { return v.Checker == checker })
	if found != want {
		t.Errorf("%s: blamed is %t, wanted %t: %v", checker, found, want, r.report.Violations)
	}
}

func node(name, zone string, lost time.Time) corev1.Node {
	n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone}}}
	n.Status.Allocatable = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi"), corev1.ResourcePods: resource.MustParse("3")}
	if !lost.IsZero() {
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown,
			LastTransitionTime: metav1.NewTime(lost)}}
	}
	return n
}

func pod(uid, on, memory string) corev1.Pod {
	p := corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid), Name: uid}}
	p.Spec.NodeName = on
	p.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}}}}
	return p
}

func TestCapacityCanFail(t *testing.T) {
	r := newRun()
	nodes := []corev1.Node{node("a", "", time.Time{})}
	r.capacity(storeSample{nodes: nodes, pods: []corev1.Pod{pod("1", "a", "512Mi"), pod("2", "a", "512Mi"), pod("3", "", "512Mi")}})
	wantViolation(t, r, "capacity", false)
	r.capacity(storeSample{nodes: nodes, pods: []corev1.Pod{pod("1", "a", "512Mi"), pod("2", "a", "513Mi")}})
	wantViolation(t, r, "capacity", true)
}

// TestClaimsCanFail checks that a reservation for a pod that is bound elsewhere counts as a leak after reservationKept, and not before.
func TestClaimsCanFail(t *testing.T) {
	r, check, now := newRun(), reservationsCheck{}, time.Now()
	ledgers := map[string][]capacity.Reservation{"a": {{PodUID: "1"}, {PodUID: "2"}}}
	for _, test := range []struct {
		after  time.Duration
		blamed bool
	}{{0, false}, {reservationKept, false}, {reservationKept + time.Second, true}} {
		check.check(r, storeSample{at: now.Add(test.after), pods: []corev1.Pod{pod("1", "a", "1"), pod("2", "b", "1")}}, ledgers)
		wantViolation(t, r, "claims", test.blamed)
	}
}

// TestBrakeCanFail checks that an eviction is a violation only in a zone in which most nodes are lost.
func TestBrakeCanFail(t *testing.T) {
	now := time.Now()
	for _, test := range []struct {
		name   string
		lost   int
		zone   string // of the node whose pod is evicted
		blamed bool
	}{{"most of the zone", 3, "a", true}, {"too few", 2, "a", false}, {"another zone", 3, "b", false}} {
		r, check := newRun(), brakeCheck{}
		nodes := []corev1.Node{node("b1", "b", now)}
		for i := range 4 {
			lost := now
			if i >= test.lost {
				lost = time.Time{}
			}
			nodes = append(nodes, node(fmt.Sprint("a", i+1), "a", lost))
		}
		all := []corev1.Pod{pod("1", test.zone+"1", "1"), pod("2", "a2", "1")}
		check.check(r, storeSample{at: now, nodes: nodes, pods: all})
		check.check(r, storeSample{at: now.Add(3 * time.Second), nodes: nodes, pods: all})
		wantViolation(t, r, "brake", false)
		check.check(r, storeSample{at: now.Add(4 * time.Second), nodes: nodes, pods: all[1:]})
		wantViolation(t, r, "brake", test.blamed)
	}
}

// TestReplicasCanFail checks that states at one revision that differ in a single value are a violation.
func TestReplicasCanFail(t *testing.T) {
	view := func(value string) consensus.View {
		s := store.New(1, store.Limits{})
		s.Apply(store.Transaction{Stamp: 100 * store.Tick, Ops: []store.Op{{Key: "k", Value: []byte(value)}}})
		return s.View()
	}
	r, check := newRun(), replicasCheck{states: map[replicaAt]replicaState{}, done: map[string]store.Revision{}}
	check.compare(r, []replicaView{{"a", 1, view("x")}, {"b", 1, view("x")}}, time.Now())
	wantViolation(t, r, "replicas", false)
	// A lagging replica is compared with the state that the others had.
	check.compare(r, []replicaView{{"c", 1, view("y")}}, time.Now())
	wantViolation(t, r, "replicas", true)
	if r.compared.Load() != 2 {
		t.Errorf("%d were compared", r.compared.Load())
	}
}

// TestClocksCanFail checks that a revision may be at most clockAhead ahead of true time.
func TestClocksCanFail(t *testing.T) {
	s := store.New(1, store.Limits{})
	s.Apply(store.Transaction{Stamp: 100 * store.Tick, Ops: []store.Op{{Key: "k"}}})
	at := s.View().Revision().Time()
	for ahead, blamed := range map[time.Duration]bool{-time.Hour: false, clockAhead: false, clockAhead + time.Second: true} {
		r := newRun()
		r.clocks([]replicaView{{"a", 1, s.View()}}, at.Add(-ahead))
		wantViolation(t, r, "clock", blamed)
	}
}

func TestSkewsCanFail(t *testing.T) {
	for ahead, blamed := range map[time.Duration]bool{
		-store.MaxBehind - time.Second: true, -store.MaxBehind: false, store.MaxAhead: false, store.MaxAhead + time.Second: true,
	} {
		r := newRun()
		r.checkSkew("a", ahead)
		wantViolation(t, r, "verdicts", blamed)
	}
}

// TestVIPsCanFail checks that a rule may be stale for staleVIP, and for longer while a shard has no quorum.
func TestVIPsCanFail(t *testing.T) {
	rule, now := []staleRule{{"a", "10.96.0.1:80", "10.32.0.2:8080"}}, time.Now()
	for _, test := range []struct {
		name         string
		stale        []staleRule // at the second check
		quorate, bad bool
	}{{"it stays", rule, true, true}, {"it went and came", nil, true, false}, {"a shard had no leader", rule, false, false}} {
		r, check := newRun(), vipCheck{}
		check.check(r, rule, true, now)
		check.check(r, test.stale, test.quorate, now.Add(staleVIP))
		wantViolation(t, r, "vip", false)
		check.check(r, rule, true, now.Add(staleVIP+time.Second))
		wantViolation(t, r, "vip", test.bad)
	}
}

func TestVotersCanFail(t *testing.T) {
	group := func(peers ...string) map[uint64]consensus.ShardStatus {
		var s consensus.ShardStatus
		for _, peer := range peers {
			s.Members = append(s.Members, consensus.Member{Peer: peer, Voter: true})
		}
		return map[uint64]consensus.ShardStatus{1: s}
	}
	now := time.Now()
	alive := map[string]bool{"a": true, "b": true, "c": false, "d": true}
	r, check := newRun(), votersCheck{}
	check.check(r, group("a", "b", "c"), alive, now)
	check.check(r, group("a", "b", "d"), alive, now.Add(replacedWithin+time.Second))
	check.check(r, group("a", "b", "c"), alive, now.Add(replacedWithin+2*time.Second))
	wantViolation(t, r, "voters", false)
	check.check(r, group("a", "b", "c"), alive, now.Add(3*replacedWithin))
	wantViolation(t, r, "voters", true)
	r = newRun()
	check.check(r, group("a", "b"), alive, now)
	wantViolation(t, r, "voters", true)
}

func TestZombiesAreFound(t *testing.T) {
	group := consensus.ShardStatus{Members: []consensus.Member{{Peer: "a", ReplicaID: 1}, {Peer: "b", ReplicaID: 2}}}
	for id, want := range map[uint64]bool{1: false, 3: true} {
		if err := zombie("a", consensus.ShardStatus{Local: true, ReplicaID: id}, group); (err != nil) != want {
			t.Errorf("replica %d: %v", id, err)
		}
	}
}

// TestLittleWorkIsInvalid checks that a run with too few operations is invalid, and that its violations are still reported.
func TestLittleWorkIsInvalid(t *testing.T) {
	write := history.Object{Key: "configmaps/a/thing-1", UID: "u", Value: "v", Revision: 10}
	report := Report{History: &history.History{Operations: []history.Operation{
		{ID: 1, Client: 1, Kind: history.Create, Key: write.Key, Value: "v", Invoke: 1, Return: 2, Outcome: history.OK, Object: &write},
		{ID: 2, Client: 1, Kind: history.List, Key: "configmaps/", Invoke: 3, Return: 4, Outcome: history.OK, ListRevision: 20, Final: true},
	}}}
	if err := report.Judge(Plan{}); err == nil {
		t.Error("two operations are enough")
	}
	if !slices.ContainsFunc(report.Violations, func(v Violation) bool { return v.Checker == "durable" }) {
		t.Errorf("an acknowledged write is not there: %v", report.Violations)
	}
}

// TestWatchdogStopsSingletons checks that singleton pods, and no others, stop when the lease is not renewed.
func TestWatchdogStopsSingletons(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := Open(t.TempDir(), 1, peerLog)
		defer f.Close()
		m := f.Add("")
		start(t, m, "uid-1", "db-0", true, 0)
		start(t, m, "uid-2", "web-x", false, 0)
		time.Sleep(10 * time.Second)
		if running := m.engine.RunningPods(); len(running) != 1 || running[0] != "uid-2" {
			t.Errorf("running: %v", running)
		}
	})
}
