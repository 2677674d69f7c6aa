package consensus

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"shoal/consensus/shardmap"
)

// TestCandidates: the leader is asked first, then the living holders, then other living peers, then the dead holders; each once, and never this
// peer itself. Of the others only a few are, if a holder is known, but all in the course of time.
func TestCandidates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		peer := rapid.Custom(func(t *rapid.T) string { return fmt.Sprint("p", rapid.IntRange(0, 9).Draw(t, "peer")) })
		alive := rapid.SliceOfDistinct(peer, rapid.ID[string]).Draw(t, "alive")
		holders := rapid.SliceOfNDistinct(peer, 0, 5, rapid.ID[string]).Draw(t, "holders")
		leader := rapid.SampledFrom(append([]string{""}, holders...)).Draw(t, "leader")
		r := newRoutes(Config{PeerID: "p0", Peers: func() []string { return slices.Clip(alive) }, Logger: slog.New(slog.DiscardHandler)})
		a := shardmap.Assignment{Shard: 1}
		for i, holder := range holders {
			a.Replicas = append(a.Replicas, shardmap.Replica{ID: uint64(i + 1), Peer: holder, Voter: true})
		}
		r.leaders[1], r.assignments[1] = leader, a
		rank := func(peer string) int {
			holds, lives := slices.Contains(holders, peer), slices.Contains(alive, peer)
			switch {
			case peer == leader:
				return 0
			case holds && lives:
				return 1
			case lives:
				return 2
			default:
				return 3
			}
		}
		want := map[string]bool{}
		for _, peer := range append(slices.Clone(alive), holders...) {
			want[peer] = peer != "p0"
		}
		for range len(alive)/strangersAsked + 1 {
			list, strangers := r.candidates(1), 0
			for i, peer := range list {
				if _, is := want[peer]; !is || peer == "p0" || slices.Contains(list[:i], peer) {
					t.Errorf("%s is there twice, or for nothing: %v", peer, list)
				}
				want[peer] = false
				if rank(peer) == 2 {
					strangers++
				}
				if i > 0 && rank(peer) < rank(list[i-1]) {
					t.Errorf("%s comes after %s: %v", peer, list[i-1], list)
				}
			}
			if len(holders) == 0 {
				break
			}
			if strangers > strangersAsked || slices.ContainsFunc(holders, func(h string) bool { return h != "p0" && !slices.Contains(list, h) }) {
				t.Errorf("%v has too many others, or lacks one of %v", list, holders)
			}
			r.begun = r.begun.Add(-strangersFor)
		}
		for peer, missing := range want {
			if missing {
				t.Errorf("%s is never asked", peer)
			}
		}
	})
}

// A peer that was cut off while a shard has moved learns its holders from whomever it asks, and takes that word for nothing else.
func TestARumourSaysWhomToAsk(t *testing.T) {
	alive := []string{"p0", "p1", "p2", "p3", "p4", "p5", "p6", "p7"}
	r := newRoutes(Config{PeerID: "p0", Peers: func() []string { return alive }})
	on := func(next uint64, peer string) shardmap.Assignment {
		return shardmap.Assignment{Shard: 1, Next: next, Replicas: []shardmap.Replica{{ID: next - 1, Peer: peer}}}
	}
	r.assign(on(3, "gone"))
	r.setLoaded()
	r.suggest(on(5, "p7"))
	r.suggest(on(4, "p6"))
	if a, _ := r.assignment(1); a.Next != 3 || !slices.Equal(r.candidates(1), []string{"p7", "p1", "p2", "p3", "gone"}) {
		t.Errorf("%+v, %v", a, r.candidates(1))
	}
	r.assign(on(6, "p5"))
	if list := r.candidates(1); !slices.Equal(list, []string{"p5", "p1", "p2", "p3"}) {
		t.Error(list)
	}
}

// TestWatchesOfTheMetaShardAreSpread over its live voters, whichever leads. Nobody is left out for that, and other shards are watched at
// their leaders.
func TestWatchesOfTheMetaShardAreSpread(t *testing.T) {
	const hosts = 300
	replicas := []shardmap.Replica{
		{ID: 1, Peer: "a", Voter: true}, {ID: 2, Peer: "b", Voter: true}, {ID: 3, Peer: "c", Voter: true},
		{ID: 4, Peer: "dead", Voter: true}, {ID: 5, Peer: "learner"},
	}
	first := map[string]int{}
	for i := range hosts {
		r := newRoutes(Config{PeerID: fmt.Sprintf("%016x", i), Peers: func() []string { return []string{"a", "b", "c", "learner", "other"} }})
		for shard := range uint64(2) {
			r.assign(shardmap.Assignment{Shard: shard, Replicas: replicas})
			r.hint(shard, "a")
		}
		list := r.sources(MetaShard)
		first[list[0]]++
		if all := r.candidates(MetaShard); !slices.Equal(slices.Sorted(slices.Values(list)), slices.Sorted(slices.Values(all))) {
			t.Fatalf("%v are asked of %v", list, all)
		}
		r.hint(MetaShard, "b")
		if r.sources(MetaShard)[0] != list[0] {
			t.Fatalf("a new leader moves watches from %s to %s", list[0], r.sources(MetaShard)[0])
		}
		if data := r.sources(1); data[0] != "a" {
			t.Fatalf("a data shard is watched at %v", data)
		}
	}
	if len(first) != 3 || min(first["a"], first["b"], first["c"]) < hosts/4 {
		t.Errorf("%d hosts watch at %v", hosts, first)
	}
}
