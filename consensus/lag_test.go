package consensus_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
)

// In a test cluster, a follower's local read misses every write that the leader has just acknowledged. A linearizable read misses none.
func TestFollowersLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, hosts, _ := trio(t, inMemory)
		lead(t, hosts, "a", 1)
		eventually(t, "all replicas serve local reads", func() error {
			for peer, h := range hosts {
				if _, ready := h.Local(1); !ready {
					return fmt.Errorf("%s does not", peer)
				}
			}
			return nil
		})
		for i := range 20 {
			key := fmt.Sprint("k", i)
			mustPut(t, hosts["a"], 1, key, "v")
			time.Sleep(consensustest.Lag - time.Millisecond)
			for _, follower := range []string{"b", "c"} {
				if _, found, _, err := hosts[follower].Get(t.Context(), 1, key, consensus.Local); found || err != nil {
					t.Errorf("%s has applied write %d already: %v", follower, i, err)
				}
			}
			mustGet(t, hosts["b"], 1, key, "v")
		}
	})
}
