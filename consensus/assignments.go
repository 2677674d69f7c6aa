package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

// assignments reads and writes the meta shard's records of which peer should hold which replica.
type assignments struct {
	client *client
	routes *routes
}

// assignment is a record with the revision at which it was read, for a compare-and-swap.
type assignment struct {
	shardmap.Assignment
	mod store.Revision
}

// replace returns a compare-and-swap: it writes the key only if the key was last modified at mod. A mod of 0 requires that the key does not exist.
func replace(key string, mod store.Revision, value []byte) store.Transaction {
	return store.Transaction{
		Conditions: []store.Condition{{Key: key, Revision: mod}},
		Ops:        []store.Op{{Key: key, Value: value}},
	}
}

// read reads a shard's assignment linearizably.
func (s *assignments) read(ctx context.Context, shard uint64) (a assignment, found bool, err error) {
	kv, found, _, err := s.client.Get(ctx, MetaShard, shardmap.Key(shard), Linearizable)
	if err != nil || !found {
		return assignment{}, false, err
	}
	a.mod = kv.Mod
	a.Assignment, err = shardmap.Decode(kv.Key, kv.Value)
	return a, err == nil, err
}

// write replaces the record that read returned, unless the record has changed since. Such a conflict is not an error: the caller's next
// round reads the winner's record.
func (s *assignments) write(ctx context.Context, was assignment, next shardmap.Assignment) error {
	if _, err := s.client.Propose(ctx, MetaShard, replace(shardmap.Key(was.Shard), was.mod, next.Encode())); err != nil {
		return fmt.Errorf("record the assignment of shard %d: %w", was.Shard, err)
	}
	return nil
}

// update changes a shard's assignment, for a caller that relies on the result. If another writer comes first, change is called again.
func (s *assignments) update(ctx context.Context, shard uint64, change func(shardmap.Assignment) shardmap.Assignment) error {
	for {
		was, found, err := s.read(ctx, shard)
		if err != nil || !found {
			return errors.Join(errors.New("its assignment is not readable"), err)
		}
		result, err := s.client.Propose(ctx, MetaShard, replace(shardmap.Key(shard), was.mod, change(was.Assignment).Encode()))
		if err != nil {
			return fmt.Errorf("record the assignment of shard %d: %w", shard, err)
		}
		if result.OK {
			return nil
		}
	}
}

// follow keeps the routes in sync with the assignments in the meta shard, until ctx is done.
func (s *assignments) follow(ctx context.Context) {
	for ctx.Err() == nil {
		err := s.followOnce(ctx)
		if ctx.Err() != nil || errors.Is(err, ErrClosed) {
			return
		}
		s.client.cfg.Logger.Debug("assignments are not readable", "error", err)
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (s *assignments) followOnce(ctx context.Context) error {
	list, err := s.client.List(ctx, MetaShard, ListOptions{Prefix: shardmap.Prefix}, Local)
	if err != nil {
		return err
	}
	if list.Revision == 0 {
		// The meta shard is being initialized. A watch after revision 0 means "from now on", and could miss the initial assignments.
		return errors.New("the meta shard holds nothing yet")
	}
	for _, kv := range list.KVs {
		s.learn(kv.Key, kv.Value)
	}
	if len(list.KVs) > 0 {
		s.routes.setLoaded()
	}
	s.client.changed.broadcast()
	w, err := s.client.Watch(ctx, MetaShard, WatchOptions{Prefix: shardmap.Prefix, After: list.Revision, Stay: true})
	if err != nil {
		return err
	}
	defer w.Stop()
	for events := range w.Events() {
		for _, ev := range events {
			if !ev.Delete {
				s.learn(ev.Key, ev.Value)
			}
		}
		s.routes.setLoaded()
		s.client.changed.broadcast()
	}
	return w.Err()
}

func (s *assignments) learn(key string, value []byte) {
	a, err := shardmap.Decode(key, value)
	if err != nil {
		s.client.cfg.Logger.Error("unusable assignment", "error", err)
		return
	}
	s.routes.assign(a)
}
