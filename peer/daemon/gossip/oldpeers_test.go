package gossip

import (
	"testing"
	"testing/synctest"

	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/pki"
)

func TestOldPeersAreRefusedUntilTheyAreUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var roster membership.Table
		var old OldPeers
		set := func(id string, status membership.Status, level protocol.Level) {
			roster.Set(membership.Member{PeerID: id, Name: id, Status: status, Tags: membership.Tags{Level: level}})
			synctest.Wait()
		}
		set("down", membership.Failed, 0)
		closings := 0
		go func() { _ = old.Run(t.Context(), &roster, func() { closings++ }) }()
		synctest.Wait()
		set("last", membership.Alive, protocol.Oldest)
		set("returned", membership.Alive, 0)
		for id, want := range map[string]bool{"down": true, "returned": true, "last": false, "unknown": false} {
			if err := old.Refuse(id, "shoal/raft"); (err != nil) != want {
				t.Errorf("%s: got %v, want a refusal: %t", id, err, want)
			}
		}
		if closings != 2 {
			t.Errorf("open connections were closed %d times, want once for each old peer", closings)
		}
		for _, name := range []string{service, pki.ReturnService} {
			if err := old.Refuse("returned", name); err != nil {
				t.Errorf("without %s it cannot say that it was upgraded: %v", name, err)
			}
		}
		set("returned", membership.Alive, protocol.Current)
		if err := old.Refuse("returned", "shoal/raft"); err != nil {
			t.Errorf("after its upgrade: %v", err)
		}
	})
}
