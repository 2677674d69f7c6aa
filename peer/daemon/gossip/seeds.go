package gossip

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"shoal/internal/sleep"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/pki"
)

// A peer that has saved enoughSeeds addresses can find the cluster with those, so it batches further changes for seedsRest.
// Hosts often join many at a time.
const (
	enoughSeeds = 8
	seedsRest   = 15 * time.Second
)

// KeepSeeds saves the other peers' addresses whenever they change, for the next start.
func (g *Gossip) KeepSeeds(ctx context.Context) error {
	keepSeeds(g.members.Load().Subscribe(ctx), g.saveSeeds)
	return nil
}

// saveSeeds returns how many addresses it has saved.
func (g *Gossip) saveSeeds() int {
	g.saving.Lock()
	defer g.saving.Unlock()
	complete := g.complete.Load() // read before the members, which only grow
	seeds := seedsOf(g.members.Load().Members(), g.entry.Self.ID, g.entry.Seeds, complete)
	if err := g.entry.Config.Dir().SaveSeeds(seeds); err != nil {
		g.log.Error("could not save the peer addresses", "error", err)
		return 0
	}
	g.entry.NoteCluster(seeds)
	return len(seeds)
}

// keepSeeds saves after each change until changes is closed. save returns the number of saved addresses.
func keepSeeds(changes <-chan membership.Event, save func() int) {
	saved := save()
	for range changes {
		due := time.After(seedsRest)
		for collecting := saved >= enoughSeeds; collecting; {
			select {
			case _, collecting = <-changes:
			case <-due:
				collecting = false
			}
		}
		saved = save()
	}
}

// seedsOf returns the addresses of the other members, and the seeds that this peer started with. Once the members are complete, it keeps
// only the hostnames among those seeds, which stay valid when addresses change. It is pure.
func seedsOf(members []membership.Member, self string, given []string, complete bool) []string {
	seeds := []string{}
	for _, member := range members {
		if member.PeerID != self && member.Belongs() && !relay.Leads(member.Address) {
			seeds = append(seeds, member.Address.String())
		}
	}
	for _, seed := range given {
		if _, notAnIP := netip.ParseAddrPort(seed); (notAnIP != nil || !complete) && !slices.Contains(seeds, seed) {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

const (
	// findEvery is the longest pause between two rounds of FindAll, for each findShare live members: in a large cluster, all peers that started
	// after a host went down look for it.
	findEvery = 10 * time.Second
	findShare = 16
	// recordsTimeout bounds a read of the records, which may be on peers that are not found yet.
	recordsTimeout = 2 * time.Second
)

// Registered lists the full peers on record, by peer ID.
type Registered interface {
	Peers(ctx context.Context) (map[string]pki.PeerRecord, error)
}

// FindAll dials the peers on record that gossip does not know, until it knows all or ctx ends. From then on gossip itself dials those that fail,
// and forgets only those that were removed.
func (g *Gossip) FindAll(ctx context.Context, registered Registered) error {
	members := g.members.Load()
	for pause := (sleep.Backoff{First: time.Second, Max: findEvery}); ; {
		reading, cancel := context.WithTimeout(ctx, recordsTimeout)
		peers, err := registered.Peers(reading)
		cancel()
		unknown := unknownPeers(peers, members.Members())
		if _, listed := peers[g.entry.Self.ID]; err == nil && listed && len(unknown) == 0 {
			g.complete.Store(true)
			g.saveSeeds()
			return nil
		}
		if sleep.For(ctx, pause.Next()*time.Duration(1+len(members.Alive())/findShare)) != nil {
			return nil
		}
		addresses := append(g.otherSeeds(ctx), unknown...)
		slices.SortFunc(addresses, netip.AddrPort.Compare)
		members.Dial(ctx, slices.Compact(addresses))
	}
}

// unknownPeers returns the recorded addresses of the peers that are not among the members. It is pure.
func unknownPeers(peers map[string]pki.PeerRecord, members []membership.Member) (addresses []netip.AddrPort) {
	known := make(map[string]bool, len(members))
	for _, member := range members {
		known[member.PeerID] = true
	}
	for id, peer := range peers {
		if !known[id] {
			addresses = append(addresses, peer.Endpoint())
		}
	}
	return addresses
}

// otherSeeds resolves the addresses that this peer started with. It omits the API address, which on a node leads to the node's own peer.
func (g *Gossip) otherSeeds(ctx context.Context) []netip.AddrPort {
	return slices.DeleteFunc(resolveSeeds(ctx, g.entry.Seeds, g.log), func(seed netip.AddrPort) bool { return seed == g.entry.API.Address })
}
