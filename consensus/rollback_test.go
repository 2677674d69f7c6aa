package consensus_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
)

// poweredTrio returns three voters of two shards, which the first one leads.
func poweredTrio(t *testing.T) (*consensustest.Network, []*powered) {
	network := consensustest.NewNetwork()
	network.SetLag(0) // the commit index that a follower has seen proves its leader's rollback
	peers := []*powered{newPowered(t, "a"), newPowered(t, "b"), newPowered(t, "c")}
	for _, p := range peers {
		p.start(t, network)
	}
	consensustest.Found(t, peers[0].host)
	for shard := range uint64(2) {
		place(t, peers[0].host, shard, voters("a", "b", "c")...)
		for _, p := range peers {
			settled(t, p.host, shard, voters("a", "b", "c")...)
		}
	}
	mustPut(t, peers[0].host, 0, "k", "before")
	mustPut(t, peers[0].host, 1, "k", "before")
	synctest.Wait()
	return network, peers
}

// snapshot makes the next power failure roll the disk back to its present state.
func (p *powered) snapshot() { p.fs.SetIgnoreSyncs(true) }

func TestRollbackRebuildsAllReplicas(t *testing.T) {
	for victim, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, peers := poweredTrio(t)
				p := peers[victim]
				for round := range 2 { // unlike a damaged replica, also twice within an hour
					value := fmt.Sprint("round ", round)
					old := p.host.Status()
					p.snapshot()
					mustPut(t, p.host, 1, "k", value)
					synctest.Wait()
					p.fail(network, peers)
					p.end(t)
					network.Heal()
					p.start(t, network)
					renewed(t, p.host, 1, old[1].ReplicaID, "k", value)
					renewed(t, p.host, 0, old[0].ReplicaID, "k", "before")
					if !p.host.RolledBack() || peers[2].host.RolledBack() {
						t.Fatalf("rolled back: the victim %t, another host %t", p.host.RolledBack(), peers[2].host.RolledBack())
					}
					if err := p.host.AcknowledgeRollback(); err != nil || p.host.RolledBack() {
						t.Fatalf("still rolled back after the acknowledgement: %v", err)
					}
					synctest.Wait()
				}
			})
		})
	}
}

// TestRollbackElectsNoLeaderWithoutACommittedEntry: a and b commit an entry that c lacks. Then a forgets the entry while b is down. c knows only
// that a has also forgotten an entry of another shard.
func TestRollbackElectsNoLeaderWithoutACommittedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, peers := poweredTrio(t)
		a, b, c := peers[0], peers[1], peers[2]
		old := status(a.host, 1).ReplicaID
		a.snapshot()
		mustPut(t, a.host, 0, "k", "seen by all")
		synctest.Wait()
		network.Cut("a", "c")
		mustPut(t, a.host, 1, "k", "committed")
		b.fail(network, peers)
		a.end(t)
		b.end(t)
		network.Heal()
		a.start(t, network)
		if kv, _, _, err := c.host.Get(within(t, 5*time.Second), 1, "k", consensus.Linearizable); err == nil {
			t.Fatalf("the shard has a quorum, and reads %q", kv.Value)
		}
		if why := status(a.host, 1).Quarantine; !strings.Contains(why, "rolled back") {
			t.Errorf("the quarantine's reason is %q", why)
		}
		b.start(t, network)
		renewed(t, a.host, 1, old, "k", "committed")
	})
}

func TestRollbackOfALearnerSparesTheOnlyVoterOfAnotherShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, voter, other := voterAndCopy(t)
		place(t, other.host, 0, shardmap.Want{Peer: other.name, Voter: true})
		meta := status(other.host, 0).ReplicaID
		synctest.Wait()
		other.snapshot()
		mustPut(t, voter.host, 1, "k", "after")
		synctest.Wait()
		other.fail(network, []*powered{voter})
		other.end(t)
		network.Heal()
		other.start(t, network)
		eventually(t, "the learner is rebuilt", other.has("after"))
		if s := status(other.host, 0); s.ReplicaID != meta || !other.host.RolledBack() {
			t.Errorf("rolled back: %t; the meta shard is %+v", other.host.RolledBack(), s)
		}
	})
}

func TestRollbackIsNotInferredFromAPowerFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, peers := poweredTrio(t)
		for _, p := range peers {
			p.fail(network, peers)
			p.end(t)
			network.Heal()
			p.start(t, network)
			mustPut(t, p.host, 1, "k", p.name)
			eventually(t, "the replica follows", p.has(p.name))
			if p.host.RolledBack() {
				t.Errorf("%s: %+v", p.name, p.host.Status())
			}
		}
	})
}

// TestRollbackIsFoundInAHeartbeat: a replica that is newer than the snapshot starts empty under its old ID, so no receipt applies to it.
func TestRollbackIsFoundInAHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, voter, other := consensustest.NewNetwork(), newPowered(t, "voter"), newPowered(t, "other")
		voter.start(t, network)
		other.start(t, network)
		consensustest.Found(t, voter.host)
		other.snapshot()
		place(t, voter.host, 1, shardmap.Want{Peer: voter.name, Voter: true}, shardmap.Want{Peer: other.name})
		mustPut(t, voter.host, 1, "k", "v")
		eventually(t, "the learner follows", other.has("v"))
		synctest.Wait()
		other.fail(network, []*powered{voter})
		other.end(t)
		network.Heal()
		other.start(t, network)
		eventually(t, "the learner is rebuilt", func() error { return errors.Join(other.has("v")(), other.host.Failed(within(t, time.Millisecond))) })
	})
}
