package consensus_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/vfs"

	"shoal/consensus"
	"shoal/consensus/consensustest"
)

// TestASilentVoterKeepsNobodyFromHandingOver: a host without power refuses nothing, so a request to it hangs. The leader's shards go to the third
// voter all the same, whichever of the two is asked first.
func TestASilentVoterKeepsNobodyFromHandingOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const shards = 9
		var dark atomic.Bool
		network, hosts := consensustest.NewNetwork(), map[string]*consensus.Host{}
		for _, peer := range []string{"a", "b", "c"} {
			hosts[peer] = network.Open(t, peer, "/shoal", func(c *consensus.Config) {
				c.FS, c.DataShards = vfs.NewMem(), shards-1
				c.Dial = func(ctx context.Context, to, service string) (net.Conn, error) {
					if to == "c" && service == consensus.ServiceStore && dark.Load() {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					return network.Dial(ctx, peer, to, service)
				}
			})
		}
		a := hosts["a"]
		consensustest.Found(t, a)
		for shard := range uint64(shards) {
			place(t, a, shard, voters("a", "b", "c")...)
			if !a.Leads(shard) {
				t.Fatalf("the founder does not lead shard %d", shard)
			}
		}
		dark.Store(true)
		network.Cut("a", "c")
		network.Cut("b", "c")
		a.DropPeer("c")

		begun := time.Now()
		a.HandOver(t.Context())
		if took := time.Since(begun); took > 500*time.Millisecond {
			t.Errorf("handing over took %s", took)
		}
		for shard := range uint64(shards) {
			if !hosts["b"].Leads(shard) {
				t.Errorf("shard %d is led by %q", shard, status(a, shard).Leader)
			}
		}
	})
}

// TestTransferWaitsForTheTargetToCatchUp: raft drops all proposals while it waits for a transfer's target.
func TestTransferWaitsForTheTargetToCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts, disks := consensustest.NewNetwork(), map[string]*consensus.Host{}, map[string]*consensustest.Disk{}
		for _, peer := range []string{"a", "b", "c"} {
			disks[peer] = consensustest.NewDisk()
			hosts[peer] = network.Open(t, peer, "/shoal", func(c *consensus.Config) { c.FS = disks[peer].FS() })
		}
		a := hosts["a"]
		consensustest.Found(t, a)
		place(t, a, 1, voters("a", "b", "c")...)
		place(t, a, 2, voters("a", "b", "c")...)
		synctest.Wait()
		disks["c"].Stall()
		mustPut(t, a, 2, "k", "v") // blocks c, whose log of shard 1 is still complete
		synctest.Wait()

		transferred := make(chan error, 1)
		go func() { transferred <- a.TransferLeadership(within(t, timeout), 1, "c") }()
		for range 20 {
			time.Sleep(20 * time.Millisecond)
			begun := time.Now()
			mustPut(t, a, 1, "k", "v")
			if time.Since(begun) > 0 {
				t.Errorf("a write waited for %s of simulated time", time.Since(begun))
			}
		}
		a.HandOver(t.Context())
		if !hosts["b"].Leads(1) || !hosts["b"].Leads(2) {
			t.Errorf("after the handover: %+v", a.Status())
		}
		disks["c"].Resume()
		if err := errors.Join(<-transferred, hosts["b"].TransferLeadership(within(t, timeout), 1, "c")); err != nil {
			t.Fatal(err)
		}
	})
}
