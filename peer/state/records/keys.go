package records

import (
	"context"
	"encoding/json"
	"fmt"

	"shoal/consensus"
	"shoal/consensus/store"
)

// SealedKeys are the cluster's desired keys. Only a peer with the previous keys can decrypt them.
type SealedKeys struct {
	Generation uint64 `json:"generation"`
	Sealed     []byte `json:"sealed"`
}

// Keys reads the cluster's keys and the record's revision. Both are zero before the first rotation.
func (r *Records) Keys(ctx context.Context, level consensus.ReadLevel) (SealedKeys, store.Revision, error) {
	var keys SealedKeys
	kv, found, err := r.get(ctx, keysKey, level)
	if err != nil || !found {
		return keys, 0, err
	}
	if err := json.Unmarshal(kv.Value, &keys); err != nil {
		return keys, 0, fmt.Errorf("record %s: %w", keysKey, err)
	}
	return keys, kv.Mod, nil
}

// FollowKeys calls changed at the start and whenever the keys may have changed, until ctx is canceled.
func (r *Records) FollowKeys(ctx context.Context, changed func()) { r.follow(ctx, keysKey, changed) }

// WriteKeys writes the next keys if the record still has the revision, and reports whether it did.
func (r *Records) WriteKeys(ctx context.Context, keys SealedKeys, at store.Revision) (bool, error) {
	value, err := json.Marshal(keys)
	if err != nil {
		return false, err
	}
	result, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{
		Conditions: []store.Condition{{Key: keysKey, Revision: at}},
		Ops:        []store.Op{{Key: keysKey, Value: value}},
	})
	return err == nil && result.OK, err
}

// KeyHolder is a peer's report on its keys. Versions that cannot rotate keys write none.
type KeyHolder struct {
	Generation uint64 `json:"generation"`
	Version    string `json:"version"` // of the reporting binary
	// Problem is why the peer has not applied newer keys.
	Problem string `json:"problem,omitempty"`
}

// NoteKeyHolder records a peer's report, unless it is unchanged.
func (r *Records) NoteKeyHolder(ctx context.Context, peerID string, holder KeyHolder) error {
	value, err := json.Marshal(holder)
	if err != nil {
		return err
	}
	kv, found, err := r.get(ctx, keyHolderKeys+peerID, consensus.Local)
	if err != nil || found && string(kv.Value) == string(value) {
		return err
	}
	return r.write(ctx, store.Op{Key: keyHolderKeys + peerID, Value: value})
}

// KeyHolders reads the reports, by peer ID.
func (r *Records) KeyHolders(ctx context.Context) (map[string]KeyHolder, error) {
	list, err := r.list(ctx, keyHolderKeys, consensus.Local)
	if err != nil {
		return nil, err
	}
	holders := make(map[string]KeyHolder, len(list))
	for id, value := range list {
		var holder KeyHolder
		if err := json.Unmarshal(value, &holder); err != nil {
			return nil, fmt.Errorf("record %s: %w", keyHolderKeys+id, err)
		}
		holders[id] = holder
	}
	return holders, nil
}

// OnRecord reports whether a peer is registered as a full peer, or has left or was removed. Only a negative result needs a linearizable read.
func (r *Records) OnRecord(ctx context.Context, peerID string) (member, left bool, err error) {
	for _, level := range []consensus.ReadLevel{consensus.Local, consensus.Linearizable} {
		if _, left, err = r.get(ctx, revokedKeys+peerID, level); err != nil {
			continue
		}
		if left {
			return false, true, nil
		}
		if _, member, err = r.get(ctx, peerKeys+peerID, level); err == nil && member {
			return true, false, nil
		}
	}
	return false, false, err
}
