package peer

import (
	"context"
	"time"

	"shoal/peer/node"
)

// handOver hands everything over that this peer leads, while it still serves: a planned stop is then not noticed. The others are told that it
// will be back, and that it is not to lead until then.
func (s *server) handOver() {
	s.host.DeclineLeadership()
	s.endPods(func(ctx context.Context) {
		// Later the network is gone, and the other copies with it.
		if err := s.copies.Sync(ctx); err != nil {
			s.log.Warn("data that pods have not synced may be missing from their replicated volumes", "error", err)
		}
	})
	if s.end.left.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	s.announceRestart(ctx)
	s.host.HandOver(ctx)
}

func (s *nodeHost) announceRestart(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := s.node.AnnounceRestart(ctx); err != nil {
		s.log.Warn("the restart could not be announced: pods here may be replaced", "error", err)
	}
}

// endPods ends this host's pods, and then calls ended, if the host itself shuts down. They outlive a peer that merely ends.
func (s *nodeHost) endPods(ended func(context.Context)) {
	if s.Config.Shutdown.Total <= 0 || s.Config.Machine.Simulated() || !node.HostShutsDown() {
		return
	}
	s.log.Info("the host is shutting down: terminating its pods", "within", s.Config.Shutdown.Total)
	ctx, cancel := context.WithTimeout(context.Background(), s.Config.Shutdown.Total+shutdownTimeout)
	defer cancel()
	s.node.ShutDown(ctx, s.Config.Shutdown)
	ended(ctx)
}
