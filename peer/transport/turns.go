package transport

import (
	"context"
	"slices"
	"sync"
	"time"
)

// turns bounds the handshakes that compute at once. A handshake costs as much CPU as twenty messages. If all guests that reconnect were runnable
// together, raft's votes would wait behind them for longer than an election lasts, and the guests would time out and reconnect again.
//
// A bound on concurrency follows the CPU that the host really has, which a bound on the rate would not. The protocols take turns, so that a storm on
// one does not starve the leases or the API. Within a protocol the newest handshake is next, because the client of an old one has probably given up.
type turns struct {
	mu       sync.Mutex
	free     int
	backlogs []*backlog // none is empty; the first is served next
}

// backlog holds the waiting handshakes of one protocol, the oldest first. A channel is closed when its handshake has the turn.
type backlog struct {
	protocol string
	waiting  []chan struct{}
}

// tryTake takes a turn if one is free.
func (t *turns) tryTake() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.free == 0 {
		return false
	}
	t.free--
	return true
}

// take waits for a turn. After an error, which is ctx's, the caller has none.
func (t *turns) take(ctx context.Context, protocol string) error {
	granted := t.enqueue(protocol)
	select {
	case <-granted:
		return nil
	case <-ctx.Done():
	}
	if !t.dequeue(granted) {
		t.release()
	}
	return ctx.Err()
}

func (t *turns) enqueue(protocol string) chan struct{} {
	granted := make(chan struct{})
	t.mu.Lock()
	defer t.mu.Unlock()
	switch at := slices.IndexFunc(t.backlogs, func(b *backlog) bool { return b.protocol == protocol }); {
	case t.free > 0:
		t.free--
		close(granted)
	case at < 0:
		t.backlogs = append(t.backlogs, &backlog{protocol: protocol, waiting: []chan struct{}{granted}})
	default:
		t.backlogs[at].waiting = append(t.backlogs[at].waiting, granted)
	}
	return granted
}

// dequeue returns false if the handshake has got its turn meanwhile.
func (t *turns) dequeue(granted chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, b := range t.backlogs {
		if at := slices.Index(b.waiting, granted); at >= 0 {
			if b.waiting = slices.Delete(b.waiting, at, at+1); len(b.waiting) == 0 {
				t.backlogs = slices.Delete(t.backlogs, i, i+1)
			}
			return true
		}
	}
	return false
}

// maxRest bounds the rest after a handshake, which may have been slow only because the host was paused.
const maxRest = time.Second

// finish ends a turn that has lasted for some time. If handshakes wait, the turn first rests for as long again. So a backlog takes at most half of the
// CPU, and less the longer the run queue is.
func (t *turns) finish(took time.Duration) {
	t.mu.Lock()
	contended := len(t.backlogs) > 0
	t.mu.Unlock()
	if contended {
		time.AfterFunc(min(took, maxRest), t.release)
	} else {
		t.release()
	}
}

// release passes a turn to the next handshake.
func (t *turns) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.backlogs) == 0 {
		t.free++
		return
	}
	b := t.backlogs[0]
	t.backlogs = slices.Delete(t.backlogs, 0, 1)
	newest := len(b.waiting) - 1
	close(b.waiting[newest])
	if b.waiting = b.waiting[:newest]; newest > 0 {
		t.backlogs = append(t.backlogs, b)
	}
}
