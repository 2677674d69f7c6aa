package fleet

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"shoal/internal/cputime"
)

// TestIdlePeers logs the CPU cost of an idle peer, which equals its cost on a real host without the kernel's share. SHOAL_FLEET_PEERS=9 and
// SHOAL_FLEET_FOR=1h are for profiling; the default of one virtual minute is cheap.
func TestIdlePeers(t *testing.T) {
	peers, dir := peersWanted(t, 1), t.TempDir()
	var used, took time.Duration
	virtual := virtualWanted(t, time.Minute)
	synctest.Test(t, func(t *testing.T) {
		f := Open(dir, 1, peerLog)
		defer f.Close()
		ctx, cancel := context.WithTimeout(context.Background(), virtual+time.Hour)
		defer cancel()
		if err := f.Grow(ctx, peers); err != nil {
			t.Error(err)
			return
		}
		time.Sleep(20 * time.Second)
		before, begun := cputime.Used(), realTime(t)
		time.Sleep(virtual)
		used, took = cputime.Used()-before, realTime(t)-begun
	})
	t.Logf("%d idle peers: %.0f ms of CPU a peer and virtual minute, %.0f times as fast as real time", peers, used.Seconds()*1000/float64(peers)/virtual.Minutes(), virtual.Seconds()/took.Seconds())
}

// realTime reads the host's clock, bypassing the bubble.
func realTime(t *testing.T) time.Duration {
	var now syscall.Timeval
	if err := syscall.Gettimeofday(&now); err != nil {
		t.Fatal(err)
	}
	return time.Duration(now.Nano())
}
