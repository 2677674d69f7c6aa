package fleet

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestGossipSaysWhoIsBare checks the gossip tag of peers without replicas. A former quorum would not query a replica holder that it took for bare,
// and would then continue beside the recovered shard.
func TestGossipSaysWhoIsBare(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Epoch)) // a bubble begins in 2000
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		f := Open(dir, 1, peerLog)
		defer f.Close()
		if err := f.Grow(ctx, 3); err != nil {
			t.Fatal(err)
		}
		until(t, time.Minute, "every shard has three voters", func() error { return f.votersAre(3) })
		until(t, 5*time.Second, "no holder is bare", func() error { return bareAre(f) })
		newcomer := f.Add("")
		f.Start(newcomer)
		if err := f.AwaitReady(ctx, newcomer); err != nil {
			t.Fatal(err)
		}
		until(t, 2*time.Second, "the newcomer is bare", func() error { return bareAre(f, newcomer.Name) })
		until(t, 2*time.Minute, "it is given a replica", func() error {
			if !slices.ContainsFunc(f.replicas(), func(r replicaView) bool { return r.machine == newcomer.Name }) {
				return fmt.Errorf("%s has none", newcomer.Name)
			}
			return nil
		})
		until(t, 2*time.Second, "all have heard of that", func() error { return bareAre(f) })
	})
}

// bareAre checks which members each peer considers bare.
func bareAre(f *Fleet, want ...string) error {
	for _, m := range f.Machines() {
		inside, there := f.Inside(m)
		if !there {
			return fmt.Errorf("%s is not up", m.Name)
		}
		var bare []string
		for _, member := range inside.Members.Members() {
			if member.Tags.Bare {
				bare = append(bare, member.Name)
			}
		}
		if !slices.Equal(bare, want) {
			return fmt.Errorf("%s takes %v for bare", m.Name, bare)
		}
	}
	return nil
}
