package meta

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/internal/rules/guest"
	"shoal/internal/testkit/polling"
	"shoal/mesh/membership"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/liveness/lease"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
	"shoal/placement/repair"
)

func TestNewLeaderGrantsGraceUnlessGossipSaysFailed(t *testing.T) {
	now := time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	view := placement.NewView()
	for _, name := range []string{"heard", "silent", "failed", "early", "restarting"} {
		view.Upsert(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	table := heartbeat.NewTable(clock.New(nil))
	table.Renew("heard", now.Add(-100*time.Millisecond), 0, nil)
	table.Renew("early", now.Add(-10*time.Second), 0, nil) // in an earlier term of this peer
	for _, name := range []string{"a", "b", "c", "d"} {    // so that the three unreachable nodes are no mass failure
		view.Upsert(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
		table.Renew(name, now, 0, nil)
	}
	const leads = lease.HeardWithin + time.Millisecond // every live node would have renewed by now, so gossip is trusted
	l := &Leader{
		Leases: table, view: view, judge: lease.Judge{Since: now.Add(-leads), Repair: repair.Defaults()},
		Members: gossip{{Name: "heard", Status: membership.Alive}, {Name: "failed", Status: membership.Failed}, {Name: "restarting", Status: membership.Failed}},
	}
	look := func(timeout map[string]bool) map[string]time.Time {
		renewed := table.Times()
		l.judge.Look(view, renewed, timeout, l.failed(), now, now)
		return renewed
	}
	leases := look(map[string]bool{"restarting": true})
	age := func(name string) time.Duration { return now.Sub(leases[name]) }
	if age("heard") != 100*time.Millisecond {
		t.Errorf("a renewed lease is %s old", age("heard"))
	}
	for _, name := range []string{"silent", "early"} {
		if age(name) != leads-lease.TakeoverGrace {
			t.Errorf("%s counts as heard %s ago, want the grace since this leader took over", name, age(name))
		}
	}
	if age("restarting") != 0 {
		t.Errorf("a node that restarts counts as heard %s ago", age("restarting"))
	}
	if age("failed") <= l.judge.Repair.LeaseTimeout {
		t.Errorf("a node that gossip gave up on counts as heard %s ago", age("failed"))
	}
	l.AfterOutage = true
	if age := now.Sub(look(nil)["failed"]); age > l.judge.Repair.LeaseTimeout {
		t.Errorf("after an outage, a node that gossip gave up on counts as heard %s ago", age)
	}
	l.AfterOutage = false
	l.judge.Since = now.Add(-lease.HeardWithin)
	if early := now.Sub(look(nil)["failed"]); early > l.judge.Repair.LeaseTimeout {
		t.Errorf("while others are waited for, a node that gossip gave up on counts as heard %s ago", early)
	}
}

// TestJudgingWaitsForNoEndpoints: a write of the kubernetes Service's endpoints blocks while its shard has no quorum. An unreachable node must still
// be detected.
func TestJudgingWaitsForNoEndpoints(t *testing.T) {
	host := consensustest.NewHost(t, 1)
	stored := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "one", Annotations: map[string]string{records.APIAnnotation: "192.0.2.1:7443"}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
	value, err := runtime.Encode(scheme.Codecs.LegacyCodec(corev1.SchemeGroupVersion), stored)
	if err != nil {
		t.Fatal(err)
	}
	put := store.Transaction{Ops: []store.Op{{Key: feed.Nodes + "one", Value: value}}}
	if _, err := host.Propose(t.Context(), consensus.MetaShard, put); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	advertising, judged := make(chan struct{}, 1), make(chan string, 100)
	l := &Leader{
		Host: host, Records: records.New(host, time.Now), Leases: heartbeat.NewTable(clock.New(nil)), Repair: repair.Defaults(), Members: gossip(nil),
		Guests: new(records.Guests), API: halfAPI{advertising, judged}, Log: slog.New(slog.DiscardHandler), Authority: always{},
	}
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	timeout := time.After(polling.Timeout())
	select {
	case <-advertising:
	case <-timeout:
		t.Fatal("the endpoints were never written")
	}
	select {
	case got := <-judged:
		if got != "one Unknown" {
			t.Errorf("judged: %s", got)
		}
	case <-timeout:
		t.Error("a node that is silent was not judged while the endpoints were being written")
	}
}

// always is an authority that never expires.
type always struct{}

func (always) Within(time.Duration) bool { return true }

// gossip is a fixed membership.
type gossip []membership.Member

func (g gossip) Members() []membership.Member { return g }

func (g gossip) Subscribe(context.Context) <-chan membership.Event {
	changes := make(chan membership.Event)
	close(changes)
	return changes
}

// halfAPI commits every change, but never completes a write of the endpoints.
type halfAPI struct {
	advertising chan<- struct{}
	judged      chan<- string // each node with its readiness
}

func (a halfAPI) Commit(_ context.Context, changes []placement.Change) (store.Revision, error) {
	if node, ok := changes[0].Object.(*corev1.Node); ok && changes[0].Verb == placement.UpdateStatus {
		a.judged <- node.Name + " " + string(placement.NodeCondition(node, corev1.NodeReady).Status)
	}
	return 0, nil
}

func (a halfAPI) SetKubernetesEndpoints(ctx context.Context, _ []netip.AddrPort) error {
	select {
	case a.advertising <- struct{}{}:
	default:
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestOnlyTheAssignedMembersAreSettled(t *testing.T) {
	a := shardmap.Found(1, "p", "disk").Place([]shardmap.Want{{Peer: "p", Voter: true}, {Peer: "q"}}, shardmap.Members{})
	members := []consensus.Member{{Peer: "p", ReplicaID: 1, Voter: true}, {Peer: "q", ReplicaID: 2}}
	if !a.SettledIn(groupOf(members)) {
		t.Fatal("the assigned members are not settled")
	}
	for name, other := range map[string][]consensus.Member{
		"missing":      members[:1],
		"promoted":     {members[0], {Peer: "q", ReplicaID: 2, Voter: true}},
		"old replica":  {members[0], {Peer: "q", ReplicaID: 3}},
		"another peer": {members[0], {Peer: "r", ReplicaID: 2}},
	} {
		if a.SettledIn(groupOf(other)) {
			t.Errorf("%s counts as settled", name)
		}
	}
}

// TestFormerMemberDoesNotShortenTheGrace: a host that was wiped and has joined again under its name appears twice in gossip, for a day.
func TestFormerMemberDoesNotShortenTheGrace(t *testing.T) {
	former, living := membership.Member{Name: "rejoined", Status: membership.Failed}, membership.Member{Name: "rejoined", Status: membership.Alive}
	gone := membership.Member{Name: "gone", Status: membership.Failed}
	demoted, view := membership.Member{Name: "demoted", Status: membership.Failed}, placement.NewView()
	view.Upsert(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "demoted", Labels: map[string]string{guest.Label: "true"}}})
	for _, members := range []gossip{{former, gone, living, demoted}, {demoted, living, gone, former}} {
		if failed := (&Leader{Members: members, view: view}).failed(); failed["rejoined"] || failed["demoted"] || !failed["gone"] {
			t.Errorf("given up: %v", failed)
		}
	}
}
