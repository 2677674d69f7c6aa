package consensus_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/internal/testkit/polling"
)

// A new replica is no reason to connect to every peer, and neither is one that has lost its leader.
func TestFewAreAskedAboutRemovals(t *testing.T) {
	network, hosts, _ := trio(t, nil)
	alive := []string{"a", "b", "c", "d"}
	for i := range 100 {
		alive = append(alive, fmt.Sprint("stranger-", i))
	}
	dialled := make([]atomic.Bool, len(alive))
	known := alive[:4] // until it has read who holds what
	var inSight atomic.Pointer[[]string]
	inSight.Store(&known)
	d := network.Open(t, "d", t.TempDir(), func(c *consensus.Config) {
		c.DataShards, c.Peers = 1, func() []string { return slices.Clip(*inSight.Load()) }
		c.Dial = func(ctx context.Context, peer, service string) (net.Conn, error) {
			dialled[slices.Index(alive, peer)].Store(true)
			return network.Dial(ctx, "d", peer, service)
		}
	})
	mustPut(t, d, 1, "k", "v")
	inSight.Store(&alive)
	few := func(when string) {
		polling.Throughout(t, 100*time.Millisecond, 3*time.Second, when, func() error {
			n := 0
			for i := range dialled {
				if dialled[i].Load() {
					n++
				}
			}
			if n > len(alive)/5 {
				return fmt.Errorf("%d of %d peers were dialled", n, len(alive))
			}
			return nil
		})
	}
	few("without a replica")
	place(t, hosts["a"], 1, voters("a", "b", "d")...)
	few("with a new replica")
	network.Cut("d", "a")
	network.Cut("d", "b")
	few("without a leader")
}

func TestWhoHoldsNoReplicaIsNotAskedAboutRemovals(t *testing.T) {
	var inSight atomic.Pointer[[]string]
	inSight.Store(&[]string{"a"})
	var bare, holder atomic.Bool
	a := consensustest.NewNetwork().Open(t, "a", t.TempDir(), func(c *consensus.Config) {
		c.DataShards, c.Peers = 1, func() []string { return *inSight.Load() }
		c.Bare = func(peer string) bool { return peer == "bare" }
		c.Dial = func(_ context.Context, peer, _ string) (net.Conn, error) {
			map[string]*atomic.Bool{"bare": &bare, "holder": &holder}[peer].Store(true)
			return nil, net.ErrClosed
		}
	})
	if err := a.Found(within(t, timeout)); err != nil {
		t.Fatal(err)
	}
	mustPut(t, a, 1, "k", "v")
	inSight.Store(&[]string{"a", "bare", "holder"})
	eventually(t, "the holder is asked", func() error {
		if !holder.Load() {
			return errors.New("not yet")
		}
		return nil
	})
	polling.Throughout(t, 100*time.Millisecond, 2*time.Second, "the other is left alone", func() error {
		if bare.Load() {
			return errors.New("it was dialled")
		}
		return nil
	})
}
