package consensus_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/vfs"

	"shoal/consensus"
	"shoal/consensus/consensustest"
)

// threeVoters returns hosts in virtual time, of which "a" leads the meta shard.
func threeVoters(t *testing.T) (*consensustest.Network, map[string]*consensus.Host) {
	network, hosts, begun := consensustest.NewNetwork(), map[string]*consensus.Host{}, time.Now()
	for _, peer := range []string{"a", "b", "c"} {
		hosts[peer] = network.Open(t, peer, "/shoal", func(c *consensus.Config) {
			c.FS = vfs.NewMem()
			c.DataShards = 1
			c.Elapsed = func() time.Duration { return time.Since(begun) }
		})
	}
	consensustest.Found(t, hosts["a"])
	if authority := hosts["a"].Authority(consensus.MetaShard); !authority.Unopposed() || authority.Confirm(t.Context()) != nil {
		t.Fatal("the only voter has no authority")
	}
	place(t, hosts["a"], consensus.MetaShard, voters("a", "b", "c")...)
	if !hosts["a"].Leads(consensus.MetaShard) {
		t.Fatal("the founder does not lead")
	}
	return network, hosts
}

func TestAuthorityExpiresWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts := threeVoters(t)
		if err := hosts["b"].Authority(consensus.MetaShard).Confirm(t.Context()); !errors.Is(err, consensus.ErrNotLeader) {
			t.Errorf("a follower's authority: %v", err)
		}
		authority := hosts["a"].Authority(consensus.MetaShard)
		if authority.Within(time.Hour) || authority.Unopposed() {
			t.Error("one of three voters has authority without asking")
		}
		if err := authority.Confirm(t.Context()); err != nil || !authority.Within(time.Second) {
			t.Fatalf("the leader's authority: %v", err)
		}
		network.Cut("a", "b")
		network.Cut("a", "c")
		time.Sleep(time.Second)
		if err := authority.Confirm(t.Context()); err == nil || authority.Within(time.Second) {
			t.Errorf("an isolated leader keeps its authority: %v", err)
		}
	})
}

// A follower's reads are confirmed too, by its leader. And a later term of the same replica does not revive what was decided in an earlier one.
func TestAuthorityEndsWithItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, hosts := threeVoters(t)
		authority := hosts["a"].Authority(consensus.MetaShard)
		for _, move := range [][2]string{{"a", "b"}, {"b", "a"}} {
			if err := hosts[move[0]].TransferLeadership(t.Context(), consensus.MetaShard, move[1]); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if err := authority.Confirm(t.Context()); !errors.Is(err, consensus.ErrNotLeader) || authority.Within(time.Hour) {
				t.Errorf("while %s leads: %v", move[1], err)
			}
		}
		if err := hosts["a"].Authority(consensus.MetaShard).Confirm(t.Context()); err != nil {
			t.Errorf("in the new term: %v", err)
		}
	})
}

func TestStoppingHostsDeclineLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, hosts := threeVoters(t)
		term := status(hosts["a"], consensus.MetaShard).Term
		hosts["a"].DeclineLeadership()
		hosts["b"].DeclineLeadership()
		hosts["a"].HandOver(t.Context())
		time.Sleep(time.Second)
		hosts["c"].DeclineLeadership()
		hosts["c"].HandOver(t.Context())
		if got := status(hosts["c"], consensus.MetaShard); !got.Leading || got.Term != term+1 {
			t.Errorf("%q leads after %d elections, want c after one", got.Leader, got.Term-term)
		}
	})
}
