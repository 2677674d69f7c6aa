package consensus_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
)

// TestWhatWaitsForALostPeerGoesElsewhere lets a peer without a replica watch and write while those that it is connected with fall silent
// without a word, as machines do that lose their power: as soon as they are known to be lost, both go on over new connections.
func TestWhatWaitsForALostPeerGoesElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts, _ := trio(t, inMemory)
		h := network.Open(t, "d", t.TempDir(), func(c *consensus.Config) {
			inMemory(c)
			c.DataShards = 1
		})
		first := mustPut(t, h, 1, "/w/start", "v")
		watch, err := h.Watch(within(t, 2*timeout), 1, consensus.WatchOptions{Prefix: "/w/", After: first})
		if err != nil {
			t.Fatal(err)
		}
		mustPut(t, hosts["a"], 1, "/w/before", "v")
		if events := <-watch.Events(); len(events) != 1 || events[0].Key != "/w/before" {
			t.Fatalf("sees %v", events)
		}
		network.Stall("d")
		written := make(chan error, 1)
		go func() {
			_, err := h.Propose(within(t, 2*timeout), 1, store.Transaction{Ops: []store.Op{{Key: "/w/after", Value: []byte("v")}}})
			written <- err
		}()
		select {
		case events := <-watch.Events():
			t.Fatalf("sees %v over a dead connection", events)
		case err := <-written:
			t.Fatalf("a write over a dead connection: %v", err)
		case <-time.After(300 * time.Millisecond):
		}
		begun := time.Now()
		for peer := range hosts {
			h.DropPeer(peer)
		}
		if err := <-written; err != nil {
			t.Error(err)
		}
		if events := <-watch.Events(); len(events) != 1 || events[0].Key != "/w/after" {
			t.Errorf("sees %v", events)
		}
		// An attempt times out after 2.5 s, and a connection after 13.
		if took := time.Since(begun); took > 2*time.Second {
			t.Errorf("that took %s", took)
		}
	})
}

// A dial that outlasts the requests that wait for it is not restarted: an overloaded peer would do nothing but handshakes.
func TestASlowHandshakeComesToItsEnd(t *testing.T) {
	network, hosts, _ := trio(t, nil)
	mustPut(t, hosts["a"], 1, "k", "v")
	d := network.Open(t, "d", t.TempDir(), func(c *consensus.Config) {
		c.DataShards = 1
		c.Dial = func(ctx context.Context, to, service string) (net.Conn, error) {
			select {
			case <-ctx.Done():
				return nil, ctx.Err()
			case <-time.After(3 * time.Second):
				return network.Dial(ctx, "d", to, service)
			}
		}
	})
	mustGet(t, d, 1, "k", "v")
}
