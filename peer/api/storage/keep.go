package storage

import (
	"context"
	"strings"
	"time"

	"shoal/consensus/store"
	"shoal/peer/state/feed"
	"shoal/peer/state/kept"
)

// KeepFor returns how long the replaced version of a Secret is kept; 0 is not at all.
type KeepFor func(context.Context) time.Duration

// keepReplaced returns the ops that keep the version of a Secret which a write replaces, if there is one to keep.
func (s *Storage) keepReplaced(ctx context.Context, w write) ([]store.Op, error) {
	if s.keepFor == nil || len(w.replaced) == 0 || !strings.HasPrefix(w.key, feed.Secrets) {
		return nil, nil
	}
	keep := s.keepFor(ctx)
	if keep <= 0 {
		return nil, nil
	}
	sealed, err := s.seal(ctx, w.key, w.replaced)
	if err != nil {
		return nil, err
	}
	shard, err := s.shardOf(ctx, w.key)
	if err != nil {
		return nil, err
	}
	return kept.Secret{Key: w.key, Revision: w.expect, Sealed: sealed}.Keep(ctx, s.host, shard, time.Now().Add(keep).UnixMilli())
}
