package node

import (
	"sync"
	"sync/atomic"
)

// signal wakes the one loop that looks at something. Signals that it has not taken yet are one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) give() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// standing is how this node stands in its cluster and on its host, for all its parts.
type standing struct {
	// changed is given when the node should look at itself.
	changed signal
	// retired: it has left the cluster. closing: the host shuts down.
	retired, closing atomic.Bool
	// tokensSince is when the key that signs tokens changed, in Unix nanoseconds.
	tokensSince atomic.Int64
	// announced is set when this process begins to announce its restart. announcing guards it, and is held while an announcement is withdrawn.
	announcing sync.Mutex
	announced  bool
}
