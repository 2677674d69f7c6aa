package node

import "sync/atomic"

// signal wakes one loop. Signals that the loop has not received yet are coalesced.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) give() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// standing is the node's lifecycle state, shared by all its components.
type standing struct {
	// changed is signaled when the Node object should be synced.
	changed signal
	// retired is set once the node has left the cluster, and closing once the host is shutting down.
	retired, closing atomic.Bool
	// fenced is set while the node is fenced for its health.
	fenced atomic.Bool
	// tokensSince is when the key that signs tokens changed, in Unix nanoseconds.
	tokensSince atomic.Int64
	// announced is set when this process begins to announce its restart.
	announced atomic.Bool
}
