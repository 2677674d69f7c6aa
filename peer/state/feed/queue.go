package feed

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"shoal/consensus/store"
)

// Queue carries changes from feeds to the one loop that applies them. It is unbounded, so it never blocks a feed: a busy loop gets a larger batch.
// Each feed's order is kept.
type Queue struct {
	wake chan struct{}

	mu         sync.Mutex
	changes    []Change
	taken      bool // Take was called, but Applied not yet
	upTo       map[source]store.Revision
	listsTaken map[source]struct{} // the feeds whose lists Take has returned
}

// source identifies a feed.
type source struct {
	shard  uint64
	prefix string
}

// NewQueue returns a queue without feeds.
func NewQueue() *Queue {
	return &Queue{wake: make(chan struct{}, 1), upTo: map[source]store.Revision{}, listsTaken: map[source]struct{}{}}
}

// From returns the Apply function for the feed of a shard and prefix.
func (q *Queue) From(shard uint64, prefix string) func([]Change, store.Revision) {
	of := source{shard, prefix}
	return func(changes []Change, upTo store.Revision) {
		for i := range changes {
			changes[i].Shard = shard
		}
		q.mu.Lock()
		q.changes = append(q.changes, changes...)
		before, known := q.upTo[of]
		q.upTo[of] = max(before, upTo)
		q.mu.Unlock()
		if len(changes) > 0 || !known || upTo > before {
			q.Wake()
		}
	}
}

// Woken receives when there are changes, or a feed has reached a later revision.
func (q *Queue) Woken() <-chan struct{} { return q.wake }

// Wake wakes the loop without a change.
func (q *Queue) Wake() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// Take returns the queued changes, and empties the queue.
func (q *Queue) Take() []Change {
	q.mu.Lock()
	defer q.mu.Unlock()
	changes := q.changes
	q.changes, q.taken = nil, true
	if len(q.listsTaken) < len(q.upTo) {
		for of := range q.upTo {
			q.listsTaken[of] = struct{}{}
		}
	}
	return changes
}

// Peek returns the queued changes without removing them.
func (q *Queue) Peek() []Change {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.changes)
}

// Applied declares that the changes of the last Take have taken effect. Only a consumer for which others call AwaitApplied needs to call it.
func (q *Queue) Applied() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.taken = false
}

// AwaitApplied waits until a feed has reached a revision, and all queued changes are applied. It fails only if ctx is canceled.
func (q *Queue) AwaitApplied(ctx context.Context, shard uint64, prefix string, upTo store.Revision) error {
	if err := poll(ctx, func() bool { return q.Reached(shard, prefix) >= upTo }); err != nil {
		return fmt.Errorf("shard %d: %w", shard, err)
	}
	return poll(ctx, q.settled)
}

// settled reports whether all queued changes have been taken and applied.
func (q *Queue) settled() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.changes) == 0 && !q.taken
}

// ListTaken reports whether Take has returned a feed's list. A list that arrives after Take does not count, because the consumer has not seen its
// objects, and would consider them all deleted.
func (q *Queue) ListTaken(shard uint64, prefix string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, ok := q.listsTaken[source{shard, prefix}]
	return ok
}

// ListsTaken returns the number of feeds whose lists Take has returned.
func (q *Queue) ListsTaken() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.listsTaken)
}

// Listed reports whether a feed has delivered its list to the queue. The next Take returns the list, unless an earlier one has.
func (q *Queue) Listed(shard uint64, prefix string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, ok := q.upTo[source{shard, prefix}]
	return ok
}

// Reached returns the revision up to which a feed's changes have been queued, or 0 before its list.
func (q *Queue) Reached(shard uint64, prefix string) store.Revision {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.upTo[source{shard, prefix}]
}

// poll waits for a condition that has no notification. It fails only if ctx is canceled.
func poll(ctx context.Context, condition func() bool) error {
	return wait.PollUntilContextCancel(ctx, 10*time.Millisecond, true, func(context.Context) (bool, error) { return condition(), nil })
}
