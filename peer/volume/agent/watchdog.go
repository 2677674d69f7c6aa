package agent

import (
	"context"
	"time"

	"shoal/internal/hang"
	"shoal/runtime/containerd/embedded"
	"shoal/runtime/replvol/control"
)

// Unresponsive returns for how long the volume server has not responded, or 0.
func (h *Host) Unresponsive() time.Duration { return h.watchdog.Unresponsive() }

// killIfHung pings the volume server until ctx ends. The supervisor of a killed server starts the next one, which takes over the attachments.
func (h *Host) killIfHung(ctx context.Context) {
	h.watchdog.Run(ctx, hang.Target{Name: embedded.Volumes, Hangs: h.serverHangs, Log: h.Log, PID: func() int {
		return h.Cgroup.Find(control.RoleServe, "--root", h.Root)
	}})
}

// serverHangs implements hang.Target. The ping is a query for the I/O counters. If the connection is lost, the hello on
// the next one is the response.
func (h *Host) serverHangs(ctx context.Context) bool {
	h.mu.Lock()
	if h.noServer {
		h.mu.Unlock()
		return false
	}
	h.lastIOQuery++
	_ = h.send(control.Order{QueryIO: h.lastIOQuery}) // on failure superviseServer reconnects
	responded := make(chan struct{})
	h.responded = responded
	h.mu.Unlock()
	select {
	case <-responded:
	case <-ctx.Done():
	}
	return false
}

// endPing ends the wait of serverHangs. The caller has the lock.
func (h *Host) endPing() {
	if h.responded != nil {
		close(h.responded)
		h.responded = nil
	}
}
