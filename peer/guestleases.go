package peer

import (
	"context"
	"sync"
	"time"

	"shoal/consensus"
)

// guestLeases is heartbeat.Guests.
type guestLeases struct {
	*server

	mu     sync.Mutex
	voters []string
	read   time.Time
}

// GuestNode implements heartbeat.Guests.
func (g *guestLeases) GuestNode(peerID string) string {
	record, _ := g.guests.ByID(peerID)
	return record.Name
}

// KeyGeneration implements heartbeat.Guests.
func (g *guestLeases) KeyGeneration() uint64 { return g.Self.Cluster().Generation }

// MetaVoters implements heartbeat.Guests. During an election every guest asks twice a second, so the result is kept for a second.
func (g *guestLeases) MetaVoters(ctx context.Context) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.read) < time.Second {
		return g.voters
	}
	ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	status, _ := g.host.Where(ctx, consensus.MetaShard) // with an error, the status is the last known one
	var voters []string
	for _, replica := range status.Replicas() {
		if member, _ := g.members.Member(replica.Peer); replica.Voter && !member.Tags.Witness {
			voters = append(voters, replica.Peer)
		}
	}
	g.voters, g.read = voters, time.Now()
	return voters
}
