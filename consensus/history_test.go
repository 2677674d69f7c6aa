package consensus_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

// A shard to which nobody writes any more drops its history once that is too old, by
// one log entry, and then writes nothing further.
func TestIdleShardsForgetOldHistory(t *testing.T) {
	t.Parallel()
	host := consensustest.NewNetwork().Open(t, "peer-a", t.TempDir(), func(c *consensus.Config) {
		c.History = store.Limits{Age: 500 * time.Millisecond}
	})
	consensustest.Found(t, host)
	if _, err := host.Propose(t.Context(), 1, store.Transaction{Ops: []store.Op{{Key: "k", Value: []byte("v")}}}); err != nil {
		t.Fatal(err)
	}
	polling.Soon(t, "the history is gone", func(context.Context) error {
		if view, _ := host.Local(1); view.Oldest() != 0 {
			return fmt.Errorf("it reaches back to %v", view.Oldest().Time())
		}
		return nil
	})
	view, _ := host.Local(1)
	if _, found := view.Get("k"); !found {
		t.Error("the key went with its history")
	}
	// Two of the sweeps that could write come in this time.
	polling.Throughout(t, 100*time.Millisecond, 2500*time.Millisecond, "an idle shard stays", func() error {
		if now, _ := host.Local(1); now.Revision() != view.Revision() {
			return fmt.Errorf("it went from %v to %v", view.Revision(), now.Revision())
		}
		return nil
	})
}

func TestExportOfACompactedRevisionFails(t *testing.T) {
	t.Parallel()
	host := consensustest.NewNetwork().Open(t, "peer-a", t.TempDir(), func(c *consensus.Config) {
		c.History = store.Limits{Age: 500 * time.Millisecond}
	})
	consensustest.Found(t, host)
	old := mustPut(t, host, 1, "k", "old")
	mustPut(t, host, 1, "k", "new")
	polling.Soon(t, "the export fails with ErrCompacted", func(ctx context.Context) error {
		if err := host.Export(ctx, 1, old, func([]store.KV) error { return nil }); !errors.Is(err, consensus.ErrCompacted) {
			return errors.Join(errors.New("not compacted"), err)
		}
		return nil
	})
}
