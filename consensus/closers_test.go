package consensus

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"shoal/consensus/store"
)

// TestConcurrentClosesShareEntries: all calls that arrive while an entry is in flight share the next entry.
func TestConcurrentClosesShareEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := closers{serve: func(f func()) bool { go f(); return true }}
		entries := 0
		gate := make(chan struct{})
		do := func(_ context.Context, _ uint64, upTo store.Revision) (store.Revision, error) {
			entries++
			<-gate
			return upTo, nil
		}
		var calls sync.WaitGroup
		call := func(upTo store.Revision) {
			calls.Go(func() {
				at, err := c.close(t.Context(), 1, upTo, do)
				if err != nil || at < upTo {
					t.Errorf("close %v: %v, %v", upTo, at, err)
				}
			})
		}
		call(1)
		synctest.Wait()
		for i := range store.Revision(50) {
			call(2 + i)
		}
		synctest.Wait()
		close(gate)
		calls.Wait()
		if entries != 2 {
			t.Errorf("51 calls made %d entries", entries)
		}
	})
}
