package meta

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
)

// Every peer reads the endpoints when they change, and nodes often join in groups. So after a write, additions wait for restEach per endpoint, and at
// most for restMax. A removal is written at once.
const (
	restEach = 300 * time.Millisecond
	restMax  = 30 * time.Second
)

// verifyEvery is how often unchanged endpoints are compared with the store. They are in a data shard, where the term of the meta shard is no
// condition, so a deposed leader may have written them last.
const verifyEvery = time.Minute

// endpoints maintains the endpoints of the kubernetes Service. It has its own goroutine, because they are in a data shard. Writes block while that
// shard has no quorum, and the decisions on node liveness must continue.
type endpoints struct {
	api    API
	latest chan []netip.AddrPort // buffers only the latest offer
	log    *slog.Logger
}

// offer passes the serving peers. One goroutine must call it repeatedly, because a failed or delayed write is not remembered.
func (e endpoints) offer(peers []netip.AddrPort) {
	select {
	case <-e.latest:
	default:
	}
	e.latest <- peers // cannot block: there is only one sender
}

// Run writes each offer that differs from the stored endpoints, until ctx is canceled.
func (e endpoints) Run(ctx context.Context) error {
	var advertised []netip.AddrPort
	var rested, verified time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case peers := <-e.latest:
			if len(peers) == 0 || slices.Equal(peers, advertised) && time.Since(verified) < verifyEvery {
				continue
			}
			if time.Now().Before(rested) && sets.New(peers...).HasAll(advertised...) {
				continue
			}
			if err := e.api.SetKubernetesEndpoints(ctx, peers); err == nil {
				if !slices.Equal(peers, advertised) {
					rested = time.Now().Add(min(restEach*time.Duration(len(peers)), restMax))
				}
				advertised = peers
				verified = time.Now()
			} else if ctx.Err() == nil {
				e.log.Warn("the endpoints of the kubernetes Service could not be written", "error", err)
			}
		}
	}
}
