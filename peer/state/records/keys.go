package records

import (
	"context"
	"encoding/json"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/wire/storekey"
)

// SealedKeys are the cluster's desired keys. Only a peer with the previous keys can decrypt them.
type SealedKeys struct {
	Generation uint64 `json:"generation"`
	Sealed     []byte `json:"sealed"`
}

// Keys reads the cluster's keys and the record's revision. Both are zero before the first rotation.
func (r *Records) Keys(ctx context.Context, level consensus.ReadLevel) (SealedKeys, store.Revision, error) {
	var keys SealedKeys
	was, err := r.read(ctx, storekey.Keys, level, &keys)
	return keys, was.revision, err
}

// FollowKeys calls changed at the start and whenever the keys may have changed, until ctx is canceled.
func (r *Records) FollowKeys(ctx context.Context, changed func()) {
	r.follow(ctx, storekey.Keys, changed)
}

// WriteKeys writes the next keys if the record still has the revision, and reports whether it did.
func (r *Records) WriteKeys(ctx context.Context, keys SealedKeys, at store.Revision) (bool, error) {
	return r.replace(ctx, version{key: storekey.Keys, revision: at}, keys) // unknown fields would describe the previous ciphertext
}

// KeyHolder is a peer's report on its keys.
type KeyHolder struct {
	Generation uint64 `json:"generation"`
	// For 0.7: it refuses a rotation unless Version is that of the peer's record.
	Version string `json:"version"`
	// Problem is why the peer has not applied newer keys.
	Problem string `json:"problem,omitempty"`
}

// NoteKeyHolder records a peer's report, unless it is unchanged.
func (r *Records) NoteKeyHolder(ctx context.Context, peerID string, holder KeyHolder) error {
	value, err := json.Marshal(holder)
	if err != nil {
		return err
	}
	kv, found, err := r.get(ctx, storekey.KeyHolders+peerID, consensus.Local)
	if err != nil || found && string(kv.Value) == string(value) {
		return err
	}
	return r.write(ctx, store.Op{Key: storekey.KeyHolders + peerID, Value: value})
}

// KeyHolders reads the reports, by peer ID.
func (r *Records) KeyHolders(ctx context.Context) (map[string]KeyHolder, error) {
	return readAll[KeyHolder](ctx, r, storekey.KeyHolders, consensus.Local)
}

// OnRecord reports whether a peer is registered as a full peer, or has left or was removed. Only a negative result needs a linearizable read.
func (r *Records) OnRecord(ctx context.Context, peerID string) (member, left bool, err error) {
	for _, level := range []consensus.ReadLevel{consensus.Local, consensus.Linearizable} {
		if _, left, err = r.get(ctx, storekey.Revoked+peerID, level); err != nil {
			continue
		}
		if left {
			return false, true, nil
		}
		if _, member, err = r.get(ctx, storekey.Peers+peerID, level); err == nil && member {
			return true, false, nil
		}
	}
	return false, false, err
}
