package consensus

import (
	"context"
	"slices"

	"shoal/consensus/store"
)

// largestNamespaces is how many namespaces the usage of a shard names.
const largestNamespaces = 64

// Usage returns a shard's size from any replica, without a quorum. It asks each live peer with a replica at most once. known is false if
// none reports the size.
func (c *client) Usage(ctx context.Context, shard uint64) (usage store.Usage, known bool) {
	if usage := c.replicas.usage(shard); usage != nil {
		return *usage, true
	}
	alive, voters := c.cfg.Peers(), c.catalog.Voters(shard)
	for _, peer := range c.routes.candidates(shard) {
		if !slices.Contains(alive, peer) || !slices.Contains(voters, peer) {
			continue
		}
		a, err := c.peers.askStatus(ctx, peer, call{Verb: verbStatus, Shard: shard, Usage: true})
		if err == nil && a.Usage != nil {
			return *a.Usage, true
		}
	}
	return store.Usage{}, false
}

// usage returns nil unless there is a local replica that has caught up.
func (s *replicas) usage(shard uint64) *store.Usage {
	view, here := s.Local(shard)
	if !here {
		return nil
	}
	return new(view.Usage(largestNamespaces))
}
