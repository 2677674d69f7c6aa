package shards

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var now = time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)

func peersOf(names ...string) []Peer {
	var peers []Peer
	for _, n := range names {
		peers = append(peers, Peer{ID: n, Weight: 1})
	}
	return peers
}

// members parses "A b" as a voter on peer a and a non-voter on peer b: upper case votes.
func members(text string) []Replica {
	var replicas []Replica
	for f := range strings.FieldsSeq(text) {
		replicas = append(replicas, Replica{Peer: strings.ToLower(f), Voter: f == strings.ToUpper(f)})
	}
	return replicas
}

func show(replicas []Replica) string {
	var parts []string
	for _, r := range replicas {
		name := r.Peer
		if r.Voter {
			name = strings.ToUpper(name)
		}
		parts = append(parts, name)
	}
	slices.SortFunc(parts, func(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) })
	return strings.Join(parts, " ")
}

// run applies steps until there are none and returns the memberships on the way.
func run(t interface{ Fatalf(string, ...any) }, peers []Peer, current []Assignment, o Options) (history []string) {
	for range 300 {
		steps := Plan(peers, current, o, now)
		if len(steps) == 0 {
			return history
		}
		for _, step := range steps {
			i := slices.IndexFunc(current, func(a Assignment) bool { return a.Shard == step.Shard })
			current[i].Replicas = step.Want
			history = append(history, show(step.Want))
		}
	}
	t.Fatalf("no end of steps: %v", history[len(history)-10:])
	return nil
}

func TestPaths(t *testing.T) {
	down := func(peers []Peer, id string, ago time.Duration) []Peer {
		for i := range peers {
			if peers[i].ID == id {
				peers[i].Down = now.Add(-ago)
			}
		}
		return peers
	}
	leaves := func(peers []Peer, id string) []Peer {
		for i := range peers {
			peers[i].Leaves = peers[i].Leaves || peers[i].ID == id
		}
		return peers
	}
	zones := func(peers []Peer, zones string) []Peer {
		for i := range peers {
			peers[i].Zone = zones[i : i+1]
		}
		return peers
	}
	reboots := func(peers []Peer, id string) []Peer {
		peers[slices.IndexFunc(peers, func(p Peer) bool { return p.ID == id })].Reboots = true
		return peers
	}
	tests := []struct {
		name   string
		peers  []Peer
		start  string
		voters int
		want   string // intermediate memberships, separated by "|"
	}{
		{"one peer is enough for one", peersOf("a"), "A", 3, ""},
		{"the second holds a copy", peersOf("a", "b"), "A", 3, "A b"},
		{"the third makes three voters", peersOf("a", "b", "c"), "A b", 3, "A b c|A B C"},
		{"from one to three at once", peersOf("a", "b", "c"), "A", 3, "A c|A b c|A B C"},
		{"five on request", peersOf("a", "b", "c", "d", "e"), "A B C", 5, "A B C e|A B C d e|A B C D E"},
		{"three again on request", peersOf("a", "b", "c", "d", "e"), "A B C D E", 3, "A B C E|A B C"},
		{"the dead go first", down(peersOf("a", "b", "c", "d", "e"), "b", time.Hour), "A B C D E", 3, "A C D E|A C E"},
		{"four peers, five wanted: three", peersOf("a", "b", "c", "d"), "A B C", 5, ""},
		{"briefly down keeps its replica", down(peersOf("a", "b", "c", "d"), "c", 59*time.Second), "A B C", 3, ""},
		{"dead for long is replaced", down(peersOf("a", "b", "c", "d"), "c", 61*time.Second), "A B C", 3, "A B D"},
		{"dead, and nobody to replace it", down(peersOf("a", "b", "c"), "c", time.Hour), "A B C", 3, ""},
		{"a lost majority is not touched", down(down(peersOf("a", "b", "c", "d"), "c", time.Hour), "b", time.Hour), "A B C", 3, ""},
		{"leaving hands over", leaves(peersOf("a", "b", "c", "d"), "a"), "A B C", 3, "B C D"},
		{"leaving three", leaves(peersOf("a", "b", "c"), "c"), "A B C", 3, "A B|B|a B"},
		{"leaving two", leaves(peersOf("a", "b"), "a"), "A b", 3, "B"},
		{"leaving waits for somebody who may be back", down(leaves(peersOf("a", "b", "c", "d"), "a"), "d", 59*time.Second), "A B C", 3, ""},
		{"leaving does not wait for the dead", down(leaves(peersOf("a", "b", "c", "d"), "a"), "d", 61*time.Second), "A B C", 3, "B C|C|b C"},
		{"leaving waits for a voter that is down", down(leaves(peersOf("a", "b", "c"), "b"), "c", time.Second), "A B C", 3, ""},
		{"leaving waits for a dead voter", down(leaves(peersOf("a", "b", "c"), "b"), "c", time.Hour), "A B C", 3, ""},
		{"leaving waits for a voter that reboots", reboots(leaves(peersOf("a", "b", "c"), "b"), "c"), "A B C", 3, ""},
		{"one of five leaves beside a dead one", down(leaves(peersOf("a", "b", "c", "d", "e"), "b"), "c", time.Hour), "A B C D E", 5, "A C D E"},
		{"a reboot suspends the replacement", reboots(down(peersOf("a", "b", "c", "d"), "c", time.Hour), "c"), "A B C", 3, ""},
		{"zones first", zones(peersOf("a", "b", "c", "d"), "xxyz"), "A B C", 3, "B C D"},
		{"who has left is replaced at once", peersOf("a", "b", "d"), "A B C", 3, "A B D"},
		{"who has left has no vote, though nobody takes it", peersOf("a", "b"), "A B C", 3, "A B|B|a B"},
		{"one of five has left", peersOf("a", "b", "c", "d"), "A B C D E", 5, "A B C D"},
		{"who has left goes before the dead", down(peersOf("a", "b", "c", "d"), "c", time.Hour), "A B C D E", 5, "A B C D"},
		{"a place is kept for who may be back", down(peersOf("a", "b", "d"), "d", 59*time.Second), "A B C", 3, ""},
		{"but not for the dead", down(peersOf("a", "b", "d"), "d", 61*time.Second), "A B C", 3, "A B|B|a B"},
		{"the last voter is always kept", peersOf("b"), "A b", 3, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := run(t, test.peers, []Assignment{{Shard: 1, Replicas: members(test.start)}}, Options{Voters: test.voters})
			if strings.Join(got, "|") != test.want {
				t.Errorf("got %q, want %q", strings.Join(got, "|"), test.want)
			}
		})
	}
}

// TestBrokenReplicas: a faulty replica on a live peer is moved after a delay, and does not count towards the quorum.
func TestBrokenReplicas(t *testing.T) {
	ago := func(d time.Duration, peers ...string) map[string]time.Time {
		broken := map[string]time.Time{}
		for _, peer := range peers {
			broken[peer] = now.Add(-d)
		}
		return broken
	}
	for name, c := range map[string]struct {
		peers  []Peer
		broken map[string]time.Time
		want   string
	}{
		"for less than the hysteresis": {peersOf("a", "b", "c", "d"), ago(59*time.Second, "b"), ""},
		"for longer":                   {peersOf("a", "b", "c", "d"), ago(61*time.Second, "b"), "A C D"},
		"and nobody to take it":        {peersOf("a", "b", "c"), ago(61*time.Second, "b"), ""},
		"a majority of them":           {peersOf("a", "b", "c", "d", "e"), ago(time.Hour, "a", "b"), ""},
		"beside one that is gone":      {peersOf("b", "c", "d", "e"), ago(time.Hour, "b"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			steps := Plan(c.peers, []Assignment{{Shard: 1, Replicas: members("A B C"), Broken: c.broken}}, Options{Voters: 3}, now)
			got := ""
			for _, step := range steps {
				got += show(step.Want)
				if !strings.Contains(step.Reason, "replica on peer b is quarantined") {
					t.Errorf("the reason is %q", step.Reason)
				}
			}
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestBusyShardsWait(t *testing.T) {
	current := []Assignment{{Shard: 1, Replicas: members("A"), Busy: true}}
	if steps := Plan(peersOf("a", "b", "c"), current, Options{Voters: 3}, now); len(steps) != 0 {
		t.Errorf("a busy shard got %+v", steps)
	}
}

func genPeers(t *rapid.T) []Peer {
	var peers []Peer
	for i := range rapid.IntRange(1, 9).Draw(t, "peers") {
		p := Peer{
			ID:     fmt.Sprintf("p%d", i),
			Zone:   rapid.SampledFrom([]string{"x", "y", "z"}).Draw(t, "zone"),
			Weight: rapid.SampledFrom([]float64{1, 1, 1, 2, 0.5}).Draw(t, "weight"),
		}
		switch rapid.IntRange(0, 9).Draw(t, "fate") {
		case 0:
			p.Down = now.Add(-time.Hour)
		case 1:
			p.Down = now.Add(-time.Second)
		case 2:
			p.Leaves = true
		}
		peers = append(peers, p)
	}
	return peers
}

func genShards(t *rapid.T, peers []Peer) []Assignment {
	var current []Assignment
	for i := range rapid.IntRange(1, 9).Draw(t, "shards") {
		a := Assignment{Shard: uint64(i)}
		order := rapid.Permutation(peers).Draw(t, "order")
		for _, p := range order[:rapid.IntRange(1, min(5, len(order))).Draw(t, "replicas")] {
			a.Replicas = append(a.Replicas, Replica{Peer: p.ID, Voter: len(a.Replicas) == 0 || rapid.Bool().Draw(t, "votes")})
		}
		for _, former := range []string{"gone1", "gone2"} {
			if rapid.IntRange(0, 4).Draw(t, "former") == 0 {
				a.Replicas = append(a.Replicas, Replica{Peer: former, Voter: rapid.Bool().Draw(t, "voted")})
			}
		}
		current = append(current, a)
	}
	return current
}

// TestStepsAreSafe: from any state, there is one step per shard. It changes one replica, can be committed by the live voters, and does not
// reduce the number of voters (unless a peer leaves or has left, or fewer are configured). The steps converge to a stable state.
func TestStepsAreSafe(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		peers := genPeers(t)
		current := genShards(t, peers)
		o := Options{Voters: rapid.SampledFrom([]int{3, 5}).Draw(t, "voters")}
		byID := map[string]Peer{}
		for _, p := range peers {
			byID[p.ID] = p
		}
		for round := 0; ; round++ {
			steps := Plan(peers, current, o, now)
			if len(steps) == 0 {
				break
			}
			if round > 200 {
				t.Fatalf("no end: %+v", steps)
			}
			seen := map[uint64]bool{}
			for _, step := range steps {
				if seen[step.Shard] {
					t.Fatalf("two steps for shard %d", step.Shard)
				}
				seen[step.Shard] = true
				i := slices.IndexFunc(current, func(a Assignment) bool { return a.Shard == step.Shard })
				checkStep(t, byID, current[i].Replicas, step, o)
				current[i].Replicas = step.Want
			}
		}
	})
}

func checkStep(t *rapid.T, byID map[string]Peer, before []Replica, step Step, o Options) {
	voters := func(rs []Replica) (n int) {
		for _, r := range rs {
			if r.Voter {
				n++
			}
		}
		return n
	}
	find := func(rs []Replica, id string) (Replica, bool) {
		i := slices.IndexFunc(rs, func(r Replica) bool { return r.Peer == id })
		if i < 0 {
			return Replica{}, false
		}
		return rs[i], true
	}
	var added, gone []string
	for _, r := range step.Want {
		old, was := find(before, r.Peer)
		if !was {
			added = append(added, r.Peer)
			if p := byID[r.Peer]; !p.Down.IsZero() || p.Leaves {
				t.Fatalf("%s: new replica on unfit peer %s", show(step.Want), r.Peer)
			}
		} else if old.Voter && !r.Voter {
			t.Fatalf("%s → %s demotes %s in place", show(before), show(step.Want), r.Peer)
		}
	}
	for _, r := range before {
		if _, stays := find(step.Want, r.Peer); !stays {
			gone = append(gone, r.Peer)
		}
	}
	if len(added) > 1 || len(gone) > 1 || step.Reason == "" {
		t.Fatalf("%s → %s (%s) changes too much", show(before), show(step.Want), step.Reason)
	}
	down := slices.DeleteFunc(slices.Clone(step.Want), func(r Replica) bool {
		peer, member := byID[r.Peer]
		return member && peer.Down.IsZero()
	})
	if v := voters(step.Want); v < voters(before) && 2*voters(down) >= v {
		t.Fatalf("%s → %s (%s): no quorum, because %s are down", show(before), show(step.Want), step.Reason, show(down))
	}
	leaving := false
	if len(gone) == 1 {
		peer, member := byID[gone[0]]
		leaving = peer.Leaves || !member
	}
	if v := voters(step.Want); v == 0 || v < voters(before) && !leaving && voters(before) != 2 && v < o.Voters {
		t.Fatalf("%s → %s (%s): fewer voters", show(before), show(step.Want), step.Reason)
	}
}

// TestGrowthIsFair: in a cluster of equal peers, replicas end up within one of each other, in
// different zones, and adding one peer moves no more than its share.
func TestGrowthIsFair(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(3, 12).Draw(t, "peers")
		var peers []Peer
		for i := range n {
			peers = append(peers, Peer{ID: fmt.Sprintf("p%d", i), Weight: 1, Zone: string(rune('x' + i%3))})
		}
		var current []Assignment
		for i := range 9 {
			current = append(current, Assignment{Shard: uint64(i), Replicas: []Replica{{Peer: "p0", Voter: true}}})
		}
		run(t, peers, current, Options{Voters: 3})
		before := fairness(t, peers, current)
		peers = append(peers, Peer{ID: "new", Weight: 1, Zone: string(rune('x' + n%3))})
		moves := len(run(t, peers, current, Options{Voters: 3}))
		after := fairness(t, peers, current)
		if moves > after["new"]+2 {
			t.Fatalf("%d moves to give the new peer %d replicas: %v then %v", moves, after["new"], before, after)
		}
	})
}

// TestOneToNineAndBack: peers in three zones join one by one and leave again in any order, with one step applied at a time. At every size
// the cluster settles with as many voters and zones as possible, and with replicas and leaders spread evenly. Each step is safe, and no
// shard loses voters as long as three peers are left.
func TestOneToNineAndBack(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		o := Options{Voters: rapid.SampledFrom([]int{3, 5}).Draw(t, "voters")}
		var peers []Peer
		var current []Assignment
		for i := range 9 {
			current = append(current, Assignment{Shard: uint64(i), Replicas: []Replica{{Peer: "p0", Voter: true}}, Leader: "p0"})
		}
		for i := range 9 {
			peers = append(peers, Peer{ID: fmt.Sprintf("p%d", i), Weight: 1, Zone: string(rune('x' + i%3))})
			settle(t, peers, current, o)
		}
		for len(peers) > 1 {
			i := rapid.IntRange(0, len(peers)-1).Draw(t, "leaves")
			peers[i].Leaves = true
			walk(t, peers, current, o)
			for _, a := range current {
				if slices.ContainsFunc(a.Replicas, func(r Replica) bool { return r.Peer == peers[i].ID }) {
					t.Fatalf("%s still holds shard %d: %s", peers[i].ID, a.Shard, show(a.Replicas))
				}
			}
			peers = slices.Delete(peers, i, i+1)
			settle(t, peers, current, o)
		}
	})
}

// walk applies steps one at a time in any order, and transfers leaderships as planned.
func walk(t *rapid.T, peers []Peer, current []Assignment, o Options) {
	byID := map[string]Peer{}
	staying := 0
	for _, p := range peers {
		byID[p.ID] = p
		if !p.Leaves {
			staying++
		}
	}
	for round := 0; ; round++ {
		steps := Plan(peers, current, o, now)
		if len(steps) == 0 {
			break
		}
		if round > 500 {
			t.Fatalf("no end: %+v", steps)
		}
		step := steps[rapid.IntRange(0, len(steps)-1).Draw(t, "step")]
		a := &current[slices.IndexFunc(current, func(a Assignment) bool { return a.Shard == step.Shard })]
		checkStep(t, byID, a.Replicas, step, o)
		if before, after := votersOf(a.Replicas), votersOf(step.Want); staying >= o.Voters && after < before {
			t.Fatalf("%s → %s with %d peers left (%s)", show(a.Replicas), show(step.Want), staying, step.Reason)
		}
		a.Replicas = step.Want
		if !slices.Contains(a.Replicas, Replica{Peer: a.Leader, Voter: true}) {
			a.Leader = a.Replicas[slices.IndexFunc(a.Replicas, func(r Replica) bool { return r.Voter })].Peer
		}
	}
	for round := 0; ; round++ {
		transfers := PlanLeaders(peers, current, now)
		if len(transfers) == 0 {
			return
		}
		if round > 50 {
			t.Fatalf("leaders find no end: %+v", transfers)
		}
		for _, tr := range transfers {
			current[slices.IndexFunc(current, func(a Assignment) bool { return a.Shard == tr.Shard })].Leader = tr.To
		}
	}
}

func settle(t *rapid.T, peers []Peer, current []Assignment, o Options) {
	walk(t, peers, current, o)
	voters, copies := sizes(len(peers), o.Voters)
	zones := map[string]int{}
	zoneOf, load, led := map[string]string{}, map[string]int{}, map[string]int{}
	for _, p := range peers {
		zones[p.Zone]++
		zoneOf[p.ID], load[p.ID], led[p.ID] = p.Zone, 0, 0
	}
	for _, a := range current {
		in := map[string]bool{}
		for _, r := range a.Replicas {
			load[r.Peer]++
			in[zoneOf[r.Peer]] = true
		}
		led[a.Leader]++
		// Existing voters stay even if a new cluster of that size would have fewer: 4 on 4 peers after one of 5 left.
		if v := votersOf(a.Replicas); v < voters || len(a.Replicas) < copies || len(in) < min(copies, len(zones)) {
			t.Fatalf("%d peers: shard %d is %s", len(peers), a.Shard, show(a.Replicas))
		}
	}
	for _, p := range peers {
		for _, q := range peers {
			if p.Zone == q.Zone && load[p.ID] > load[q.ID]+1 {
				t.Fatalf("%d peers of zone %s: %v", len(peers), p.Zone, load)
			}
			if len(peers) >= 3 && led[p.ID] > led[q.ID]+1 {
				t.Fatalf("%d peers lead %v", len(peers), led)
			}
		}
	}
}

func votersOf(replicas []Replica) (n int) {
	for _, r := range replicas {
		if r.Voter {
			n++
		}
	}
	return n
}

func fairness(t *rapid.T, peers []Peer, current []Assignment) map[string]int {
	load := map[string]int{}
	zone := map[string]string{}
	inZone := map[string]int{}
	for _, p := range peers {
		load[p.ID], zone[p.ID] = 0, p.Zone
		inZone[p.Zone]++
	}
	for _, a := range current {
		zones := map[string]bool{}
		for _, r := range a.Replicas {
			load[r.Peer]++
			zones[zone[r.Peer]] = true
		}
		if len(a.Replicas) != 3 || len(zones) != 3 {
			t.Fatalf("shard %d is on %s", a.Shard, show(a.Replicas))
		}
	}
	// Each zone carries one replica of every shard, spread over its peers.
	for _, p := range peers {
		share := float64(len(current)) / float64(inZone[p.Zone])
		if float64(load[p.ID]) > share+1 || float64(load[p.ID]) < share-1 {
			t.Fatalf("%s carries %d, its share is %.1f: %v", p.ID, load[p.ID], share, load)
		}
	}
	return load
}

func TestLeaders(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		peers := genPeers(t)
		current := genShards(t, peers)
		led := map[string]int{}
		for i := range current {
			var voters []string
			for _, r := range current[i].Replicas {
				if r.Voter {
					voters = append(voters, r.Peer)
				}
			}
			current[i].Leader = rapid.SampledFrom(voters).Draw(t, "leader")
			led[current[i].Leader]++
		}
		for round := 0; ; round++ {
			transfers := PlanLeaders(peers, current, now)
			if len(transfers) == 0 {
				return
			}
			if round > 50 {
				t.Fatalf("no end: %+v", transfers)
			}
			for _, tr := range transfers {
				a := &current[slices.IndexFunc(current, func(a Assignment) bool { return a.Shard == tr.Shard })]
				p := peers[slices.IndexFunc(peers, func(p Peer) bool { return p.ID == tr.To })]
				if a.Leader != tr.From || !slices.Contains(a.Replicas, Replica{Peer: tr.To, Voter: true}) || !p.Down.IsZero() || p.Leaves {
					t.Fatalf("bad transfer %+v of %+v", tr, a)
				}
				a.Leader = tr.To
			}
		}
	})
}

// evenOut lets the peers plan in turn, repeatedly, and each applies only its own leadership transfers. A shard is given as the indexes of
// its voters among the peers, the leader first. It returns the transfers that a global plan would still make.
func evenOut(peers []Peer, voters [][]int, order []int) []Transfer {
	current, led := make([]Assignment, len(voters)), map[string]int{}
	for shard, places := range voters {
		current[shard] = Assignment{Shard: uint64(shard), Leader: peers[places[0]].ID}
		for _, i := range places {
			current[shard].Replicas = append(current[shard].Replicas, Replica{Peer: peers[i].ID, Voter: true})
		}
		led[current[shard].Leader]++
	}
	for _, i := range slices.Repeat(order, 3*len(voters)) {
		if !HasToGive(led[peers[i].ID], peers[i].Leaves) {
			continue
		}
		for _, tr := range PlanLeaders(peers, current, now) {
			if tr.From == peers[i].ID {
				current[tr.Shard].Leader = tr.To
				led[tr.From]--
				led[tr.To]++
			}
		}
	}
	return PlanLeaders(peers, current, now)
}

func numberedPeers(n int) (peers []Peer, places []int) {
	for i := range n {
		peers, places = append(peers, Peer{ID: fmt.Sprint("p", i), Weight: 1}), append(places, i)
	}
	return peers, places
}

// TestLeadersEvenOutWithoutThoseWhoLeadOne: leaders are balanced without any planning by peers that lead one shard, in
// whatever order the others plan.
func TestLeadersEvenOutWithoutThoseWhoLeadOne(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		peers, places := numberedPeers(rapid.IntRange(3, 14).Draw(t, "peers"))
		for i := range peers {
			peers[i].Leaves = rapid.IntRange(0, 9).Draw(t, "leaves") == 9
		}
		voters := make([][]int, rapid.IntRange(1, 14).Draw(t, "shards"))
		for shard := range voters {
			voters[shard] = rapid.Permutation(places).Draw(t, "voters")[:3]
		}
		if left := evenOut(peers, voters, rapid.Permutation(places).Draw(t, "order")); len(left) > 0 {
			t.Fatalf("left to do: %+v", left)
		}
	})
}

// TestLeadershipsDoNotGoRound has a layout in which transfers would cycle if the peers that lead two shards chose their paths in name order.
func TestLeadershipsDoNotGoRound(t *testing.T) {
	peers, _ := numberedPeers(18)
	voters := [][]int{
		{14, 15, 10}, {13, 0, 5}, {13, 2, 10}, {11, 0, 14}, {2, 15, 14}, {0, 3, 11}, {9, 15, 13}, {0, 13, 17}, {10, 13, 2},
		{9, 6, 8}, {7, 8, 1}, {13, 7, 14}, {15, 12, 11}, {12, 6, 16}, {5, 12, 2}, {3, 9, 7}, {17, 7, 2}, {5, 13, 11},
	}
	if left := evenOut(peers, voters, []int{10, 12, 11, 15, 3, 6, 17, 9, 2, 1, 4, 8, 5, 16, 7, 14, 13, 0}); len(left) > 0 {
		t.Errorf("left to do: %+v", left)
	}
}

// TestWhatIsSettledStaysSo: in a settled cluster, the passage of time alone changes no plan.
func TestWhatIsSettledStaysSo(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		peers, o := genPeers(t), Options{Voters: 3}
		current := genShards(t, peers)
		early, late := Plan(peers, current, o, now), Plan(peers, current, o, now.Add(time.Hour))
		if Settled(peers, current, o) && !reflect.DeepEqual(early, late) {
			t.Fatalf("%+v, and an hour later %+v", early, late)
		}
	})
	for what, a := range map[string]Assignment{"busy": {Busy: true}, "broken": {Broken: map[string]time.Time{"a": now}}} {
		if Settled(nil, []Assignment{a}, Options{}) {
			t.Errorf("settled with a shard that is %s", what)
		}
	}
	if Settled(nil, nil, Options{Growing: true}) {
		t.Error("settled while peers come")
	}
}

// TestLeadersStayAfterALoss: leaders are not balanced while the lost peer's pods are replaced, but a peer that must lead nothing still hands over.
func TestLeadersStayAfterALoss(t *testing.T) {
	plan := func(lost time.Duration, leaves bool) int {
		peers := []Peer{{ID: "a", Weight: 1, Leaves: leaves}, {ID: "b", Weight: 1}, {ID: "c", Weight: 1, Down: now.Add(-lost)}}
		var current []Assignment
		for shard := range uint64(4) {
			current = append(current, Assignment{Shard: shard, Leader: "a", Replicas: []Replica{
				{Peer: "a", Voter: true}, {Peer: "b", Voter: true}, {Peer: "c", Voter: true},
			}})
		}
		return len(PlanLeaders(peers, current, now))
	}
	if n := plan(calmAfterLoss-time.Second, false); n != 0 {
		t.Errorf("%d leaders move right after a peer was lost", n)
	}
	if n := plan(calmAfterLoss, false); n != 2 {
		t.Errorf("%d leaders move once that is over", n)
	}
	if n := plan(time.Second, true); n != 4 {
		t.Errorf("%d leaders move off a peer that should lead nothing", n)
	}
}

// TestTheMetaShardStays: balancing does not move the meta shard's leader, even while no other shard has a second voter.
func TestTheMetaShardStays(t *testing.T) {
	peers := []Peer{{ID: "a", Weight: 1}, {ID: "b", Weight: 1}, {ID: "c", Weight: 1}}
	everywhere := []Replica{{Peer: "a", Voter: true}, {Peer: "b", Voter: true}, {Peer: "c", Voter: true}}
	current := []Assignment{{Shard: 0, Leader: "a", Replicas: everywhere}}
	for shard := range uint64(8) {
		current = append(current, Assignment{Shard: shard + 1, Leader: "a", Replicas: everywhere[:1]})
	}
	if transfers := PlanLeaders(peers, current, now); len(transfers) != 0 {
		t.Errorf("while the others grow: %+v", transfers)
	}
	for i := range current {
		current[i].Replicas = everywhere
	}
	transfers := PlanLeaders(peers, current, now)
	if len(transfers) != 6 || slices.ContainsFunc(transfers, func(t Transfer) bool { return t.Shard == 0 }) {
		t.Errorf("of nine shards: %+v", transfers)
	}
	peers[0].Leaves = true
	if transfers := PlanLeaders(peers, current, now); len(transfers) != 9 {
		t.Errorf("off a peer that leaves: %+v", transfers)
	}
}

// TestLeadersAreEvenedOutAtTheSecondLook: balancing waits for a second pass, unless a peer must lead nothing.
func TestLeadersAreEvenedOutAtTheSecondLook(t *testing.T) {
	voters := []Replica{{Peer: "a", Voter: true}, {Peer: "b", Voter: true}}
	current := []Assignment{{Shard: 1, Leader: "a", Replicas: voters}, {Shard: 2, Leader: "a", Replicas: voters}}
	var leaders Leaders
	for look, want := range []int{0, 1, 1} {
		if due := leaders.Due([]Peer{{ID: "a", Weight: 1}, {ID: "b", Weight: 1}}, current, now); len(due) != want {
			t.Errorf("look %d: %+v", look+1, due)
		}
	}
	if due := (&Leaders{}).Due([]Peer{{ID: "a", Weight: 1, Leaves: true}, {ID: "b", Weight: 1}}, current, now); len(due) != 2 {
		t.Errorf("off a peer that leaves: %+v", due)
	}
}

// TestEveningOutTakesWhatIsMissedLeast: a new peer gets its share without moving a leader or a replica of the meta shard, and only after
// the cluster has stopped growing.
func TestEveningOutTakesWhatIsMissedLeast(t *testing.T) {
	var current []Assignment
	for shard := range uint64(9) {
		current = append(current, Assignment{Shard: shard, Replicas: members("A B C"), Leader: string(rune('a' + shard%3))})
	}
	peers := peersOf("a", "b", "c", "d")
	if steps := Plan(peers, current, Options{Growing: true}, now); len(steps) > 0 {
		t.Errorf("while the cluster grows: %+v", steps)
	}
	moved := 0
	for {
		steps := Plan(peers, current, Options{}, now)
		if len(steps) == 0 {
			break
		}
		for _, step := range steps {
			a := &current[step.Shard]
			a.Replicas = step.Want
			if step.Shard == metaShard ||
				!slices.ContainsFunc(a.Replicas, func(r Replica) bool { return r.Peer == a.Leader }) {
				t.Errorf("shard %d, led by %s, moved to %s", step.Shard, a.Leader, show(step.Want))
			}
			moved++
		}
	}
	if moved != 6 {
		t.Errorf("%d replicas were moved, want 6 of 27", moved)
	}
	current[4].Replicas = members("A B")
	if steps := Plan(peers, current, Options{Growing: true}, now); len(steps) != 1 {
		t.Errorf("a shard that lacks a voter has to wait for newcomers: %+v", steps)
	}
}

// TestOfTwoHostsOneHasAllVotes: the other host can then be lost or purged without an outage.
func TestOfTwoHostsOneHasAllVotes(t *testing.T) {
	for _, c := range []struct{ meta, voter string }{{"A B C", "b"}, {"A b", "a"}, {"a B", "b"}} {
		current := []Assignment{{Shard: 0, Replicas: members(c.meta)}}
		for shard := range uint64(8) {
			current = append(current, Assignment{Shard: shard + 1, Replicas: members("A B C")})
		}
		// Only some shards make progress at a time, so loads differ from step to step.
		for range 100 {
			steps := Plan(peersOf("a", "b"), current, Options{Voters: 3}, now)
			for _, step := range steps[:min(2, len(steps))] {
				current[step.Shard].Replicas = step.Want
			}
		}
		for _, a := range current {
			if len(a.Replicas) != 2 || votersOf(a.Replicas) != 1 || !slices.Contains(a.Replicas, Replica{Peer: c.voter, Voter: true}) {
				t.Errorf("with a meta shard on %s, shard %d ends on %s", c.meta, a.Shard, show(a.Replicas))
			}
		}
	}
}
