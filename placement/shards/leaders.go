package shards

import (
	"cmp"
	"slices"
	"time"
)

// Transfer asks a shard's leader to transfer its leadership.
type Transfer struct {
	Shard    uint64
	From, To string
}

// calmAfterLoss is how long leaders are not rebalanced after a peer was lost. A new leader restarts the wait before it evicts the lost
// peer's pods, so a transfer at that time would lengthen their outage by half.
const calmAfterLoss = 20 * time.Second

// Leaders debounces leader balancing: it remembers the transfers that the previous round proposed.
type Leaders struct{ wished []Transfer }

// Due returns the transfers of PlanLeaders that should happen now. A transfer away from a peer that is giving up its shards is due
// immediately. Any other transfer is due only if the previous round proposed it too, so that the brief imbalance after a peer fails, before
// the failure is detected, causes none.
func (l *Leaders) Due(peers []Peer, current []Assignment, now time.Time) []Transfer {
	leaves := map[string]bool{}
	for _, p := range peers {
		leaves[p.ID] = p.Leaves
	}
	before := l.wished
	l.wished = PlanLeaders(peers, current, now)
	return slices.DeleteFunc(slices.Clone(l.wished), func(t Transfer) bool { return !leaves[t.From] && !slices.Contains(before, t) })
}

// HasToGive reports whether a peer that leads this many shards must look for other leaders, assuming equal weights. A fit peer that leads a
// single shard would hand it over only to make way for another shard, and that can wait until the other shard has arrived.
func HasToGive(leads int, unfit bool) bool { return leads > 1 || leads == 1 && unfit }

// PlanLeaders spreads the leaders over the peers in proportion to their weights, as far as the shards' voters allow. If an overloaded peer
// shares no shard with an underloaded one, the transfer is chained through other peers. A peer that is leaving, far or of weight 0 hands over
// whenever another voter can lead. All other leaders stay for calmAfterLoss after a peer was lost.
//
// Busy shards and shards with an unknown leader are skipped. The meta shard is never moved just for balance: its leader runs the
// controllers, whose start costs CPU and memory, and moving a data shard serves as well.
func PlanLeaders(peers []Peer, current []Assignment, now time.Time) []Transfer {
	p := leaderPlanner{peers: map[string]Peer{}, led: map[string]int{}}
	calm := true
	for _, q := range peers {
		p.peers[q.ID] = q
		calm = calm && (q.Down.IsZero() || now.Sub(q.Down) >= calmAfterLoss)
	}
	for _, a := range current {
		if a.Leader != "" {
			p.led[a.Leader]++
		}
		if _, known := p.peers[a.Leader]; known && !a.Busy {
			p.shards = append(p.shards, a)
		}
	}
	slices.SortFunc(p.shards, func(a, b Assignment) int { return cmp.Compare(a.Shard, b.Shard) })
	first := slices.Clone(p.shards)
	p.vacate()
	for calm && p.shift() { // terminates, because each shift improves the balance
	}
	var transfers []Transfer
	for i, a := range p.shards {
		if from := first[i].Leader; from != a.Leader {
			transfers = append(transfers, Transfer{Shard: a.Shard, From: from, To: a.Leader})
		}
	}
	return transfers
}

// metaShard is the number of the shard that holds the shard records.
const metaShard = 0

type leaderPlanner struct {
	peers  map[string]Peer
	shards []Assignment // with the leaders as planned so far
	led    map[string]int
}

// fit reports whether a peer may become a leader.
func (p *leaderPlanner) fit(id string) bool { return p.able(id) && !p.peers[id].Far }

// able is fit without regard to distance.
func (p *leaderPlanner) able(id string) bool {
	q, known := p.peers[id]
	return known && !q.Leaves && q.Weight > 0 && q.Down.IsZero()
}

// after returns the number of shards that a peer would lead with n more, divided by its weight.
func (p *leaderPlanner) after(id string, n int) float64 {
	return float64(p.led[id]+n) / p.peers[id].Weight
}

func (p *leaderPlanner) move(shard int, to string) {
	p.led[p.shards[shard].Leader]--
	p.led[to]++
	p.shards[shard].Leader = to
}

// vacate moves every shard away from the peers that should lead nothing.
func (p *leaderPlanner) vacate() {
	for i, a := range p.shards {
		best := ""
		switch q := p.peers[a.Leader]; {
		case q.Leaves || q.Weight <= 0:
			best = cmp.Or(p.successor(a, p.fit), p.successor(a, p.able))
		case q.Far:
			best = p.successor(a, p.fit)
		}
		if best != "" {
			p.move(i, best)
		}
	}
}

// successor is the least loaded of a shard's other voters that may lead, or "".
func (p *leaderPlanner) successor(a Assignment, mayLead func(id string) bool) (best string) {
	for _, r := range a.Replicas {
		if r.Voter && r.Peer != a.Leader && mayLead(r.Peer) && (best == "" || p.less(r.Peer, best)) {
			best = r.Peer
		}
	}
	return best
}

// less orders peers by their weighted load with one more shard.
func (p *leaderPlanner) less(a, b string) bool {
	return cmp.Or(cmp.Compare(p.after(a, 1), p.after(b, 1)), cmp.Compare(a, b)) < 0
}

// shift moves one leadership from one peer to another if that improves the balance, and reports whether it did. It takes the shortest path in which
// each peer leads a shard that the next peer votes in. Among equally loaded peers, the one with the shortest path goes first. Peers execute a path
// step by step and plan again in between, so if names broke that tie, two peers could undo each other's transfers forever.
func (p *leaderPlanner) shift() bool {
	var starts []string
	for id := range p.led {
		if p.fit(id) && p.led[id] > 0 {
			starts = append(starts, id)
		}
	}
	slices.SortFunc(starts, func(a, b string) int {
		return cmp.Or(-cmp.Compare(p.after(a, 0), p.after(b, 0)), cmp.Compare(a, b))
	})
	for len(starts) > 0 {
		equal := 1
		for equal < len(starts) && p.after(starts[equal], 0) == p.after(starts[0], 0) {
			equal++
		}
		if p.shiftFrom(starts[:equal]) {
			return true
		}
		starts = starts[equal:]
	}
	return false
}

// hop records the shard and the peer through which the search reached a peer. It is zero for the starting peers.
type hop struct {
	shard int
	from  string
}

// shiftFrom searches breadth first. Among the nearest peers that would improve the balance, it takes the least loaded.
func (p *leaderPlanner) shiftFrom(starts []string) bool {
	reached := map[string]hop{}
	for _, start := range starts {
		reached[start] = hop{}
	}
	for layer := starts; len(layer) > 0; {
		var next []string
		for _, from := range layer {
			for i, a := range p.shards {
				if a.Leader != from || a.Shard == metaShard {
					continue
				}
				for _, r := range a.Replicas {
					if _, known := reached[r.Peer]; r.Voter && !known && p.fit(r.Peer) {
						reached[r.Peer] = hop{i, from}
						next = append(next, r.Peer)
					}
				}
			}
		}
		slices.SortFunc(next, func(a, b string) int {
			return cmp.Or(cmp.Compare(p.after(a, 1), p.after(b, 1)), cmp.Compare(a, b))
		})
		if len(next) > 0 && p.after(next[0], 1) < p.after(starts[0], 0)-1e-9 {
			for at := next[0]; reached[at].from != ""; {
				h := reached[at]
				p.move(h.shard, at)
				at = h.from
			}
			return true
		}
		layer = next
	}
	return false
}
