package node

import (
	"log/slog"

	"shoal/runtime/stats"
)

// podsLimit keeps all pods together within the node's allocatable memory, so that they cannot take the memory reserved for the peer.
type podsLimit struct {
	// runtime is nil on a simulated machine.
	runtime podsLimiter
	host    *stats.Host
	log     *slog.Logger
	failing bool
}

type podsLimiter interface{ LimitPods(memory uint64) error }

// apply sets the limit, and logs when that begins to fail.
func (l *podsLimit) apply() {
	if l.runtime == nil {
		return
	}
	allocatable := l.host.Allocatable()
	err := l.runtime.LimitPods(uint64(allocatable.Memory().Value()))
	if err != nil && !l.failing {
		l.log.Warn("cannot limit the pods to the node's allocatable memory yet", "error", err)
	}
	l.failing = err != nil
}
