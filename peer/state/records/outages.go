package records

import (
	"context"
	"time"

	"shoal/consensus"
	"shoal/peer/wire/storekey"
)

// Outage is a peer that is down, or one quarantined replica on a peer. The meta leader records outages, so that an election does not restart the
// wait for replace-after.
type Outage struct {
	Peer string
	// Shard is that of the replica, if Quarantined.
	Quarantined bool
	Shard       uint64
	// Age is how long it has lasted.
	Age time.Duration
}

type storedOutage struct {
	Peer        string    `json:"peer"`
	Quarantined bool      `json:"quarantined,omitempty"`
	Shard       uint64    `json:"shard,omitempty"`
	Since       time.Time `json:"since"`
}

// SetOutages replaces the record of all outages.
func (r *Records) SetOutages(ctx context.Context, outages []Outage) error {
	if len(outages) == 0 {
		return r.remove(ctx, storekey.Outages)
	}
	stored := make([]storedOutage, len(outages))
	for i, o := range outages {
		stored[i] = storedOutage{Peer: o.Peer, Quarantined: o.Quarantined, Shard: o.Shard, Since: r.now().Add(-o.Age)}
	}
	return r.overwrite(ctx, storekey.Outages, stored)
}

// Outages returns the recorded outages. It omits those of a peer that has started since, because a leader may have failed before it could
// update the record.
func (r *Records) Outages(ctx context.Context) ([]Outage, error) {
	var stored []storedOutage
	_, err := r.read(ctx, storekey.Outages, consensus.Linearizable, &stored)
	if err != nil || len(stored) == 0 {
		return nil, err
	}
	peers, err := r.Peers(ctx)
	if err != nil {
		return nil, err
	}
	var outages []Outage
	for _, o := range stored {
		// A witness's record does not say when it started.
		if peer, member := peers[o.Peer]; member && (peer.Witness || !peer.Joined.After(o.Since)) {
			outages = append(outages, Outage{Peer: o.Peer, Quarantined: o.Quarantined, Shard: o.Shard, Age: max(0, r.now().Sub(o.Since))})
		}
	}
	return outages, nil
}
