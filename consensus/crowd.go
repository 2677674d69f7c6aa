package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// stalledAfter is how many attempts a request makes at its own pace: two seconds of them, which is longer than an election.
	stalledAfter = 15
	// joinAfter is the same where others have stalled already.
	joinAfter = 3
	// crowdPace is how much longer each request of a crowd waits than the one before it, and crowdPause the longest of all.
	crowdPace  = 50 * time.Millisecond
	crowdPause = 5 * time.Second
)

// crowds are the requests that a shard has not answered for long. A peer has a hundred watches: if each asked five times a second, the few
// holders of a shard would never get over the load. So they take turns, and the first that is answered wakes the others.
type crowds struct {
	waiting atomic.Int32 // of all shards

	mu sync.Mutex
	by map[question]*crowd
}

// question is what requests have in common that fail and succeed together.
type question struct {
	shard uint64
	// quorum says that only the quorum can answer: the request is led past a local replica that has not answered such a one just before. For
	// others the word of a replica that is cut off from its leader will do.
	quorum bool
}

type crowd struct {
	size     int
	answered chan struct{}
}

// join is for a request of which so many attempts have failed. It returns nil for one that is not slowed down. Otherwise the request waits for
// the pause or for the crowd's answer, and leaves.
func (c *crowds) join(q question, made int) (joined *crowd, pause time.Duration) {
	if made < joinAfter {
		return nil, 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if joined = c.by[q]; joined == nil {
		if made < stalledAfter {
			return nil, 0
		}
		if c.by == nil {
			c.by = map[question]*crowd{}
		}
		joined = &crowd{answered: make(chan struct{})}
		c.by[q] = joined
	}
	c.waiting.Add(1)
	joined.size++
	return joined, min(time.Duration(joined.size-1)*crowdPace, crowdPause)
}

func (c *crowds) leave(q question, joined *crowd) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting.Add(-1)
	if joined.size--; joined.size == 0 && c.by[q] == joined {
		delete(c.by, q)
	}
}

// answered ends a crowd. What the quorum has answered, any replica of it could.
func (c *crowds) answered(q question) {
	if c.waiting.Load() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, one := range []question{q, {shard: q.shard}} {
		if waits := c.by[one]; waits != nil {
			close(waits.answered)
			delete(c.by, one)
		}
	}
}
