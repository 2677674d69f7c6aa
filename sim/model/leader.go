package model

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
	"shoal/placement/turn"
	"shoal/runtime/capacity"
)

// leader executes the work of a data shard's turns on simulated nodes and a simulated log, as peer/leader/datashard does on real ones.
type leader struct {
	model   *Model
	shard   *shard
	node    *node
	on      *replica
	feed    stream // of the meta shard
	state   *turn.Leader
	pending []change // for the next turn
	// budgets passes the disruption budgets of all shards to the next turn; nil unless they were requested
	budgets func()
	stale   bool // a change of the meta shard was missed
	busy    bool // a turn is in progress
	woken   bool
	timer   time.Time // when the next turn begins at the latest
}

// change is the current version of an object, or its deletion.
type change struct {
	object placement.Object
	gone   bool
}

// reserveTimeout matches peer/transport/noderpc.
const reserveTimeout = 2 * time.Second

// planningTime is the duration of planning; it separates consecutive turns.
const planningTime = time.Millisecond

func newLeader(m *Model, r *replica) *leader {
	l := &leader{model: m, shard: r.shard, node: r.node, on: r}
	l.rebuildView()
	return l
}

// rebuildView rebuilds the leader's view from the store, nodes first.
func (l *leader) rebuildView() {
	l.state, l.pending, l.stale = turn.New(turn.Options{Repair: l.model.repair, Omit: l.omit}), nil, false
	for _, s := range []*shard{l.model.shards[0], l.shard} {
		for _, key := range s.keys() {
			l.state.Learn(s.objects[key], false)
		}
	}
}

// omit implements the deliberate bugs that skip a decision.
func (l *leader) omit(ref placement.Ref) bool {
	switch l.model.cfg.bug {
	case bugEndpointsKept:
		return ref.Kind == placement.KindService && slices.ContainsFunc(l.state.View().Nodes(), (*placement.Node).Lost)
	case bugNoEvictions:
		return ref == turn.EvictionRef
	}
	return false
}

// leads reports whether the replica still considers itself the leader.
func (l *leader) leads() bool { return l.on.turns == l && l.on.leads }

// markStale records that a change of the meta shard was missed. After a delay, the leader reconnects and reads everything again.
func (l *leader) markStale() {
	if l.stale {
		return
	}
	l.stale = true
	l.node.do(l.model.between(100*time.Millisecond, slowestFeed), "feed anew", func() {
		if l.leads() {
			l.wake()
		}
	})
}

func (l *leader) learn(before, now placement.Object, gone bool) {
	if gone {
		now = before
	}
	l.pending = append(l.pending, change{now, gone})
	l.wake()
}

// wake schedules a turn.
func (l *leader) wake() {
	if l.busy || l.woken {
		return
	}
	l.woken = true
	l.node.do(planningTime, "turn", func() {
		if l.leads() {
			l.woken = false
			l.turn()
		}
	})
}

// wakeAt schedules a turn at a time, unless an earlier one is already scheduled.
func (l *leader) wakeAt(at time.Time) {
	now := l.node.wall()
	if at.IsZero() || l.timer.After(now) && !at.Before(l.timer) {
		return
	}
	l.timer = at
	l.node.do(max(at.Sub(now), 0), "timer", func() {
		if l.timer.Equal(at) {
			l.timer = time.Time{} // a slow clock has not reached that time yet, but the timer has fired
		}
		if l.leads() {
			l.wake()
		}
	})
}

// turn makes every decision that is due, once.
func (l *leader) turn() {
	if l.stale && l.model.shards[0].leaderFor(l.node) != nil {
		l.rebuildView()
	}
	for _, change := range l.pending {
		l.state.Learn(change.object, change.gone)
	}
	l.pending = nil
	if l.budgets != nil {
		l.budgets()
		l.budgets = nil
	}
	l.busy = true
	l.work(l.state.Begin(l.node.wall()))
}

// work executes a turn's work, and continues with each response until the turn is over.
func (l *leader) work(t *turn.Turn) {
	work, over := t.Ready(l.node.wall())
	l.report(work)
	if over {
		l.endTurn()
		return
	}
	proceed := func(answer func()) {
		if l.leads() {
			answer()
			l.work(t)
		}
	}
	if len(work.Reread) > 0 {
		lost, news := l.reread(work.Reread)
		proceed(func() { t.Confirmed(lost, news, l.node.wall()) })
	}
	for _, tx := range work.Commit {
		l.model.propose(l.node, l.shard, tx.Changes(), func(err error) {
			proceed(func() { t.Committed(tx, err, l.node.wall()) })
		})
	}
	slices.SortFunc(work.Reserve, func(a, b turn.Request) int { return strings.Compare(a.Node.Name, b.Node.Name) })
	for _, request := range work.Reserve {
		l.reserve(request, func(usage placement.NodeUsage, refused []types.UID, err error) {
			proceed(func() {
				if err != nil {
					t.Silent(request.Node.Name, l.node.wall())
				} else {
					t.Answered(usage, refused, l.node.wall())
				}
			})
		})
	}
}

// readBudgets reads the disruption budgets of all shards. The result is marked as unknown if a shard has no reachable leader.
func (l *leader) readBudgets() {
	var all []*policyv1.PodDisruptionBudget
	known, begun := true, l.node.wall()
	for _, s := range l.model.shards {
		known = known && s.leaderFor(l.node) != nil
		for _, key := range s.keys() {
			if budget, is := s.objects[key].(*policyv1.PodDisruptionBudget); is {
				all = append(all, budget)
			}
		}
	}
	state := l.state
	l.node.do(l.model.between(time.Millisecond, reserveTimeout), "budgets", func() {
		if l.leads() && l.state == state {
			l.budgets = func() { state.LearnBudgets(all, known, begun) }
			l.wake()
		}
	})
}

// report handles the work that does not block the turn.
func (l *leader) report(work turn.Work) {
	if work.Budgets {
		l.readBudgets()
	}
	for _, brake := range work.Braked {
		if !l.model.outcome.Braked[brake.Zone] {
			l.model.tracef("evictions are held back: %s", brake.Reason)
			l.model.emit(Event{Kind: EventBraked, Text: brake.Reason})
		}
		l.model.outcome.Braked[brake.Zone] = true
	}
	for _, failed := range work.Failures {
		what := "could not be committed"
		if placement.Overtaken(failed.Err) {
			what = "is overtaken"
		}
		l.model.tracef("shard %d: %s %s %s: %s", l.shard.number, failed.Ref.Kind, failed.Ref.NamespacedName, what, failed.Err)
	}
}

// reread asks the meta leader which of the named nodes are lost. It also returns the Node objects that are newer than this leader's view.
func (l *leader) reread(names []string) (map[string]bool, []*corev1.Node) {
	lost := map[string]bool{}
	for _, name := range names {
		stands, known := l.model.readStanding(l.node, name)
		lost[name] = known && !stands || l.model.cfg.bug == bugEvictWithoutReread
	}
	if l.model.cfg.bug == bugEvictWithoutReread {
		return lost, nil
	}
	var news []*corev1.Node
	for _, known := range l.state.View().Nodes() {
		if stored, ok := l.model.shards[0].objects[kinds[0].prefix+known.Name].(*corev1.Node); ok && stored != known.Object {
			news = append(news, stored)
		}
	}
	return lost, news
}

// readStanding reads through the meta leader whether a node exists and is not lost. known is false if the node by cannot reach that leader.
func (m *Model) readStanding(by *node, name string) (stands, known bool) {
	meta := m.shards[0]
	if meta.leads == nil || !m.reaches(by, meta.leads.node) {
		return false, false
	}
	return !m.lostNode(name), true
}

// reserve requests reservations from a node that a turn has chosen.
func (l *leader) reserve(request turn.Request, then func(placement.NodeUsage, []types.UID, error)) {
	name, reservations := request.Node.Name, capacity.Reservations(request.Pods, request.Keep)
	l.model.reserveOn(l.node, l.model.byName[name], l.shard, reservations, func(answers []capacity.Answer, usage placement.NodeUsage, err error) {
		if err != nil {
			l.model.tracef("shard %d: %s does not respond to %d reservations", l.shard.number, name, len(reservations))
		}
		var refused []types.UID
		for i, answer := range answers {
			if !answer.Granted && !reservations[i].Keep {
				l.model.outcome.Refused++
				l.model.tracef("shard %d: %s refuses %s/%s: %v",
					l.shard.number, name, reservations[i].Namespace, reservations[i].Name, answer.Reasons)
				refused = append(refused, answer.PodUID)
			}
		}
		if l.model.cfg.bug == bugEverythingFits {
			usage = placement.NodeUsage{Node: name}
		}
		then(usage, refused, err)
	})
}

// endTurn finishes a turn, and schedules the next one.
func (l *leader) endTurn() {
	l.busy = false
	if len(l.pending) > 0 || l.state.Dirty() {
		l.wake()
	}
	next := l.state.Next()
	if again := l.node.wall().Add(turn.RetryPlan); l.stale && (next.IsZero() || again.Before(next)) {
		next = again
	}
	l.wakeAt(next)
}
