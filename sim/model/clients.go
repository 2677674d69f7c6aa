package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal/consensus/merge"
	"shoal/consensus/store"
	"shoal/sim/history"
)

// client simulates a user's application. It reads and writes a few dedicated keys through any peer, one operation at a time, and records each request
// and response. sim/history checks the record at the end.
type client struct {
	model *Model
	id    int
	at    *node // the peer that it talks to
	known map[string]history.Object
	seen  map[uint64]store.Revision // by shard: the highest revision that it has seen
	wrote int
}

// clientPrefix is the prefix of the clients' keys; the shard number follows.
const clientPrefix = "/clients/"

// Pace, timeout and limits of clients.
const (
	clientPause   = 700 * time.Millisecond
	clientTimeout = 6 * time.Second
	clientKeys    = 2 // per shard
	maxRecorded   = 4000
)

func clientKey(s *shard, i int) string { return fmt.Sprintf("%s%d/k%d", clientPrefix, s.number, i) }

func shardPrefix(s *shard) string { return fmt.Sprintf("%s%d/", clientPrefix, s.number) }

// begin records the start of an operation. The outcome is unknown until end is called; only the first call has an effect.
func (c *client) begin(op history.Operation) (end func(func(*history.Operation))) {
	all := c.beginAll([]history.Operation{op})
	return func(fill func(*history.Operation)) { all(func(ops []history.Operation) { fill(&ops[0]) }) }
}

// beginAll is begin for the operations of one request.
func (c *client) beginAll(ops []history.Operation) (end func(func([]history.Operation))) {
	m := c.model
	record := &m.checks.clients.history
	first := len(record.Operations)
	for i, op := range ops {
		op.ID, op.Client, op.Peer, op.Invoke, op.Return, op.Outcome = first+i, c.id, c.at.name, m.now, m.now, history.Unknown
		record.Operations = append(record.Operations, op)
	}
	over := false
	end = func(fill func([]history.Operation)) {
		if over {
			return
		}
		over = true
		begun := record.Operations[first : first+len(ops)]
		for i := range begun {
			begun[i].Return = m.now
		}
		fill(begun)
		c.next()
	}
	m.after(clientTimeout, "client gives up", func() { end(func([]history.Operation) {}) })
	return end
}

// next schedules the next operation.
func (c *client) next() {
	m := c.model
	if len(m.checks.clients.history.Operations) >= maxRecorded {
		return
	}
	m.after(m.between(clientPause/2, clientPause*3/2), "client", c.act)
}

// act performs one random operation.
func (c *client) act() {
	m := c.model
	if c.at == nil || !c.at.active() || m.rng.IntN(10) == 0 {
		c.at = m.nodes[m.rng.IntN(len(m.nodes))]
	}
	if !c.at.active() {
		c.next()
		return
	}
	shards := m.clientShards()
	s := shards[m.rng.IntN(len(shards))]
	key := clientKey(s, m.rng.IntN(clientKeys))
	switch known, exists := c.known[key]; {
	case m.rng.IntN(3) == 0:
		c.get(s, key, history.Linearizable)
	case m.rng.IntN(4) == 0:
		c.list(s, history.Linearizable)
	case m.rng.IntN(4) == 0:
		c.list(s, history.NotOlder)
	case m.rng.IntN(6) == 0:
		c.get(s, key, history.Any)
	case m.rng.IntN(6) == 0:
		c.listAll(history.Linearizable)
	case m.rng.IntN(6) == 0:
		c.listAll(history.NotOlder)
	case m.rng.IntN(5) == 0:
		c.writeAll(s)
	case !exists:
		c.write(s, history.Operation{Kind: history.Create, Key: key})
	case m.rng.IntN(8) == 0:
		c.write(s, history.Operation{Kind: history.Delete, Key: key, Precondition: known.Revision})
	default:
		c.write(s, history.Operation{Kind: history.Update, Key: key, Precondition: known.Revision})
	}
}

// write makes one conditional change.
func (c *client) write(s *shard, op history.Operation) {
	c.wrote++
	if op.Kind != history.Delete {
		op.Value = fmt.Sprintf("c%d-%d", c.id, c.wrote)
	}
	was := c.known[op.Key]
	end := c.begin(op)
	tx := store.Transaction{
		Conditions: []store.Condition{{Key: op.Key, Revision: store.Revision(op.Precondition)}},
		Ops:        []store.Op{{Key: op.Key, Value: []byte(op.Value), Delete: op.Kind == history.Delete}},
	}
	c.model.proposeTransaction(c.at, s, tx, nil, func(result store.Result, err error) {
		end(func(o *history.Operation) { c.recordWrite(s, o, was.UID, 0, result, err) })
	})
}

// recordWrite records the outcome of the n-th change of a transaction. uid is the object's UID before the change.
func (c *client) recordWrite(s *shard, o *history.Operation, uid string, n int, result store.Result, err error) {
	delete(c.known, o.Key)
	switch {
	case err == errUnknown:
		o.Error = err.Error()
	case err != nil:
		o.Outcome, o.Failure, o.Error = history.Failed, history.Refused, err.Error()
	case !result.OK:
		o.Outcome, o.Failure = history.Failed, c.failureOf(*o, result)
	case o.Kind == history.Delete:
		o.Outcome, o.Deleted = history.OK, uid
	default:
		c.wroteObject(s, o, uid, result.Revisions[n])
	}
}

// writeAll conditionally changes all of a shard's keys in one transaction.
func (c *client) writeAll(s *shard) {
	var ops []history.Operation
	var tx store.Transaction
	for i := range clientKeys {
		c.wrote++
		op := history.Operation{Kind: history.Create, Key: clientKey(s, i), Value: fmt.Sprintf("c%d-%d", c.id, c.wrote)}
		if known, exists := c.known[op.Key]; exists {
			op.Kind, op.Precondition = history.Update, known.Revision
		}
		ops = append(ops, op)
		tx.Conditions = append(tx.Conditions, store.Condition{Key: op.Key, Revision: store.Revision(op.Precondition)})
		tx.Ops = append(tx.Ops, store.Op{Key: op.Key, Value: []byte(op.Value)})
	}
	known := maps.Clone(c.known)
	end := c.beginAll(ops)
	c.model.proposeTransaction(c.at, s, tx, nil, func(result store.Result, err error) {
		end(func(begun []history.Operation) {
			var revisions []int64
			for i := range begun {
				c.recordWrite(s, &begun[i], known[begun[i].Key].UID, i, result, err)
				if begun[i].Outcome == history.OK {
					revisions = append(revisions, int64(result.Revisions[i]))
				}
			}
			if len(revisions) > 1 {
				record := &c.model.checks.clients.history
				record.Transactions = append(record.Transactions, revisions)
			}
		})
	})
}

// wroteObject records the object that a create or update has written.
func (c *client) wroteObject(s *shard, o *history.Operation, uid string, revision store.Revision) {
	if o.Kind == history.Create {
		uid = revision.String()
	}
	o.Outcome, o.Object = history.OK, &history.Object{Key: o.Key, UID: uid, Value: o.Value, Revision: int64(revision)}
	c.known[o.Key] = *o.Object
	c.saw(s, revision)
}

// failureOf returns why a conditional write failed.
func (c *client) failureOf(op history.Operation, result store.Result) history.Failure {
	at := slices.IndexFunc(result.Failed, func(kv store.KV) bool { return kv.Key == op.Key })
	if at < 0 {
		return history.Refused // another key's condition failed
	}
	now := result.Failed[at]
	if now.Mod != 0 {
		c.known[op.Key] = object(now)
	}
	switch {
	case op.Kind == history.Create:
		return history.Exists
	case now.Mod == 0:
		return history.Absent
	}
	return history.Conflict
}

func object(kv store.KV) history.Object {
	return history.Object{Key: kv.Key, UID: kv.Create.String(), Value: string(kv.Value), Revision: int64(kv.Mod)}
}

func (c *client) saw(s *shard, revision store.Revision) {
	c.seen[s.number] = max(c.seen[s.number], revision)
}

// get reads one object.
func (c *client) get(s *shard, key string, how history.Consistency) {
	end := c.begin(history.Operation{Kind: history.Get, Key: key, Consistency: how})
	c.read(s, how, 0, func(v store.View, failed bool) {
		end(func(o *history.Operation) {
			if failed {
				return
			}
			o.Outcome = history.OK
			delete(c.known, key)
			if kv, ok := v.Get(key); ok {
				found := object(kv)
				o.Object, c.known[key] = &found, found
			}
		})
	})
}

// list reads all objects of a shard.
func (c *client) list(s *shard, how history.Consistency) {
	op := history.Operation{Kind: history.List, Key: shardPrefix(s), Consistency: how}
	if how == history.NotOlder {
		op.Revision = int64(c.seen[s.number])
	}
	end := c.begin(op)
	c.read(s, how, store.Revision(op.Revision), func(v store.View, failed bool) {
		end(func(o *history.Operation) {
			if failed {
				return
			}
			o.Outcome, o.ListRevision = history.OK, int64(v.Revision())
			v.Ascend(op.Key, func(kv store.KV) bool {
				o.Items = append(o.Items, object(kv))
				return true
			})
			if how == history.NotOlder && v.Revision() < c.seen[s.number] {
				c.model.violate(checkerRevisions, "client %d was shown revision %s of shard %d after %s", c.id, v.Revision(), s.number, c.seen[s.number])
			}
			c.saw(s, v.Revision())
		})
	})
}

// listAll reads all clients' objects at one revision.
func (c *client) listAll(how history.Consistency) {
	var least store.Revision
	if how == history.NotOlder {
		for _, revision := range c.seen {
			least = max(least, revision)
		}
	}
	end := c.begin(history.Operation{Kind: history.List, Key: clientPrefix, Consistency: how, Revision: int64(least)})
	c.model.snapshot(c.at, func(items []store.KV, rev store.Revision, ok bool) {
		end(func(o *history.Operation) {
			if !ok {
				return
			}
			o.Outcome, o.ListRevision = history.OK, int64(rev)
			for _, kv := range items {
				o.Items = append(o.Items, object(kv))
			}
			if rev < least {
				c.model.violate(checkerRevisions, "client %d was shown all shards at revision %s after %s", c.id, rev, least)
			}
			for _, s := range c.model.clientShards() {
				c.saw(s, merge.OnShard(s.number, rev))
			}
		})
	})
}

// read fetches a view of a shard through the client's peer: from the leader after a ReadIndex round, or from any replica that has reached the
// revision least.
func (c *client) read(s *shard, how history.Consistency, least store.Revision, then func(v store.View, failed bool)) {
	m, at := c.model, c.at
	answer := func(r *replica) {
		v := r.state.View()
		m.send(r.node, at, "answer", func() {
			at.observe(v.Revision())
			then(v, false)
		})
	}
	if how == history.Linearizable {
		leader := s.leaderFor(at)
		if leader == nil {
			at.do(retryPropose, "no leader", func() { then(store.View{}, true) })
			return
		}
		m.send(at, leader.node, "read", func() { leader.readIndex(func() { answer(leader) }) })
		return
	}
	r := s.anyReplica(m, at)
	if r == nil {
		at.do(retryPropose, "no copy", func() { then(store.View{}, true) })
		return
	}
	var try func(left int)
	try = func(left int) {
		switch {
		case r.gone:
		case r.state.View().Revision() >= least || m.cfg.bug == bugOldRevision:
			answer(r)
		case left == 0:
			m.send(r.node, at, "not reached", func() { then(store.View{}, true) })
		default:
			r.node.do(50*time.Millisecond, "wait for the revision", func() { try(left - 1) })
		}
	}
	m.send(at, r.node, "read", func() { try(40) })
}

// anyReplica returns a random replica that the peer can reach, or nil.
func (s *shard) anyReplica(m *Model, at *node) *replica {
	var able []*replica
	for _, r := range s.replicas {
		if !r.gone && m.reaches(at, r.node) && r.applied > 0 {
			able = append(able, r)
		}
	}
	if len(able) == 0 {
		return nil
	}
	return able[m.rng.IntN(len(able))]
}

// watcher watches one shard, and moves from replica to replica.
type watcher struct {
	model       *Model
	id          int
	shard       *shard
	from        *replica
	incarnation int // of the replica's peer
	open        *history.Watch
	pos         store.Revision // everything up to it was delivered
	until       time.Duration  // when it moves to another replica at the latest
	begun       bool
}

// Pace of watchers.
const (
	watchPoll = 80 * time.Millisecond
	watchMove = 20 * time.Second
)

// poll delivers new events.
func (w *watcher) poll() {
	m := w.model
	if len(m.checks.clients.history.Operations) < maxRecorded {
		m.after(watchPoll, "watch", w.poll)
	}
	if w.from != nil && (w.from.gone || !w.from.node.active() || w.from.node.incarnation != w.incarnation || m.now >= w.until) {
		w.close("")
	}
	if w.from == nil && !w.reopen() {
		return
	}
	v := w.from.state.View()
	events, through, err := v.Events(w.pos, shardPrefix(w.shard), 1000, 1<<20)
	if err != nil {
		w.open.Failure = history.Expired
		w.close(err.Error())
		w.begun = false
		return
	}
	for _, e := range events {
		w.open.Events = append(w.open.Events, changeEvent(m.now, e))
	}
	if through > w.pos {
		w.pos = through
		if len(events) == 0 && m.rng.IntN(8) == 0 {
			w.record(history.Bookmark, history.Object{Revision: int64(through)})
		}
	}
}

// changeEvent converts a store event to a watch event.
func changeEvent(at time.Duration, e store.Event) history.Event {
	told := history.Event{Kind: history.Modified, At: at, Object: history.Object{
		Key: e.Key, UID: e.Create.String(), Value: string(e.Value), Revision: int64(e.Revision),
	}}
	switch {
	case e.Delete:
		told.Kind, told.Object.Value = history.Deleted, string(e.Prev)
	case e.PrevMod == 0:
		told.Kind = history.Added
	}
	return told
}

func (w *watcher) record(kind history.EventKind, o history.Object) {
	w.open.Events = append(w.open.Events, history.Event{Kind: kind, At: w.model.now, Object: o})
}

// reopen resumes the watch on a random replica after the last event. The first time, and after the revision has expired, it starts with the current
// objects.
func (w *watcher) reopen() bool {
	m := w.model
	var able []*replica
	for _, r := range w.shard.replicas {
		fresh := w.begun || r == w.shard.leads // the initial objects must be the newest in the cluster
		if !r.gone && fresh && r.node.active() && r.state.View().Revision() >= max(w.pos, 1) {
			able = append(able, r)
		}
	}
	if len(able) == 0 {
		return false
	}
	w.from = able[m.rng.IntN(len(able))]
	w.incarnation, w.until = w.from.node.incarnation, m.now+m.between(watchMove/2, watchMove*3/2)
	w.open = &history.Watch{
		ID: m.checks.clients.watches, Client: w.id, Peer: w.from.node.name, Key: shardPrefix(w.shard), After: int64(w.pos), Invoke: m.now, Opened: m.now,
	}
	m.checks.clients.watches++
	v := w.from.state.View()
	if w.begun {
		if m.cfg.bug == bugEventSkipped {
			w.pos = v.Revision()
		}
		return true
	}
	w.begun, w.open.After = true, 0
	v.Ascend(shardPrefix(w.shard), func(kv store.KV) bool {
		w.record(history.Initial, object(kv))
		return true
	})
	w.pos = v.Revision()
	w.record(history.InitialEnd, history.Object{Revision: int64(w.pos)})
	return true
}

func (w *watcher) close(why string) {
	w.open.Closed, w.open.Error = w.model.now, why
	w.model.checks.clients.history.Watches = append(w.model.checks.clients.history.Watches, *w.open)
	w.from, w.open = nil, nil
}
