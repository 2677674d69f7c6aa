package noderpc

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/runtime/stats"
)

// UsagePath reports the resource usage of a node and its pods.
const UsagePath = "/usage"

const (
	// usageTTL is how long another node's response is cached. Its metrics change only every stats.UseInterval.
	usageTTL = stats.UseInterval / 2
	// usageTimeout bounds one request. A node that does not respond in time has no metrics.
	usageTimeout = 2 * time.Second
	// usageParallel bounds the concurrent requests.
	usageParallel = 32
)

// Usages fetches the resource usage of nodes, and caches it briefly. Only Ask must be set.
type Usages struct {
	// Ask fetches the usage of the node with a name.
	Ask func(ctx context.Context, node string) (stats.Use, error)

	mu     sync.Mutex
	cached map[string]cachedUse
}

type cachedUse struct {
	use stats.Use
	at  time.Time
}

// Of returns the usage of the named nodes. It omits unreachable nodes.
func (u *Usages) Of(ctx context.Context, nodes []string) map[string]stats.Use {
	var mu sync.Mutex
	found := map[string]stats.Use{}
	var group errgroup.Group
	group.SetLimit(usageParallel)
	for _, node := range nodes {
		group.Go(func() error {
			if use, ok := u.one(ctx, node); ok {
				mu.Lock()
				defer mu.Unlock()
				found[node] = use
			}
			return nil
		})
	}
	_ = group.Wait() // the functions return no error
	return found
}

func (u *Usages) one(ctx context.Context, node string) (stats.Use, bool) {
	now := time.Now()
	u.mu.Lock()
	cached, ok := u.cached[node]
	u.mu.Unlock()
	if ok && now.Sub(cached.at) < usageTTL {
		return cached.use, true
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	use, err := u.Ask(ctx, node)
	if err != nil || use.At.IsZero() {
		return use, false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.cached == nil {
		u.cached = map[string]cachedUse{}
	}
	for name, old := range u.cached {
		if now.Sub(old.at) > time.Minute {
			delete(u.cached, name)
		}
	}
	u.cached[node] = cachedUse{use, now}
	return use, true
}
