package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shoal/consensus/store"
)

// Reached returns the shard's revision, which is at or above every write that was acknowledged before the call. It writes nothing.
// Concurrent calls that go to another peer share one request, because a starting peer lists a dozen kinds in all shards at once.
//
// Errors: those of Get.
func (c *client) Reached(ctx context.Context, shard uint64) (store.Revision, error) {
	if c.replicas.ready(shard) {
		return c.reachedNow(ctx, shard, 0)
	}
	at, err := c.askers.close(ctx, shard, 0, c.reachedNow)
	switch {
	case err == nil, ctx.Err() == nil:
		return at, err
	case errors.Is(ctx.Err(), context.Canceled):
		return 0, fmt.Errorf("shard %d: %w", shard, ctx.Err())
	}
	return 0, c.catalog.noQuorum(shard, ctx.Err())
}

func (c *client) reachedNow(ctx context.Context, shard uint64, _ store.Revision) (store.Revision, error) {
	_, _, at, err := c.Get(ctx, shard, "", Linearizable)
	return at, err
}

// Close advances the shard's closed timestamp, which is its last applied revision, to at least upTo: afterwards no event at or below the
// returned revision can appear. It is a linearizable barrier for local reads through this host. Concurrent calls share one log entry, and a
// shard that has already reached upTo needs none.
//
// Errors: ErrFuture if upTo is ahead of the clock; those of Propose.
func (c *client) Close(ctx context.Context, shard uint64, upTo store.Revision) (store.Revision, error) {
	if err := c.admit(ctx, shard, upTo); err != nil {
		return 0, err
	}
	return c.closers.close(ctx, shard, upTo, c.closeNow)
}

func (c *client) closeNow(ctx context.Context, shard uint64, upTo store.Revision) (store.Revision, error) {
	// Usually the shard has already reached upTo: another peer has closed it, or the caller has no replica and cannot know. A needless
	// empty entry would advance the shard further, and all other shards would then have to be closed up to that revision.
	_, _, at, err := c.Get(ctx, shard, "", Linearizable)
	if err != nil || at >= upTo {
		return at, err
	}
	at, err = c.raise(ctx, shard, upTo)
	if err != nil {
		return 0, err
	}
	return at, c.awaitLocal(ctx, shard, at)
}

// Pass is Close without the barrier, for watches, which learn from their own events that the shard has passed a revision. It costs a third
// as much: it skips the read from the leader if the local replica has been idle, and it does not wait for the local replica to apply the
// entry.
func (c *client) Pass(ctx context.Context, shard uint64, upTo store.Revision) error {
	if err := c.admit(ctx, shard, upTo); err != nil {
		return err
	}
	_, err := c.passers.close(ctx, shard, upTo, c.passNow)
	return err
}

// settled is how long the local replica must have been idle for Pass to assume that the leader is idle too.
const settled = 5 * time.Millisecond

func (c *client) passNow(ctx context.Context, shard uint64, upTo store.Revision) (store.Revision, error) {
	view, here := c.replicas.Local(shard)
	if !here || upTo.Time().Sub(view.Revision().Time()) < settled {
		if _, _, at, err := c.Get(ctx, shard, "", Linearizable); err != nil || at >= upTo {
			return at, err
		}
	}
	return c.raise(ctx, shard, upTo)
}

// admit refuses revisions ahead of the clock.
func (c *client) admit(ctx context.Context, shard uint64, upTo store.Revision) error {
	if upTo <= c.clock.Now() {
		return nil
	}
	if err := c.clock.admit(ctx, upTo); err != nil {
		return shardError(shard, ErrFuture, err)
	}
	return nil
}

// raise commits an empty transaction, and returns its revision, which is above upTo.
func (c *client) raise(ctx context.Context, shard uint64, upTo store.Revision) (store.Revision, error) {
	// A skewed clock does no harm if upTo is at most a revision that already exists. Allowing that case keeps reads across all shards working.
	if err := c.clock.fit(ctx); err != nil && int64(upTo) > c.clock.seen.Load() {
		return 0, shardError(shard, ErrClockSkew, err)
	}
	res, _, err := c.propose(ctx, shard, store.AppendTransaction(nil, store.Transaction{Stamp: upTo}))
	var kind *ShardError
	if errors.As(err, &kind) && kind.Kind == ErrUnknownOutcome {
		// An empty transaction changes no key, so its unknown outcome does not matter.
		err = shardError(shard, ErrNoQuorum, kind.Cause)
	}
	return res.Revision, err
}

// awaitLocal waits until the local replica has applied the revision, because the barrier may have gone through another peer. It does not
// wait for a replica that is missing, not ready or being bypassed (see detour).
func (c *client) awaitLocal(ctx context.Context, shard uint64, rev store.Revision) error {
	for attempt := 0; ; attempt++ {
		r, here := c.replicas.get(shard)
		if !here {
			return nil
		}
		if view, ready := r.view(); !ready || view.Revision() >= rev {
			return nil
		}
		changed := c.changed.wait()
		begun := time.Now()
		view, err := r.read(ctx, Linearizable)
		r.noteAnswer(begun, err)
		switch {
		case c.life.ctx.Err() != nil:
			return ErrClosed
		case ctx.Err() != nil:
			return shardError(shard, ErrNoQuorum, err)
		case err == nil && view.Revision() >= rev, r.detour.set():
			return nil
		}
		// Back off, because the read can return at once, every time: it fails on a replica without a leader, and it succeeds on a leader
		// with a read lease even if the revision was lost, which must never happen.
		select {
		case <-ctx.Done():
		case <-c.life.ctx.Done():
		case <-changed:
		case <-time.After(backoff(attempt)):
		}
	}
}

// closers coalesces concurrent Close calls for a shard: one log entry is in flight at a time, and all calls that arrive meanwhile share the
// next entry. They cannot share the entry in flight, which may be ordered before a write that the caller has already seen.
type closers struct {
	// serve starts a goroutine, and returns false if the host has stopped.
	serve  func(func()) bool
	mu     sync.Mutex
	shards map[uint64]*closer
}

type closer struct {
	running bool
	next    *closing
}

type closing struct {
	upTo store.Revision
	done chan struct{}
	at   store.Revision
	err  error
}

type closeFunc func(ctx context.Context, shard uint64, upTo store.Revision) (store.Revision, error)

func (c *closers) close(ctx context.Context, shard uint64, upTo store.Revision, do closeFunc) (store.Revision, error) {
	c.mu.Lock()
	if c.shards == nil {
		c.shards = map[uint64]*closer{}
	}
	s := c.shards[shard]
	if s == nil {
		s = &closer{}
		c.shards[shard] = s
	}
	if s.next == nil {
		s.next = &closing{done: make(chan struct{})}
	}
	mine := s.next
	mine.upTo = max(mine.upTo, upTo)
	if !s.running && !c.serve(func() { c.run(shard, s, do) }) {
		c.mu.Unlock()
		return 0, ErrClosed
	}
	s.running = true
	c.mu.Unlock()
	select {
	case <-mine.done:
		return mine.at, mine.err
	case <-ctx.Done():
		return 0, shardError(shard, ErrNoQuorum, ctx.Err())
	}
}

// run processes batches until no caller is waiting. It has its own timeout, so that one caller's cancellation does not fail the others.
func (c *closers) run(shard uint64, s *closer, do closeFunc) {
	for {
		c.mu.Lock()
		batch := s.next
		s.next = nil
		if batch == nil {
			s.running = false
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
		ctx, cancel := context.WithTimeout(context.Background(), defaultTimeout)
		batch.at, batch.err = do(ctx, shard, batch.upTo)
		cancel()
		close(batch.done)
	}
}
