package records

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/jsonfields"
	"shoal/peer/pki"
	"shoal/peer/wire/storekey"
)

// ErrNotGuest means that a peer is not on record as a guest.
var ErrNotGuest = errors.New("the peer is not a guest of this cluster")

// AllPeers reads the records of full peers and of guests.
func (r *Records) AllPeers(ctx context.Context, level consensus.ReadLevel) ([]pki.PeerRecord, error) {
	trusted, err := r.peersAt(ctx, storekey.Peers, level)
	if err != nil {
		return nil, err
	}
	guests, err := r.peersAt(ctx, storekey.Guests, level)
	return append(trusted, guests...), err
}

func (r *Records) peersAt(ctx context.Context, prefix string, level consensus.ReadLevel) ([]pki.PeerRecord, error) {
	peers, err := readAll[pki.PeerRecord](ctx, r, prefix, level)
	return slices.Collect(maps.Values(peers)), err
}

// RegisterGuest stores a guest's record, its name and a pod range in one transaction, and returns the record with the range. The same guest may
// repeat it. A guest never takes a name over, not even of a peer that is down: that is ErrNameTaken.
func (r *Records) RegisterGuest(ctx context.Context, record pki.PeerRecord, cluster netip.Prefix) (pki.PeerRecord, error) {
	select {
	case r.registering <- struct{}{}:
		defer func() { <-r.registering }()
	case <-ctx.Done():
		return record, ctx.Err()
	}
	for {
		stored, found, err := r.Guest(ctx, record.PeerID, consensus.Linearizable)
		if err != nil {
			return record, err
		}
		if found && stored.Name != record.Name {
			return record, fmt.Errorf("%w: this host has already joined as %s", ErrNameTaken, stored.Name)
		}
		if found {
			return stored, nil
		}
		taken, err := r.list(ctx, storekey.PodRanges, consensus.Linearizable)
		if err != nil {
			return record, err
		}
		if record.PodRange, _, err = choosePodRange(cluster, "", taken); err != nil {
			return record, err
		}
		tx, err := guestWrite(record, "")
		if err != nil {
			return record, err
		}
		for _, key := range []string{storekey.Names + record.Name, storekey.Peers + record.PeerID, storekey.Revoked + record.PeerID} {
			if _, found, err := r.get(ctx, key, consensus.Linearizable); err != nil {
				return record, err
			} else if found {
				return record, ErrNameTaken
			}
			tx.Conditions = append(tx.Conditions, store.Condition{Key: key})
		}
		podRange := storekey.PodRanges + record.PodRange.Addr().String()
		tx.Conditions = append(tx.Conditions, store.Condition{Key: podRange}, store.Condition{Key: storekey.Guests + record.PeerID})
		tx.Ops = append(tx.Ops, store.Op{Key: podRange, Value: []byte(record.PeerID)})
		if result, err := r.propose(ctx, tx); err != nil || result.OK {
			return record, err
		}
	}
}

func guestWrite(record pki.PeerRecord, unknown jsonfields.Unknown) (store.Transaction, error) {
	value, err := encodePeer(record, unknown)
	return store.Transaction{
		Ops: []store.Op{{Key: storekey.Guests + record.PeerID, Value: value}, {Key: storekey.Names + record.Name, Value: []byte(record.PeerID)}},
	}, err
}

// ChangeGuest alters a guest's record, or returns ErrNotGuest. A record that is no longer a guest's afterwards moves to the full peers.
func (r *Records) ChangeGuest(ctx context.Context, peerID string, alter func(*pki.PeerRecord)) (pki.PeerRecord, error) {
	for {
		var record pki.PeerRecord
		was, err := r.read(ctx, storekey.Guests+peerID, consensus.Linearizable, &record)
		if err != nil {
			return record, err
		}
		if was.revision == 0 {
			return record, ErrNotGuest
		}
		alter(&record)
		tx, err := guestWrite(record, was.unknown)
		if err != nil {
			return record, err
		}
		if !record.Guest {
			tx.Ops = []store.Op{{Key: storekey.Peers + peerID, Value: tx.Ops[0].Value}, {Key: storekey.Guests + peerID, Delete: true}}
		}
		tx.Conditions = []store.Condition{{Key: storekey.Guests + peerID, Revision: was.revision}}
		if result, err := r.propose(ctx, tx); err != nil || result.OK {
			return record, err
		}
	}
}

// Demote revokes a full peer, and gives its name and its pod range to a guest, in one transaction. It can be repeated.
func (r *Records) Demote(ctx context.Context, trustedID string, guest pki.PeerRecord) error {
	for {
		owner, _, err := r.get(ctx, storekey.Names+guest.Name, consensus.Linearizable)
		if err != nil || string(owner.Value) == guest.PeerID {
			return err
		}
		if string(owner.Value) != trustedID {
			return fmt.Errorf("%w: %s no longer belongs to peer %s", ErrNameTaken, guest.Name, trustedID)
		}
		removal, err := r.removal(ctx, trustedID, guest.Name, guest.PeerID)
		if err != nil {
			return err
		}
		tx, err := guestWrite(guest, "")
		if err != nil {
			return err
		}
		tx.Ops, tx.Conditions = append(removal, tx.Ops...), []store.Condition{{Key: storekey.Names + guest.Name, Revision: owner.Mod}}
		if result, err := r.propose(ctx, tx); err != nil || result.OK {
			return err
		}
	}
}
