package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/consensus"
	"shoal/peer/pki"
	"shoal/peer/state/records"
)

// never is longer than any cluster lives.
const never = 100 * 365 * 24 * time.Hour

// Register writes this peer down. A founder does it here, a joiner was written down by the peer that let it in, and both keep the
// record up to date: address, version and zone may change between two starts.
//
// One whose clock is far off may not write. If it is on record all the same, it does the rest: its pods must not suffer for its clock.
func (e *Entry) Register(ctx context.Context, group *errgroup.Group, r *records.Records, now func() time.Time, alive func(peerID string) bool) error {
	write := func(ctx context.Context) error {
		joined := now()
		if e.Config.Witness {
			joined = joined.Add(never) // who has no Node a while after it joined is forgotten, by peers of older versions too
		}
		return r.Register(ctx, alive, pki.PeerRecord{
			PeerID: e.Self.ID, Name: e.Self.Name, Version: e.Config.Version, Zone: e.Config.Zone, Witness: e.Config.Witness,
			WireGuard: e.Self.WireGuard.Public(), Addresses: []netip.Addr{e.Address}, Port: e.Config.Port, Joined: joined,
			SupportsGuests: true,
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
	_, known := e.noted()
	_, sure, err := recall(ctx, e, "register this peer", false, known, func(ctx context.Context) (bool, error) {
		err := write(ctx)
		if errors.Is(err, consensus.ErrClockSkew) && e.onRecord(ctx, r) {
			later()
			return true, nil
		}
		return true, err
	})
	if err == nil && !sure {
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

// onRecord reports whether this peer is written down under its name, as it was or as it is.
func (e *Entry) onRecord(ctx context.Context, r *records.Records) bool {
	owner, err := r.Owner(ctx, e.Self.Name)
	return err == nil && owner == e.Self.ID
}
