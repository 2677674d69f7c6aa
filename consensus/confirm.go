package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/lni/dragonboat/v4"

	"shoal/consensus/bugs"
	"shoal/consensus/store"
)

// read makes one attempt to get the replica's View at the given level.
func (r *replica) read(ctx context.Context, level ReadLevel) (store.View, error) {
	if level == Local || bugs.On(bugs.StaleReads) {
		if view, ok := r.view(); ok {
			return view, nil
		}
		return store.View{}, &tryAgain{cause: errNotReady}
	}
	view, err := r.confirmed(ctx)
	if err != nil {
		return store.View{}, &tryAgain{cause: err}
	}
	return view, nil
}

// list reads a range of keys at the level, in one attempt.
func (r *replica) list(ctx context.Context, opts ListOptions, level ReadLevel) (ListResult, error) {
	// A past revision is immutable, so it needs no quorum.
	if view, ok := r.view(); ok && opts.At != 0 && opts.At <= view.Revision() {
		return listView(view, opts)
	}
	view, err := r.read(ctx, level)
	if err != nil {
		return ListResult{}, err
	}
	return listView(view, opts)
}

// confirmed returns a View that is valid for a linearizable read. It makes one ReadIndex attempt, which it shares with the other waiting
// reads. A leader with a valid read lease needs no ReadIndex.
func (r *replica) confirmed(ctx context.Context) (store.View, error) {
	if view, ok := r.leased(); ok {
		return view, nil
	}
	c, lead := r.confirmations.join()
	if lead && !r.raft.life.serve(func() { r.confirmAll(c) }) {
		for ended := c; ended != nil; ended = r.confirmations.pass(ended) {
			ended.err = ErrClosed
		}
	}
	select {
	case <-c.done:
		return c.view, c.err
	case <-ctx.Done():
		return store.View{}, ctx.Err()
	}
}

// leased returns the replica's View, and whether the read lease makes that View valid for a linearizable read.
func (r *replica) leased() (store.View, bool) {
	index, ok := r.lease.Needs()
	if !ok || !r.ready.Load() || !r.mayLease() {
		return store.View{}, false
	}
	m := r.machine.Load()
	if m.Dead() || index > m.Applied() {
		return store.View{}, false
	}
	view := m.View()
	return view, r.lease.Holds(r.raft.cfg.Elapsed()) && r.mayLease()
}

// mayLease reports whether reads may rely on the lease. A replica that is alone always may, because no pause can cost it the leadership.
func (r *replica) mayLease() bool { return r.raft.cfg.ReadLeases || r.lease.Alone() }

// confirmAll runs a confirmation, and then the following ones for as long as reads are waiting.
func (r *replica) confirmAll(c *confirmation) {
	for ; c != nil; c = r.confirmations.pass(c) {
		attempt, cancel := context.WithTimeout(r.raft.life.ctx, readAttempt)
		question := r.lease.Ask(r.raft.cfg.Elapsed())
		c.view, c.err = r.confirm(attempt)
		if c.err == nil {
			r.lease.Confirm(question)
		}
		cancel()
	}
}

// confirm runs raft's ReadIndex: it gets the commit index, confirmed by a quorum, waits until the replica has applied that index, and
// returns the View. It returns early when the shard gets a new leader, because a request to the old leader is lost.
func (r *replica) confirm(ctx context.Context) (store.View, error) {
	was, changed := r.raft.leaders.get(r.shard)
	request, err := inRaft(r.raft, func() (*dragonboat.RequestState, error) { return r.raft.nh.ReadIndex(r.shard, readAttempt) })
	if err != nil {
		return store.View{}, err
	}
	for {
		select {
		case out := <-request.ResultC():
			request.Release()
			if !out.Completed() {
				return store.View{}, fmt.Errorf("no confirmed read: %v", outcomeName(out))
			}
			// The replica has applied the commit index, unless its state machine has failed.
			if m := r.machine.Load(); !m.Dead() {
				return m.View(), nil
			}
			return store.View{}, errNotReady
		case <-changed:
			now, next := r.raft.leaders.get(r.shard)
			changed = next
			if now.LeaderID != 0 && now.Term != was.Term {
				return store.View{}, errors.New("its leader changed")
			}
		case <-ctx.Done():
			return store.View{}, ctx.Err()
		case <-r.raft.life.ctx.Done():
			return store.View{}, ErrClosed
		}
	}
}

func outcomeName(out dragonboat.RequestResult) string {
	switch {
	case out.Timeout():
		return "timed out"
	case out.Dropped():
		return "dropped, its replica has no leader"
	case out.Terminated():
		return "its replica stops"
	default:
		return "aborted"
	}
}

// confirmations lets a replica's linearizable reads share ReadIndex requests: one is in flight at a time, and reads that arrive meanwhile
// share the next. A confirmation is valid only for reads that began before it was requested.
type confirmations struct {
	mu      sync.Mutex
	running bool
	next    *confirmation
}

// confirmation is one ReadIndex request and its result.
type confirmation struct {
	done chan struct{}
	view store.View
	err  error
}

// join returns the confirmation to wait for. If lead is true, the caller must run that confirmation, and then each one that pass returns until nil.
func (s *confirmations) join() (c *confirmation, lead bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &confirmation{done: make(chan struct{})}
	}
	c = s.next
	if !s.running {
		s.running, s.next, lead = true, nil, true
	}
	return c, lead
}

// pass completes a confirmation and returns the next one, or nil if no read is waiting.
func (s *confirmations) pass(c *confirmation) *confirmation {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(c.done)
	c, s.next = s.next, nil
	s.running = c != nil
	return c
}
