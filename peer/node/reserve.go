package node

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"shoal/internal/atomicfile"
	"shoal/runtime/stats"
)

// keepsSmallReserve reports whether the node in dir first ran before 0.4. Such a node keeps its default memory reserve of 100 MiB: it may be full,
// and with a larger reserve its pods would not fit again after a reboot or a rollout. A new node leaves a marker.
func keepsSmallReserve(dir string) (bool, error) {
	marker := filepath.Join(dir, "large-reserve")
	if _, err := os.Stat(marker); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if _, err := os.Stat(filepath.Join(dir, "pods")); !errors.Is(err, fs.ErrNotExist) { // the agent of every release creates it
		return true, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return false, err
	}
	return false, atomicfile.Write(marker, nil, atomicfile.Volatile) // if it is lost, the reserve is merely small
}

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
