package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// stalledAfter is for how long a request makes attempts at its own pace: longer than an election.
	stalledAfter = 2 * time.Second
	// joinAfter is how many it makes in any case, also where others have stalled already.
	joinAfter = 3
	// A turn lasts for a turnShare-th of the time for which its request has failed, within these bounds.
	turnShare    = 20
	shortestTurn = 50 * time.Millisecond
	longestTurn  = time.Second
)

// crowds are the requests that a shard has not answered for long. A peer has more than a hundred watches: if each asked five times a second, the few
// holders of a shard would never get over the load. So they take turns, longer ones the longer it lasts, and the first that is answered wakes the
// others. How often a peer asks does not depend on how many requests wait.
type crowds struct {
	waiting atomic.Int32 // of all shards

	mu sync.Mutex
	by map[question]*crowd
}

// need is what it takes to answer a request. Each includes those before it.
type need int

const (
	anyCopy  need = iota // the word of a replica that is cut off from its leader will do
	liveCopy             // a replica that knows a leader, as for a watch
	quorum               // the request is led past a local replica that has not answered such a one just before
)

func needOf(level ReadLevel) need {
	if level == Linearizable {
		return quorum
	}
	return anyCopy
}

// question is what requests have in common that fail and succeed together.
type question struct {
	shard uint64
	needs need
}

type crowd struct {
	size int
	// turn is passed from one request to the next, so that together they go through the shard's replicas as a single one would.
	turn chan walk
	// answered is closed when by is set: the peer that has answered, "" for this one.
	answered chan struct{}
	by       string
}

// turnOf is how long a request keeps its crowd waiting that has failed for so long. PURE.
func turnOf(failing time.Duration) time.Duration {
	return min(max(failing/turnShare, shortestTurn), longestTurn)
}

// join is for a request that has failed for so long. It returns nil for one that is not slowed down. Otherwise the request waits for
// its turn or for the crowd's answer, and leaves.
func (c *crowds) join(q question, w walk, failing time.Duration) *crowd {
	if w.made < joinAfter {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	joined := c.by[q]
	if joined == nil {
		if failing < stalledAfter {
			return nil
		}
		if c.by == nil {
			c.by = map[question]*crowd{}
		}
		joined = &crowd{turn: make(chan walk, 1), answered: make(chan struct{})}
		joined.turn <- w
		c.by[q] = joined
	}
	c.waiting.Add(1)
	joined.size++
	return joined
}

func (c *crowds) leave(q question, joined *crowd) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting.Add(-1)
	if joined.size--; joined.size == 0 && c.by[q] == joined {
		delete(c.by, q)
	}
}

// answered ends a crowd, and those of the shard that need less.
func (c *crowds) answered(q question, by string) {
	if c.waiting.Load() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for ; q.needs >= anyCopy; q.needs-- {
		if waits := c.by[q]; waits != nil {
			waits.by = by
			close(waits.answered)
			delete(c.by, q)
		}
	}
}
