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
	"shoal/peer/wire/storekey"
)

// formerGuestSweep is how often the meta leader looks for what has outlived a former guest.
const formerGuestSweep = time.Hour

// FormerGuest is the last record of a name's most recently removed peer, if that peer was a guest.
func (r *Records) FormerGuest(ctx context.Context, name string) (record pki.PeerRecord, found bool, err error) {
	was, err := r.read(ctx, storekey.FormerGuests+name, consensus.Linearizable, &record)
	return record, was.revision != 0, err
}

// SweepGuests removes the records of guests that have no expiry and are no longer needed, until ctx is canceled. It is for the meta leader.
func (r *Records) SweepGuests(ctx context.Context, exists SecretExists, log *slog.Logger) {
	for pause := time.Minute; sleep.For(ctx, pause) == nil; pause = formerGuestSweep {
		err := r.forgetOrphanedSecrets(ctx)
		if err == nil {
			err = r.trimServedSecrets(ctx, servedDeletedLimit, exists)
		}
		if err != nil && ctx.Err() == nil {
			log.Warn("could not remove old records of guests", "error", err)
		}
	}
}

// forgetOrphanedSecrets deletes the lists of served Secrets of names that have neither a peer nor a former guest. The lists cannot expire,
// because a later guest of the same name continues them.
func (r *Records) forgetOrphanedSecrets(ctx context.Context) error {
	served, err := r.list(ctx, storekey.Served, consensus.Local)
	if err != nil {
		return err
	}
	deletions := map[string][]store.Op{}
	for key := range served {
		node, _, _ := strings.Cut(key, "/")
		deletions[node] = append(deletions[node], store.Op{Key: storekey.Served + key, Delete: true})
	}
	for _, prefix := range []string{storekey.Names, storekey.FormerGuests} {
		inUse, err := r.list(ctx, prefix, consensus.Local)
		if err != nil {
			return err
		}
		maps.DeleteFunc(deletions, func(node string, _ []store.Op) bool { return inUse[node] != nil })
	}
	for node, ops := range deletions {
		unused := []store.Condition{{Key: storekey.Names + node}, {Key: storekey.FormerGuests + node}}
		for batch := range slices.Chunk(ops, servedBatch) {
			if _, err := r.propose(ctx, store.Transaction{Conditions: unused, Ops: batch}); err != nil {
				return err
			}
		}
	}
	return nil
}
