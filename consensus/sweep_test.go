package consensus_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

// TestExpiredKeysGoByTheClustersClock: the leader's own clock is 30 s behind the others', by which the key was written.
func TestExpiredKeysGoByTheClustersClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const behind = 30 * time.Second
		time.Sleep(time.Until(store.Epoch.Add(time.Hour))) // virtual time begins before the first revision
		host := consensustest.NewNetwork().Open(t, "late", t.TempDir(), func(c *consensus.Config) {
			inMemory(c)
			c.DataShards = 1
			c.Now = func() time.Time { return time.Now().Add(-behind) }
			c.Offset = func() (time.Duration, bool) { return -behind, true }
		})
		consensustest.Found(t, host)
		put := store.Op{Key: "k", Value: []byte("v"), Expires: time.Now().Add(time.Second).UnixMilli()}
		if _, err := host.Propose(t.Context(), 1, store.Transaction{Ops: []store.Op{put}}); err != nil {
			t.Fatal(err)
		}
		polling.Until(t, 50*time.Millisecond, behind/2, "the key is gone", func(ctx context.Context) error {
			_, found, _, err := host.Get(ctx, 1, "k", consensus.Local)
			if err == nil && found {
				err = errors.New("it is still there")
			}
			return err
		})
	})
}
