// Package roster lists all peers of a cluster: the members of gossip, and the guests, which take no part in gossip.
//
// Code that chooses a peer for a duty uses gossip's members, and so never chooses a guest. Code that must know every node uses the roster.
package roster

import (
	"context"
	"net/netip"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/pki"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
)

// MinGuestMTU is the smallest MTU that a guest can make the cluster use. It leaves pods the 1,280 bytes that IPv6 needs.
const MinGuestMTU = 1360

// Gossip is *membership.Membership.
type Gossip interface {
	Members() []membership.Member
	Subscribe(ctx context.Context) <-chan membership.Event
}

// Guests is *records.Guests.
type Guests interface {
	All() map[string]pki.PeerRecord
	Known() bool
	Changed() <-chan struct{}
}

// Roster is read as gossip is. A guest is alive while its Node exists and is not lost.
type Roster struct {
	membership.Table
	gossip Gossip
	guests Guests
	queue  *feed.Queue
	nodes  map[string]guestNode
	known  chan struct{}

	outages outageLog
}

// guestNode is what the roster reads from a Node.
type guestNode struct {
	alive bool
	mtu   uint16
}

// New returns a roster that has gossip's members. nodes delivers the Nodes.
func New(gossip Gossip, guests Guests, nodes *feed.Shared) *Roster {
	r := &Roster{gossip: gossip, guests: guests, queue: feed.NewQueue(), nodes: map[string]guestNode{}, known: make(chan struct{})}
	nodes.Follow(r.queue.From(consensus.MetaShard, feed.Nodes))
	r.update()
	return r
}

// Known is closed once the roster has read the guests and their Nodes.
func (r *Roster) Known() <-chan struct{} { return r.known }

// Run keeps the roster current until ctx is canceled.
func (r *Roster) Run(ctx context.Context) error {
	gossip, guests := r.gossip.Subscribe(ctx), r.guests.Changed()
	for {
		select {
		case <-ctx.Done():
			return nil
		case _, open := <-gossip:
			if !open {
				return nil
			}
		case <-guests:
			guests = r.guests.Changed()
		case <-r.queue.Woken():
			if !r.takeNodes() {
				continue
			}
		}
		r.update()
	}
}

// takeNodes reports whether the roster may have changed.
func (r *Roster) takeNodes() bool {
	changed := !r.queue.ListTaken(consensus.MetaShard, feed.Nodes)
	for _, c := range r.queue.Take() {
		node, ok := c.Object.(*corev1.Node)
		if !ok {
			continue
		}
		before := r.nodes[node.Name]
		if c.Gone {
			delete(r.nodes, node.Name)
			r.outages.forget(node.Name)
		} else {
			r.nodes[node.Name] = guestNode{alive: !(&placement.Node{Object: node}).Lost(), mtu: mtuOf(node)}
			r.outages.observe(node, time.Now())
		}
		changed = changed || before != r.nodes[node.Name]
	}
	return changed
}

// mtuOf is 0, for unknown, if the annotation is missing or invalid.
func mtuOf(node *corev1.Node) uint16 {
	mtu, err := strconv.ParseUint(node.Annotations[records.MTUAnnotation], 10, 16)
	if err != nil || mtu == 0 {
		return 0
	}
	return uint16(max(mtu, MinGuestMTU))
}

func (r *Roster) update() {
	listed, recorded := r.queue.ListTaken(consensus.MetaShard, feed.Nodes), r.guests.Known()
	want, guests := map[string]membership.Member{}, map[string]bool{}
	for id, record := range r.guests.All() {
		node := r.nodes[record.Name]
		node.alive = node.alive || !listed
		want[id], guests[record.Name] = guestMember(record, node), true
	}
	for _, member := range r.gossip.Members() {
		// A demoted peer leaves its former member behind. A promoted guest keeps its ID, and may gossip before its record has moved here.
		if !guests[member.Name] || want[member.PeerID].Guest && member.Status == membership.Alive {
			want[member.PeerID] = member
		}
	}
	before := r.Members()
	for _, member := range want {
		r.Set(member)
	}
	for _, member := range before {
		if _, wanted := want[member.PeerID]; !wanted {
			r.Delete(member.PeerID)
		}
	}
	select {
	case <-r.known:
	default:
		if listed && recorded {
			close(r.known)
		}
	}
}

// guestMember describes a guest as gossip describes a full peer.
func guestMember(record pki.PeerRecord, node guestNode) membership.Member {
	member := membership.Member{
		PeerID: record.PeerID, Name: record.Name, Address: Address(record), Status: membership.Failed, Guest: true,
		Tags: membership.Tags{Zone: record.Zone, Version: record.Version, Level: protocol.Of(record.Level, record.Version), MTU: node.mtu},
	}
	if node.alive {
		member.Status = membership.Alive
	}
	return member
}

// Address is where other peers dial a guest.
func Address(record pki.PeerRecord) netip.AddrPort {
	if relayed, err := relay.Address(record.PeerID); err == nil && record.BehindNAT {
		return netip.AddrPortFrom(relayed, record.Endpoint().Port())
	}
	return record.Endpoint()
}
