package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
)

// admins are clients of the peers' administration sockets, by data directory.
var admins sync.Map

// status returns a peer's status. Tests poll it often, and each start of the peer's binary would cost a quarter of a second of CPU time.
// So it calls the peer's socket, as that binary does.
func status(t testing.TB, peer *lab.Peer) (*adminapi.Status, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	client, _ := admins.LoadOrStore(peer.Dir, adminapi.NewClient(filepath.Join(peer.Dir, "peer.sock")))
	return client.(*adminapi.Client).Status(ctx)
}

// awaitStatus waits until a peer's status is as wanted.
func awaitStatus(t testing.TB, peer *lab.Peer, what string, check func(s *adminapi.Status) error) {
	t.Helper()
	polling.Until(t, often, 2*soon, peer.Name+": "+what, func(context.Context) error {
		s, err := status(t, peer)
		if err != nil {
			return err
		}
		return check(s)
	})
}

// settledOn says whether every shard has a leader, so many voters and nothing left to do.
func settledOn(shards, voters int) func(*adminapi.Status) error {
	return func(s *adminapi.Status) error {
		if len(s.Shards) != shards || !s.Ready || len(s.Problems) > 0 {
			return fmt.Errorf("%d shards, ready %v, problems %v", len(s.Shards), s.Ready, s.Problems)
		}
		for _, shard := range s.Shards {
			if len(shard.Voters) != voters || shard.Leader == "" || len(shard.Missing)+len(shard.Moves) > 0 {
				return fmt.Errorf("shard %d is %+v", shard.Shard, shard)
			}
		}
		return nil
	}
}

// awaitShards waits until every shard has a leader and the wanted numbers of voters and other copies.
func awaitShards(t testing.TB, peer *lab.Peer, voters, others int) {
	t.Helper()
	polling.Until(t, often, 2*soon, fmt.Sprintf("every shard has %d voters and %d other copies", voters, others), func(context.Context) error {
		s, err := status(t, peer)
		if err != nil {
			return err
		}
		if len(s.Shards) != 9 {
			return fmt.Errorf("%d shards", len(s.Shards))
		}
		for _, shard := range s.Shards {
			if len(shard.Voters) != voters || len(shard.NonVoters) != others || shard.Leader == "" {
				return fmt.Errorf("shard %d has voters %v, others %v and leader %q", shard.Shard, shard.Voters, shard.NonVoters, shard.Leader)
			}
		}
		return nil
	})
}

// peerByID finds the peer that a status means.
func (c *cluster) peerByID(s *adminapi.Status, id string) *lab.Peer {
	for _, member := range s.Peers {
		for _, peer := range c.Peers {
			if member.PeerID == id && member.Name == peer.Name {
				return peer
			}
		}
	}
	return nil
}

func (c *cluster) peerNamed(name string) *lab.Peer {
	return c.Peers[slices.IndexFunc(c.Peers, func(p *lab.Peer) bool { return p.Name == name })]
}

// metaLeader is the peer that leads the meta shard.
func (c *cluster) metaLeader(t testing.TB) *lab.Peer {
	t.Helper()
	var leader *lab.Peer
	awaitStatus(t, c.Peers[0], "knows the meta leader", func(s *adminapi.Status) error {
		for _, peer := range c.Peers {
			for _, known := range s.Peers {
				if known.PeerID == s.Shards[0].Leader && known.Name == peer.Name {
					leader = peer
					return nil
				}
			}
		}
		return fmt.Errorf("it is %q", s.Shards[0].Leader)
	})
	return leader
}
