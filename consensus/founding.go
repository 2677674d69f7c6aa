package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"shoal/consensus/manifest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

// founding creates shards, with this host's replica as their first voter.
type founding struct {
	cfg      Config
	changed  *signal
	dir      *manifest.Dir
	replicas *replicas
	routes   *routes
	client   *client
}

// Found initializes a cluster: the meta shard and the data shards, with this peer as their only voter. It returns once all shards accept
// writes. If it is interrupted, calling it again completes the work. Error: ErrAlreadyFounded.
func (f *founding) Found(ctx context.Context) error {
	if f.Founded() {
		return fmt.Errorf("%w: %s", ErrAlreadyFounded, f.cfg.Dir)
	}
	if err := f.dir.SetFounding(true); err != nil {
		return err
	}
	tx := store.Transaction{}
	for shard := uint64(0); shard <= uint64(f.cfg.DataShards); shard++ {
		if err := f.startFirst(shard); err != nil {
			return err
		}
		a := shardmap.Found(shard, f.cfg.PeerID, f.dir.DiskID())
		f.routes.assign(a)
		tx.Conditions = append(tx.Conditions, store.Condition{Key: shardmap.Key(shard)})
		tx.Ops = append(tx.Ops, store.Op{Key: shardmap.Key(shard), Value: a.Encode()})
	}
	for shard := uint64(1); shard <= uint64(f.cfg.DataShards); shard++ {
		if err := f.begin(ctx, shard); err != nil {
			return fmt.Errorf("found: %w", err)
		}
	}
	// If the conditions fail, an interrupted call has already written the assignments.
	if _, err := f.client.Propose(ctx, MetaShard, tx); err != nil {
		return fmt.Errorf("found: %w", err)
	}
	return f.dir.SetFounding(false)
}

// Founded reports whether the directory is part of a cluster: Found is not to be called.
func (f *founding) Founded() bool { return f.dir.Founded() }

// startFirst starts a shard's first replica.
func (f *founding) startFirst(shard uint64) error {
	r := manifest.Replica{Shard: shard, Replica: 1}
	if err := f.dir.Put(r); err != nil {
		return err
	}
	return f.replicas.start(r)
}

// begin writes a shard's first entry, so that a replica that has caught up can be distinguished from an empty one.
func (f *founding) begin(ctx context.Context, shard uint64) error {
	_, err := f.client.Propose(ctx, shard, store.Transaction{})
	return err
}

// reservations is the key prefix under which the number of a new data shard is reserved for one data directory. Only that directory may
// create the shard, so two raft groups never get the same number.
const reservations = "/shoal/founding/"

// reservation identifies the data directory that creates a shard.
type reservation struct {
	Peer string `json:"peer"`
	Disk string `json:"disk"`
}

// AddShard creates a data shard with this host's replica as its only voter, and returns the shard's number once the shard accepts writes
// and is recorded. Further replicas are added by changing its assignment. If AddShard is interrupted, the next call on this host completes
// the work; if this host never returns, the number stays unused.
//
// Errors: those of Propose, and an error if the cluster already has store.MaxShard data shards.
func (f *founding) AddShard(ctx context.Context) (uint64, error) {
	shard, reserved, err := f.reserve(ctx)
	if err != nil {
		return 0, fmt.Errorf("add a shard: %w", err)
	}
	if err := f.startFirst(shard); err != nil {
		return 0, err
	}
	if err := f.begin(ctx, shard); err != nil {
		return 0, fmt.Errorf("add shard %d: %w", shard, err)
	}
	a := shardmap.Found(shard, f.cfg.PeerID, f.dir.DiskID())
	key := reservationKey(shard)
	res, err := f.client.Propose(ctx, MetaShard, store.Transaction{
		Conditions: []store.Condition{{Key: key, Revision: reserved}, {Key: shardmap.Key(shard)}},
		Ops:        []store.Op{{Key: key, Delete: true}, {Key: shardmap.Key(shard), Value: a.Encode()}},
	})
	if err != nil {
		return 0, fmt.Errorf("record shard %d: %w", shard, err)
	}
	if !res.OK {
		return 0, fmt.Errorf("record shard %d: its reservation was changed concurrently", shard)
	}
	f.routes.assign(a)
	f.changed.broadcast()
	return shard, nil
}

func reservationKey(shard uint64) string { return fmt.Sprintf("%s%d", reservations, shard) }

// reserve finds the number that this directory has reserved, or reserves the next. at is the revision of the reservation.
func (f *founding) reserve(ctx context.Context) (shard uint64, at store.Revision, err error) {
	mine, err := json.Marshal(reservation{Peer: f.cfg.PeerID, Disk: f.dir.DiskID()})
	if err != nil {
		return 0, 0, err
	}
	for {
		next := uint64(1)
		for _, prefix := range []string{shardmap.Prefix, reservations} {
			list, err := f.client.List(ctx, MetaShard, ListOptions{Prefix: prefix}, Linearizable)
			if err != nil {
				return 0, 0, err
			}
			for _, kv := range list.KVs {
				if _, err := fmt.Sscanf(kv.Key[len(prefix):], "%d", &shard); err != nil {
					return 0, 0, fmt.Errorf("unreadable record %s in the meta shard", kv.Key)
				}
				if prefix == reservations && string(kv.Value) == string(mine) {
					return shard, kv.Mod, nil
				}
				next = max(next, shard+1)
			}
		}
		if next > store.MaxShard {
			return 0, 0, fmt.Errorf("a cluster has at most %d data shards", store.MaxShard)
		}
		res, err := f.client.Propose(ctx, MetaShard, replace(reservationKey(next), 0, mine))
		if err != nil {
			return 0, 0, err
		}
		if res.OK {
			return next, res.Revisions[0], nil
		}
		if ctx.Err() != nil {
			return 0, 0, errors.Join(errors.New("other peers are adding shards too"), ctx.Err())
		}
	}
}
