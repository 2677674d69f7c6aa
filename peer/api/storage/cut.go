package storage

import (
	"context"
	"sync"

	"shoal/consensus"
	"shoal/consensus/merge"
	"shoal/consensus/store"
)

// cuts says that a revision, which the shards have passed, lies among the changes of one transaction of any of them, or that this cannot be found
// out. Shards that are not here are asked all at once.
func (s *Storage) cuts(ctx context.Context, shards []uint64, rev store.Revision) bool {
	var elsewhere []uint64
	for _, shard := range shards {
		view, here := s.host.Local(shard)
		switch {
		case !here || merge.ClosedThrough(view.Revision()) < rev:
			elsewhere = append(elsewhere, shard)
		case view.Whole(rev) > rev:
			return true
		}
	}
	questions := make([]*cutQuestion, len(elsewhere))
	for i, shard := range elsewhere {
		at := merge.OnShard(shard, rev)
		// The answer is for other watches too, so it does not end with this one.
		questions[i] = s.knownCuts.ask(shard, at, func() (bool, error) { return s.cutsThere(context.WithoutCancel(ctx), shard, at) })
	}
	for _, q := range questions {
		select {
		case <-ctx.Done():
			return true
		case <-q.answered:
			if q.cut || q.err != nil {
				return true
			}
		}
	}
	return false
}

// cutsThere asks a shard. A copy that has passed the revision answers without asking its group.
func (s *Storage) cutsThere(ctx context.Context, shard uint64, at store.Revision) (bool, error) {
	noKey := s.keys.root() + "\x00"
	result, err := s.list(ctx, shard, consensus.ListOptions{Prefix: noKey, CountOnly: true, At: at}, consensus.Linearizable)
	return result.Whole > at, err
}

// Cuts remembers of each shard whether the revision that it was last asked about lies inside of a transaction: what is past does not change. The
// watches of all resources have their bookmarks at the same moments, and mostly at the same revision, so one question does for all of them.
// The zero value is ready for use, for the shards of one host.
type Cuts struct {
	mu   sync.Mutex
	last map[uint64]*cutQuestion
}

// cutQuestion is one about a revision. The rest is known when answered is closed.
type cutQuestion struct {
	at       store.Revision
	answered chan struct{}
	cut      bool
	err      error
}

// ask returns the question that was put before, unless that has failed; else it puts a new one, and does not wait for the answer.
func (c *Cuts) ask(shard uint64, at store.Revision, put func() (cut bool, err error)) *cutQuestion {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q := c.last[shard]; q != nil && q.at == at && !q.failed() {
		return q
	}
	if c.last == nil {
		c.last = map[uint64]*cutQuestion{}
	}
	q := &cutQuestion{at: at, answered: make(chan struct{})}
	c.last[shard] = q
	go func() {
		defer close(q.answered)
		q.cut, q.err = put()
	}()
	return q
}

func (q *cutQuestion) failed() bool {
	select {
	case <-q.answered:
		return q.err != nil
	default:
		return false
	}
}
