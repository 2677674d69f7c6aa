package consensus_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/internal/testkit/safety"
)

// recoveredAlone returns a cluster whose shards were all recovered on a, without b and c, the majority of the former groups.
func recoveredAlone(t *testing.T) (network *consensustest.Network, a *consensus.Host, dirs map[string]string) {
	network, hosts, dirs := trio(t, nil)
	mustPut(t, hosts["a"], 1, "k", "old")
	for _, peer := range []string{"b", "c"} {
		crash(t, network, hosts[peer], peer, "a", "b", "c")
	}
	losses(t, hosts["a"], 0, 1)
	if err := hosts["a"].Recover(within(t, timeout), []uint64{0, 1}); err != nil {
		t.Fatal(err)
	}
	a = reopen(t, network, hosts["a"], "a", dirs["a"])
	mustPut(t, a, 1, "k", "new")
	eventually(t, "the recovery ends", func() error {
		if consensus.Recovering(a, 0) || consensus.Recovering(a, 1) {
			return errors.New("not yet")
		}
		return nil
	})
	network.Heal()
	return network, a, dirs
}

// returnFormerVoters starts b and c with a seed, and requires that none of their former replicas runs.
func returnFormerVoters(t *testing.T, network *consensustest.Network, dirs map[string]string, seed string) (b *consensus.Host) {
	t.Helper()
	for _, peer := range []string{"c", "b"} {
		b = network.Open(t, peer, dirs[peer], func(c *consensus.Config) { c.Seeds = []string{"b", "c", "gone", seed} })
		for shard := range uint64(2) {
			if s := status(b, shard); s.Local {
				t.Error(safety.LostData.Errorf("%s runs its former replica: %+v", peer, s))
			}
		}
	}
	return b
}

func TestFormerVotersServeNothing(t *testing.T) {
	network, a, dirs := recoveredAlone(t)
	b := returnFormerVoters(t, network, dirs, "a")
	mustGet(t, b, 1, "k", "new")
	mustPut(t, b, 1, "k", "newer")
	mustGet(t, a, 1, "k", "newer")
}

// hang is a dial to a host without power.
func hang(ctx context.Context) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// After a power cut, all hosts start at once.
func TestAHostRespondsDuringItsOwnRollCall(t *testing.T) {
	network, a, dirs := recoveredAlone(t)
	if err := a.Shutdown(within(t, timeout)); err != nil {
		t.Fatal(err)
	}
	calling, opened := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer close(opened)
		network.Open(t, "a", dirs["a"], func(c *consensus.Config) {
			dial := c.Dial
			c.Seeds = []string{"dead"}
			c.Dial = func(ctx context.Context, peer, service string) (net.Conn, error) {
				if peer != "dead" {
					return dial(ctx, peer, service)
				}
				calling <- struct{}{}
				return hang(ctx)
			}
		})
	}()
	select {
	case <-calling:
	case <-opened:
		t.Fatal("a has called no seed")
	}
	b := returnFormerVoters(t, network, dirs, "a")
	<-opened
	mustGet(t, b, 1, "k", "new")
}

func TestRollCallKeepsMembers(t *testing.T) {
	network, hosts, dirs := trio(t, nil)
	mustPut(t, hosts["a"], 1, "k", "v")
	was := status(hosts["b"], 1).ReplicaID
	for _, h := range hosts {
		if err := h.Shutdown(within(t, timeout)); err != nil {
			t.Fatal(err)
		}
	}
	// The first host reaches nobody, the second a group without a leader, and the third one with a leader. "gone" never responds.
	for _, peer := range []string{"a", "b", "c"} {
		hosts[peer] = network.Open(t, peer, dirs[peer], func(c *consensus.Config) { c.Seeds = []string{"a", "b", "c", "gone"} })
		if s := status(hosts[peer], 1); !s.Local {
			t.Fatalf("%s has not started its replica: %+v", peer, s)
		}
		if peer != "a" {
			mustGet(t, hosts[peer], 1, "k", "v")
		}
	}
	if now := status(hosts["b"], 1).ReplicaID; now != was {
		t.Errorf("replica %d was replaced by %d", was, now)
	}
}
