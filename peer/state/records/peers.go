package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/jsonfields"
	"shoal/peer/pki"
	"shoal/peer/wire/storekey"
)

// ErrNameTaken says that another peer has the name.
var ErrNameTaken = errors.New("the name is taken")

// Register stores a peer's record and claims its name, in one transaction. The same peer may repeat it with new data. The record
// describes the running binary, so it keeps no field of another version.
//
// A new peer, such as a reinstalled host, can take over the name of a dead peer, which is then removed permanently. It cannot take a guest's name,
// because gossip does not know whether a guest is alive. Nor can it take the name of a peer in maintenance, or with a volume's last in-sync replica
// (NameHeldError). With ErrNameTaken, nothing was written.
func (r *Records) Register(ctx context.Context, alive func(peerID string) bool, record pki.PeerRecord) error {
	value, err := encodePeer(record, "")
	if err != nil {
		return err
	}
	for {
		owner, found, err := r.get(ctx, storekey.Names+record.Name, consensus.Linearizable)
		if err != nil {
			return err
		}
		ops := []store.Op{
			{Key: storekey.Names + record.Name, Value: []byte(record.PeerID)},
			{Key: storekey.Peers + record.PeerID, Value: value},
			{Key: storekey.Guests + record.PeerID, Delete: true}, // left by an interrupted join with a guest token
		}
		if old := string(owner.Value); found && old != record.PeerID {
			if alive(old) {
				return fmt.Errorf("%w: %s belongs to peer %s, which is alive", ErrNameTaken, record.Name, old)
			}
			if _, guest, err := r.Guest(ctx, old, consensus.Linearizable); err != nil {
				return err
			} else if guest {
				return fmt.Errorf("%w: %s belongs to guest %s", ErrNameTaken, record.Name, old)
			}
			if err := r.checkTakeover(ctx, old, record.Name); err != nil {
				return err
			}
			removal, err := r.removal(ctx, old, record.Name, record.PeerID)
			if err != nil {
				return err
			}
			ops = append(removal, ops...)
		}
		result, err := r.propose(ctx, store.Transaction{
			Conditions: []store.Condition{{Key: storekey.Names + record.Name, Revision: owner.Mod}}, Ops: ops,
		})
		if err != nil || result.OK {
			return err
		}
	}
}

// encodePeer returns the stored form of a full peer's or a guest's record.
func encodePeer(record pki.PeerRecord, unknown jsonfields.Unknown) ([]byte, error) {
	record.SupportsGuests = true
	return unknown.Marshal(record)
}

// Owner returns the ID of the peer that has a node name, or "".
func (r *Records) Owner(ctx context.Context, name string) (peerID string, err error) {
	owner, _, err := r.get(ctx, storekey.Names+name, consensus.Linearizable)
	return string(owner.Value), err
}

// Peers reads every full peer's record, by peer ID.
func (r *Records) Peers(ctx context.Context) (map[string]pki.PeerRecord, error) {
	return readAll[pki.PeerRecord](ctx, r, storekey.Peers, consensus.Local)
}

// Contacts returns the full peers, as guests pin them. current supplies addresses that are newer than the records, or behind a NAT.
func (r *Records) Contacts(ctx context.Context, current func(peerID string) (netip.AddrPort, bool)) ([]pki.Contact, error) {
	peers, err := r.peersAt(ctx, storekey.Peers, consensus.Local)
	contacts := make([]pki.Contact, len(peers))
	for i, peer := range peers {
		contacts[i] = pki.Contact{ID: peer.PeerID, Address: peer.Endpoint(), Zone: peer.Zone, Witness: peer.Witness}
		if address, known := current(peer.PeerID); known {
			contacts[i].Address = address
		}
	}
	return contacts, err
}

// PeerName returns a peer's name from the local replica, or "".
func (r *Records) PeerName(peerID string) string {
	view, here := r.host.Local(consensus.MetaShard)
	if !here {
		return ""
	}
	kv, found := view.Get(storekey.Peers + peerID)
	if !found {
		kv, found = view.Get(storekey.Guests + peerID)
	}
	var record pki.PeerRecord
	if !found || json.Unmarshal(kv.Value, &record) != nil {
		return ""
	}
	return record.Name
}

// RemovePeer deletes the record, the name and the pod range of a full peer or a guest, and revokes its key. A second call changes nothing, so it
// cannot harm the next owner of the name.
func (r *Records) RemovePeer(ctx context.Context, peerID, name string) error {
	for {
		if _, removed, err := r.get(ctx, storekey.Revoked+peerID, consensus.Linearizable); err != nil || removed {
			return err
		}
		ops, err := r.removal(ctx, peerID, name, "")
		if err != nil {
			return err
		}
		result, err := r.propose(ctx, store.Transaction{
			Conditions: []store.Condition{{Key: storekey.Revoked + peerID}}, Ops: ops,
		})
		if err != nil || result.OK {
			return err
		}
	}
}

// removal returns the ops that remove a peer. If heir takes over the name, it also gets the pod range, which is in the Node's spec. Otherwise the
// range is freed.
func (r *Records) removal(ctx context.Context, peerID, name, heir string) ([]store.Op, error) {
	guest, isGuest, err := r.get(ctx, storekey.Guests+peerID, consensus.Linearizable)
	if err != nil {
		return nil, err
	}
	var revokedUntil int64 // a full peer can sign its own certificates, so its key is refused for ever
	if isGuest {
		revokedUntil = r.after(storekey.GuestRemovalLifetime)
	}
	ops := []store.Op{
		{Key: storekey.Peers + peerID, Delete: true},
		{Key: storekey.Guests + peerID, Delete: true},
		{Key: storekey.FormerGuests + name, Value: guest.Value, Delete: !isGuest},
		{Key: storekey.Names + name, Delete: true},
		{Key: storekey.Leaving + peerID, Delete: true},
		{Key: storekey.Maintenance + peerID, Delete: true},
		{Key: storekey.HadNode + peerID, Delete: true},
		{Key: storekey.KeyHolders + peerID, Delete: true},
		{Key: storekey.Incarnations + peerID, Delete: true},
		{Key: storekey.Revoked + peerID, Value: []byte(name), Expires: revokedUntil},
	}
	ranges, err := r.list(ctx, storekey.PodRanges, consensus.Linearizable)
	if err != nil {
		return nil, err
	}
	for address, owner := range ranges {
		if string(owner) == peerID {
			ops = append(ops, store.Op{Key: storekey.PodRanges + address, Value: []byte(heir), Delete: heir == ""})
		}
	}
	return ops, nil
}

// forgetAfter is how long a new peer may take to create its Node. On a machine with many peers a start takes minutes, and gossip may declare the peer
// dead meanwhile.
const forgetAfter = 15 * time.Minute

// RemoveGone removes the full peers and guests that are down and have no Node, and returns their records. A peer that has never had a Node is spared
// for forgetAfter. sawNode reports whether the caller has seen a peer's own Node; that is recorded, so that it survives an election.
func (r *Records) RemoveGone(ctx context.Context, alive func(peerID string) bool,
	hasNode func(name string) bool, sawNode func(peerID string) bool) (removed []pki.PeerRecord, err error) {
	peers, err := r.AllPeers(ctx, consensus.Local)
	if err != nil {
		return nil, err
	}
	hadNode, err := r.recordNodes(ctx, peers, sawNode)
	if err != nil {
		return nil, err
	}
	for _, record := range peers {
		if hasNode(record.Name) || alive(record.PeerID) || r.now().Sub(record.Joined) < forgetAfter && !hadNode[record.PeerID] {
			continue
		}
		if err := r.RemovePeer(ctx, record.PeerID, record.Name); err != nil {
			return removed, err
		}
		removed = append(removed, record)
	}
	return removed, nil
}

// recordNodes returns the peers that have had a Node, and records the new ones. It also deletes the records of removed peers: the previous call
// may have written one just after the removal.
func (r *Records) recordNodes(ctx context.Context, peers []pki.PeerRecord, sawNode func(peerID string) bool) (map[string]bool, error) {
	recorded, err := r.marked(ctx, storekey.HadNode)
	if err != nil {
		return nil, err
	}
	hadNode := make(map[string]bool, len(peers))
	var ops []store.Op
	for _, peer := range peers {
		hadNode[peer.PeerID] = recorded[peer.PeerID] || sawNode(peer.PeerID)
		if hadNode[peer.PeerID] && !recorded[peer.PeerID] {
			ops = append(ops, store.Op{Key: storekey.HadNode + peer.PeerID, Value: []byte(peer.Name)})
		}
	}
	for id := range recorded {
		if !hadNode[id] {
			ops = append(ops, store.Op{Key: storekey.HadNode + id, Delete: true})
		}
	}
	if len(ops) == 0 {
		return hadNode, nil
	}
	return hadNode, r.write(ctx, ops...)
}
