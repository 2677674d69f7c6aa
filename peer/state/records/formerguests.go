package records

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/peer/pki"
)

// A guest without a record is refused anyway, so the records of its removal can expire.
const (
	// formerGuestLifetime is how long `peer revoke` can list the token and the Secrets of a removed guest.
	formerGuestLifetime = 90 * 24 * time.Hour
	// guestRemovalLifetime is how long a removed guest that returns is told of its removal. It covers a host that was off for a year.
	guestRemovalLifetime = 400 * 24 * time.Hour
	// formerGuestSweep is how often the meta leader looks for what has outlived a former guest.
	formerGuestSweep = time.Hour
)

// FormerGuest is the last record of a name's most recently removed peer, if that peer was a guest.
func (r *Records) FormerGuest(ctx context.Context, name string) (record pki.PeerRecord, found bool, err error) {
	at, err := r.read(ctx, formerGuestKeys+name, consensus.Linearizable, &record)
	return record, at != 0, err
}

// SweepGuests removes the records of guests that have no expiry and are no longer needed, until ctx is canceled. It is for the meta leader.
func (r *Records) SweepGuests(ctx context.Context, exists SecretExists, log *slog.Logger) {
	for pause := time.Minute; sleep.For(ctx, pause) == nil; pause = formerGuestSweep {
		err := r.expireFormerGuests(ctx)
		if err == nil {
			err = r.forgetOrphanedSecrets(ctx)
		}
		if err == nil {
			err = r.trimServedSecrets(ctx, servedDeletedLimit, exists)
		}
		if err != nil && ctx.Err() == nil {
			log.Warn("could not remove old records of guests", "error", err)
		}
	}
}

// expireFormerGuests sets an expiry on the records that version 0.4 and earlier have written without one.
func (r *Records) expireFormerGuests(ctx context.Context) error {
	list, err := r.host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: formerGuestKeys}, consensus.Local)
	if err != nil {
		return err
	}
	for _, kv := range list.KVs {
		if kv.Expires != 0 {
			continue
		}
		guest, err := decodeRecord(kv.Key, kv.Value)
		if err != nil {
			return err
		}
		_, err = r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
			Conditions: []store.Condition{{Key: kv.Key, Revision: kv.Mod}},
			Ops: []store.Op{
				{Key: kv.Key, Value: kv.Value, Expires: r.after(formerGuestLifetime)},
				{Key: revokedKeys + guest.PeerID, Value: []byte(guest.Name), Expires: r.after(guestRemovalLifetime)},
			},
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// forgetOrphanedSecrets deletes the lists of served Secrets of names that have neither a peer nor a former guest. The lists cannot expire,
// because a later guest of the same name continues them.
func (r *Records) forgetOrphanedSecrets(ctx context.Context) error {
	served, err := r.list(ctx, servedKeys, consensus.Local)
	if err != nil {
		return err
	}
	deletions := map[string][]store.Op{}
	for key := range served {
		node, _, _ := strings.Cut(key, "/")
		deletions[node] = append(deletions[node], store.Op{Key: servedKeys + key, Delete: true})
	}
	for _, prefix := range []string{nameKeys, formerGuestKeys} {
		inUse, err := r.list(ctx, prefix, consensus.Local)
		if err != nil {
			return err
		}
		maps.DeleteFunc(deletions, func(node string, _ []store.Op) bool { return inUse[node] != nil })
	}
	for node, ops := range deletions {
		unused := []store.Condition{{Key: nameKeys + node}, {Key: formerGuestKeys + node}}
		for batch := range slices.Chunk(ops, servedBatch) {
			if _, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{Conditions: unused, Ops: batch}); err != nil {
				return err
			}
		}
	}
	return nil
}
