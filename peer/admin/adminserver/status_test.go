package adminserver

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
	"shoal/peer/health/problems"
	"shoal/peer/wire/adminapi"
	"shoal/placement/repair"
)

func TestFailedNodeProblems(t *testing.T) {
	status := &adminapi.Status{
		Name:   "here",
		Peers:  []adminapi.PeerStatus{{Name: "here", State: "alive"}, {Name: "full", State: "alive"}, {Name: "down", State: "failed"}},
		Guests: []adminapi.PeerStatus{{Name: "guest", State: "alive"}},
	}
	for _, c := range []struct {
		node  string
		state nodehealth.State
		named bool
	}{
		{"full", nodehealth.Failed, true},
		{"full", nodehealth.Fenced, true},
		{"guest", nodehealth.Fenced, true},
		{"full", nodehealth.Degraded, false},
		{"full", nodehealth.Recovering, false},
		{"here", nodehealth.Fenced, false},
		{"down", nodehealth.Fenced, false},
	} {
		node := &corev1.Node{}
		node.Name = c.node
		nodehealth.Verdict{State: c.state, Cause: nodehealth.TunnelDown}.Apply(node, time.Time{})
		var want []string
		if c.named {
			want = []string{c.node + " is up, but has failed: " + nodehealth.TunnelDown.Symptom() + " (for the fix: peer why node/" + c.node + ")"}
		}
		if got := problems.Texts(failedNodeProblems(status, []*corev1.Node{node})); !slices.Equal(got, want) {
			t.Errorf("%s is %s: got %q, want %q", c.node, c.state, got, want)
		}
	}
}

func TestFencedGuestIsNotUnreachable(t *testing.T) {
	node := &corev1.Node{}
	node.Name = "guest"
	node.Labels = map[string]string{guest.Label: "true"}
	status := &adminapi.Status{Guests: []adminapi.PeerStatus{{Name: "guest", State: "failed"}}}
	lines := map[nodehealth.State]string{nodehealth.Fenced: "guest is up, but has failed", nodehealth.Recovering: "guest is unreachable"}
	for state, want := range lines {
		nodehealth.Verdict{State: state, Cause: nodehealth.TunnelDown}.Apply(node, time.Time{})
		nodes := []*corev1.Node{node}
		got := problems.Texts(slices.Concat(guestProblems(unfencedGuests(status.Guests, nodes)), failedNodeProblems(status, nodes)))
		if len(got) != 1 || !strings.HasPrefix(got[0], want) {
			t.Errorf("%s: got %q, want %q", state, got, want)
		}
	}
}

func TestDescribeShard(t *testing.T) {
	voter := func(peer string, id uint64) consensus.Member {
		return consensus.Member{Peer: peer, ReplicaID: id, Voter: true}
	}
	copyOn := func(peer string, id uint64) consensus.Member { return consensus.Member{Peer: peer, ReplicaID: id} }
	trio := []consensus.Member{voter("a", 1), voter("b", 2), voter("c", 3)}
	for _, test := range []struct {
		name    string
		status  consensus.ShardStatus
		alive   string
		missing string
		lost    bool
		moves   string
	}{
		{"all is well", consensus.ShardStatus{Leader: "a", Members: trio, Assigned: trio}, "a b c", "", false, ""},
		{"one is away", consensus.ShardStatus{Leader: "a", Members: trio, Assigned: trio}, "a b", "c", false, ""},
		{"two are away", consensus.ShardStatus{Members: trio, Assigned: trio}, "a", "b c", true, ""},
		{"two look away, and yet it is led", consensus.ShardStatus{Leader: "a", Members: trio}, "a", "b c", false, ""},
		{"a removal has cost the quorum", consensus.ShardStatus{Members: trio, Assigned: []consensus.Member{trio[0], trio[2]}},
			"a b", "c", true, "B gives up its replica"},
		{"no leader yet", consensus.ShardStatus{Members: trio, Assigned: trio}, "a b", "c", false, ""},
		{
			"a move begins", consensus.ShardStatus{Leader: "a", Members: trio, Assigned: []consensus.Member{trio[0], trio[1], voter("d", 4)}},
			"a b c d", "", false, "D gets a replica; C gives up its replica",
		},
		{
			"a move goes on", consensus.ShardStatus{
				Leader: "a", Members: append(slices.Clone(trio), copyOn("d", 4)), Assigned: []consensus.Member{trio[0], trio[1], voter("d", 4)},
			},
			"a b c d", "", false, "D catches up, then votes; C gives up its replica",
		},
	} {
		alive := map[string]bool{}
		for id := range strings.FieldsSeq(test.alive) {
			alive[id] = true
		}
		got := describeShard(test.status, alive, strings.ToUpper)
		if strings.Join(got.Missing, " ") != test.missing || got.Lost != test.lost || strings.Join(got.Moves, "; ") != test.moves {
			t.Errorf("%s: %+v", test.name, got)
		}
	}
	if got := describeShard(consensus.ShardStatus{Trouble: "one error\nanother"}, nil, strings.ToUpper); got.Trouble != "one error; another" {
		t.Errorf("a row of the table has %q", got.Trouble)
	}
}

// TestShardProblems: shards with the same problem share one line, and quarantined replicas of other peers are always named.
func TestShardProblems(t *testing.T) {
	lost := func(shard uint64, missing ...string) adminapi.ShardStatus {
		return adminapi.ShardStatus{Shard: shard, Lost: true, Voters: []string{"a", "b", "c"}, Missing: missing}
	}
	well := adminapi.ShardStatus{Shard: 9, Leader: "a"}
	for _, test := range []struct {
		name   string
		shards []adminapi.ShardStatus
		want   []string
	}{
		{"all is well", []adminapi.ShardStatus{well}, nil},
		{"quarantined here", []adminapi.ShardStatus{{Shard: 3, Leader: "a", Quarantine: "it broke"}, well},
			[]string{"shard 3: the replica here is quarantined: it broke"}},
		{
			"quarantined on others", []adminapi.ShardStatus{{Shard: 3, Leader: "a", Quarantined: map[string]string{"c": "it broke", "b": "so did this"}},
				well},
			[]string{"shard 3: the replica on B is quarantined: so did this", "shard 3: the replica on C is quarantined: it broke"},
		},
		{
			"a full disk", []adminapi.ShardStatus{{Shard: 1, Quarantined: map[string]string{"c": "no space"}, Leader: "a"},
				{Shard: 2, Quarantined: map[string]string{"c": "no space"}, Leader: "a"}, well},
			[]string{"shards 1, 2: the replica on C is quarantined: no space"},
		},
		{
			"quarantined on another, and so without a leader", []adminapi.ShardStatus{{Shard: 3, Quarantined: map[string]string{"c": "it broke"}}, well},
			[]string{"shard 3 has no known leader", "shard 3: the replica on C is quarantined: it broke"},
		},
		{"one without a quorum", []adminapi.ShardStatus{lost(3, "c", "b"), well},
			[]string{"shard 3 has no quorum: B, C are missing (start them; if they cannot come back: peer recover)"}},
		{"all without a quorum", []adminapi.ShardStatus{lost(0, "b", "c"), lost(1, "c", "b"), lost(2, "b", "c")},
			[]string{"all 3 shards have no quorum: B, C are missing"}},
		{"two kinds of loss", []adminapi.ShardStatus{lost(0, "b"), lost(1, "c"), lost(4, "b"), well},
			[]string{"shards 0, 4 have no quorum: B is missing", "shard 1 has no quorum: C is missing"}},
	} {
		got := problems.Texts(shardProblems(test.shards, "A", strings.ToUpper))
		if len(got) != len(test.want) {
			t.Errorf("%s: %q", test.name, got)
			continue
		}
		for i, want := range test.want {
			if !strings.HasPrefix(got[i], want) {
				t.Errorf("%s: %q, want %q", test.name, got[i], want)
			}
		}
	}
}

// TestPeerProblems: an unreachable peer gets a line, unless it has left, is restarting, or is already named in another line.
func TestPeerProblems(t *testing.T) {
	alive, dead := adminapi.PeerStatus{PeerID: "a", Name: "peer-1", State: "alive"}, adminapi.PeerStatus{PeerID: "c", Name: "peer-3", State: "failed"}
	full := adminapi.ShardStatus{Shard: 1, Leader: "a", Voters: []string{"a", "b", "c"}}
	short := adminapi.ShardStatus{Shard: 1, Leader: "a", Voters: []string{"a", "b", "c"}, Missing: []string{"c"}}
	spare := adminapi.ShardStatus{Shard: 1, Leader: "a", Voters: []string{"a", "b", "c", "d", "e"}, Missing: []string{"c"}}
	as := func(state string, restarting bool) adminapi.PeerStatus {
		return adminapi.PeerStatus{PeerID: "c", Name: "peer-3", State: state, Restarting: restarting}
	}
	for _, test := range []struct {
		name  string
		peers []adminapi.PeerStatus
		shard adminapi.ShardStatus
		want  string
	}{
		{"all alive", []adminapi.PeerStatus{alive}, full, ""},
		{"one dead, whose votes are elsewhere", []adminapi.PeerStatus{alive, dead}, full,
			"peer-3 is unreachable (start it; for a node that will not come back, keep its disk and run: peer delete node peer-3)"},
		{"one dead, of three votes", []adminapi.PeerStatus{alive, dead}, short,
			"peer-3 is unreachable, and with one more failure shard 1 would lose quorum (start it"},
		{"one dead, of five votes", []adminapi.PeerStatus{alive, dead}, spare, "peer-3 is unreachable (start it"},
		{"two dead", []adminapi.PeerStatus{alive, dead, {PeerID: "d", Name: "peer-4", State: "not seen"}}, full,
			"peer-3, peer-4 are unreachable (start them"},
		{"one is down on a live host", []adminapi.PeerStatus{alive, {PeerID: "c", Name: "peer-3", State: "failed", HostAlive: true}}, full,
			"peer-3 is unreachable (host alive, peer down: start the peer on peer-3;"},
		{"one restarts", []adminapi.PeerStatus{alive, as("failed", true)}, short, ""},
		{"one has left", []adminapi.PeerStatus{alive, as("left", false)}, full, ""},
		{"one was removed", []adminapi.PeerStatus{alive, as(adminapi.PeerRemoved, false)}, full, ""},
		{"a shard is lost with it", []adminapi.PeerStatus{alive, dead},
			adminapi.ShardStatus{Lost: true, Voters: []string{"a", "b", "c"}, Missing: []string{"b", "c"}}, ""},
	} {
		lines := peerProblems(&adminapi.Status{Peers: test.peers, Shards: []adminapi.ShardStatus{test.shard, full}})
		got := strings.Join(problems.Texts(lines), " | ")
		if test.want == "" && got != "" || !strings.HasPrefix(got, test.want) {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

// TestBrakesAreKnownByTheirPhrase: the line's text comes from package placement, and must still be recognized as this problem.
func TestBrakesAreKnownByTheirPhrase(t *testing.T) {
	if told := repair.BrakeReason(3, 4, "a", time.Minute); !strings.Contains(told, problems.Evictions.Phrase) {
		t.Errorf("%q has no %q", told, problems.Evictions.Phrase)
	}
}

func TestWhoLivesAndTellsNothingIsNamed(t *testing.T) {
	peers := []adminapi.PeerStatus{{Name: "a", State: "alive"}, {Name: "b", State: "alive"}, {Name: "c", State: "failed"}}
	if got := unheard(peers, map[string]bool{"a": false, "b": true, "c": true}); !slices.Equal(got, []string{"b"}) {
		t.Errorf("%q", got)
	}
}

func TestBriefAPIFailureIsNotReportedToOtherPeers(t *testing.T) {
	var d debounce
	failure := []problems.Line{problems.Starting.Line()}
	for second, step := range []struct {
		lines []problems.Line
		want  int
	}{{failure, 0}, {nil, 0}, {failure, 0}, {failure, 1}, {nil, 0}} {
		if got := d.filter(step.lines, time.Unix(0, 0).Add(time.Duration(second)*debounceFor)); len(got) != step.want {
			t.Errorf("step %d reports %q", second, got)
		}
	}
}
