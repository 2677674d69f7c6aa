package consensus_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
)

// TestRequestsThatNobodyAnswersTakeTurns counts attempts by how often the peer asks who is alive.
func TestRequestsThatNobodyAnswersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts, _ := trio(t, inMemory)
		mustPut(t, hosts["a"], 1, "k", "v")
		var attempts atomic.Int64
		d := network.Open(t, "d", t.TempDir(), func(c *consensus.Config) {
			inMemory(c)
			c.DataShards = 1
			c.Peers = func() []string { attempts.Add(1); return network.Peers() }
		})
		mustGet(t, d, 1, "k", "v")
		for name := range hosts {
			network.Cut("d", name)
		}
		const requests, span = 100, 4 * time.Second
		var all sync.WaitGroup
		for range requests {
			all.Go(func() {
				if kv, _, _, err := d.Get(within(t, 2*timeout), 1, "k", consensus.Linearizable); string(kv.Value) != "v" {
					t.Errorf("%q, %v", kv.Value, err)
				}
			})
		}
		time.Sleep(span)
		attempts.Store(0)
		begun := time.Now()
		time.Sleep(span)
		if rate := float64(attempts.Load()) / time.Since(begun).Seconds(); rate > requests {
			t.Errorf("%d requests make %.0f attempts a second", requests, rate)
		}
		network.Heal()
		all.Wait()
	})
}
