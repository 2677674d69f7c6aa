package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/consensus"
	"shoal/internal/rules/protocol"
	"shoal/peer/pki"
	"shoal/peer/state/records"
)

// never is longer than any cluster lives.
const never = 100 * 365 * 24 * time.Hour

// Register creates or updates this peer's record. A founder's record is created here, and a joiner's by the peer that admitted it. Every
// start updates the record, because the address, version and zone may have changed.
//
// A peer with too much clock skew cannot write. If its record already exists, startup continues and the write is retried in group, so that
// a wrong clock does not keep the peer's pods from running. The same applies to a resuming peer that finds no quorum.
func (e *Entry) Register(ctx context.Context, group *errgroup.Group, r *records.Records, now func() time.Time, alive func(peerID string) bool) error {
	write := func(ctx context.Context) error {
		joined := now()
		if e.Config.Witness {
			joined = joined.Add(never) // or the record would be deleted for lack of a Node
		}
		return r.Register(ctx, alive, pki.PeerRecord{
			PeerID: e.Self.ID, Name: e.Self.Name, Version: e.Config.Version, Zone: e.Config.Zone, Witness: e.Config.Witness,
			WireGuard: e.Self.WireGuard.Public(), Addresses: []netip.Addr{e.Address}, Port: e.Config.Port, Joined: joined,
			Level: protocol.Current,
		})
	}
	later := func() {
		group.Go(func() error {
			if err := records.Retry(ctx, e.log, "register this peer", write); err != nil && ctx.Err() == nil {
				return err
			}
			return nil
		})
	}
	_, known := e.cachedHost()
	_, fresh, err := readOrCached(ctx, e, "register this peer", false, known, func(ctx context.Context) (bool, error) {
		err := write(ctx)
		if errors.Is(err, consensus.ErrClockSkew) && e.onRecord(ctx, r) {
			later()
			return true, nil
		}
		return true, err
	})
	if err == nil && !fresh {
		later()
	}
	if errors.Is(err, records.ErrNameTaken) {
		return fmt.Errorf("%w: choose another with --name", err)
	}
	if err != nil || !e.Config.Witness {
		return err
	}
	return records.Retry(ctx, e.log, "record that this peer must not lead shards", func(ctx context.Context) error {
		return r.MarkAvoidLeading(ctx, e.Self.ID, "it is a witness", never)
	})
}

// onRecord reports whether the cluster has this peer's name registered to its ID. The rest of the record may be outdated.
func (e *Entry) onRecord(ctx context.Context, r *records.Records) bool {
	owner, err := r.Owner(ctx, e.Self.Name)
	return err == nil && owner == e.Self.ID
}
