package noderpc

import (
	"context"
	"net/http"
	"sync"
)

// QuarantinedPath reports a peer's quarantined replicas, with the reasons.
const QuarantinedPath = "/quarantined"

// QuarantinedHandler responds with the reasons by shard.
func QuarantinedHandler(own func() map[uint64]string) http.HandlerFunc {
	return Handler(func(*http.Request, struct{}) (map[uint64]string, error) { return own(), nil })
}

// Quarantined asks the given peers concurrently for their quarantined replicas, and returns the reasons by shard and peer. It omits a peer that does
// not respond before ctx is canceled.
func (c *Client) Quarantined(ctx context.Context, peers []string) map[uint64]map[string]string {
	found := map[uint64]map[string]string{}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, peer := range peers {
		all.Go(func() {
			var reasons map[uint64]string
			if c.Post(ctx, peer, QuarantinedPath, struct{}{}, &reasons) != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for shard, why := range reasons {
				if found[shard] == nil {
					found[shard] = map[string]string{}
				}
				found[shard][peer] = why
			}
		})
	}
	all.Wait()
	return found
}
