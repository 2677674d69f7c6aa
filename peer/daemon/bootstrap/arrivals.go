package bootstrap

import (
	"context"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/pki"
	"shoal/placement"
)

// arrivals limits how many hosts join at a time. A peer's startup takes seconds of CPU, and each new peer fetches its state from the
// others. If many new peers shared few CPUs or fetched from one small host, all would be slow enough to be considered dead, and none would
// become ready.
//
// A waiting host only sees a slower response.
type arrivals struct {
	// limit returns how many hosts may be starting at once. arrived reports whether an admitted host's Node is ready.
	limit   func() int
	arrived func(ctx context.Context, name string) bool

	mu       sync.Mutex
	starting map[string]time.Time // admission times of the starting hosts, by name
	lastPoll time.Time
}

const (
	// slotTimeout is how long a starting host occupies a slot at most. queueTimeout is how long a host waits for a slot, which is less than
	// the joiner's timeout.
	slotTimeout      = 20 * time.Second
	queueTimeout     = 40 * time.Second
	slotPollInterval = 250 * time.Millisecond
	// minSlots is the minimum number of slots. A larger cluster has one slot for every four live peers.
	minSlots = 4
)

// wait blocks until the host gets a slot.
func (a *arrivals) wait(ctx context.Context, name string) error {
	for begun := time.Now(); !a.take(ctx, name); {
		if time.Since(begun) > queueTimeout {
			return &pki.Refusal{Reason: pki.ReasonUnavailable,
				Message: "many hosts are joining the cluster, and this host must wait for its turn: try again"}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(slotPollInterval):
		}
	}
	return nil
}

func (a *arrivals) take(ctx context.Context, name string) bool {
	limit := a.limit()
	for other, since := range a.dueForPoll(limit) {
		if time.Since(since) > slotTimeout || a.arrived(ctx, other) {
			a.forget(other)
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, again := a.starting[name]; len(a.starting) >= limit && !again {
		return false
	}
	if a.starting == nil {
		a.starting = map[string]time.Time{}
	}
	a.starting[name] = time.Now()
	return true
}

// dueForPoll returns the starting hosts, if they occupy all slots and no other caller has polled them recently.
func (a *arrivals) dueForPoll(limit int) map[string]time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.starting) < limit || time.Since(a.lastPoll) < slotPollInterval {
		return nil
	}
	a.lastPoll = time.Now()
	return maps.Clone(a.starting)
}

// forget frees the slot of a host that has arrived, or whose join failed.
func (a *arrivals) forget(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.starting, name)
}

// arrived reports whether a host's node is ready.
func (d *JoinServer) arrived(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	node, err := d.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return false
	}
	ready := placement.NodeCondition(node, corev1.NodeReady)
	return ready != nil && ready.Status == corev1.ConditionTrue
}
