package records

import (
	"context"
	"encoding/json"
	"fmt"

	"shoal/consensus"
	"shoal/consensus/store"
)

// SealedKeys are the cluster's keys as every peer should have them. Only who has the ones before can read them.
type SealedKeys struct {
	Generation uint64 `json:"generation"`
	Sealed     []byte `json:"sealed"`
}

// Keys reads the cluster's keys and the record's revision. Both are zero while no key was ever replaced.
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

// FollowKeys calls changed at the beginning and whenever Keys may answer something else, until ctx ends.
func (r *Records) FollowKeys(ctx context.Context, changed func()) { r.follow(ctx, keysKey, changed) }

// WriteKeys writes the next keys if the record still is what it was at a revision, and reports whether it was.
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

// KeyHolder is what a peer says of the keys that it has. Peers of versions that cannot take other keys say nothing.
type KeyHolder struct {
	Generation uint64 `json:"generation"`
	Version    string `json:"version"` // of the program that says so
	// Problem is why it does not take newer keys.
	Problem string `json:"problem,omitempty"`
}

// NoteKeyHolder writes down which keys a peer has, unless that is what stands there.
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

// KeyHolders reads what the peers say, by peer ID.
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

// OnRecord reports whether a peer is written down as a trusted one, or as one that has left or was removed. This host's copy is enough for a yes.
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
