package records

import (
	"encoding/json"
	"strings"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// Former collects the peers that a cluster had at its backup. They do not return, because a restore starts the cluster with one new peer.
type Former struct {
	names  map[string]string // peer ID → node name
	ranges map[string]string // peer ID → first address of its pod range
}

// Note reads one key of the backup's meta shard. It fails for an undecodable record.
func (f *Former) Note(kv store.KV) error {
	if f.names == nil {
		f.names, f.ranges = map[string]string{}, map[string]string{}
	}
	for _, prefix := range []string{peerKeys, GuestKeys} {
		if id, ok := strings.CutPrefix(kv.Key, prefix); ok {
			record, err := decodeRecord(kv.Key, kv.Value)
			if err != nil {
				return err
			}
			f.names[id] = record.Name
		}
	}
	if address, ok := strings.CutPrefix(kv.Key, podRangeKeys); ok {
		f.ranges[string(kv.Value)] = address
	}
	return nil
}

// Succession returns the ops that revoke the former peers' keys for ever. The new peer inherits the pod range of the former peer with its name,
// because it adopts that node's pods.
func (f *Former) Succession(peerID, name string) []store.Op {
	var ops []store.Op
	for id, former := range f.names {
		ops = append(ops, store.Op{Key: revokedKeys + id, Value: []byte(former)})
		if podRange := f.ranges[id]; former == name && podRange != "" {
			ops = append(ops, store.Op{Key: podRangeKeys + podRange, Value: []byte(peerID)})
		}
	}
	return ops
}

// notRestored are the records about former peers and the placement of replicas. The cluster's keys come from the backup's header instead.
var notRestored = []string{
	undialableKeys,
	peerKeys, nameKeys, podRangeKeys, leavingKeys, restartingKeys, crashingKeys, avoidKeys, keyHolderKeys, keysKey, incarnationKeys, shardmap.Prefix,
	"/shoal/founding/", linkKeys, GuestKeys, maintenanceKeys, lastMaintenanceKey, hadNodeKeys, outagesKey, vouchedKeys,
}

// RestoredKey maps a key of a backup's meta shard to its key in the restored cluster, or returns false if it is dropped. Nodes become records of
// former nodes, except the Node with the new peer's name.
func RestoredKey(key, name string) (string, bool) {
	for _, prefix := range notRestored {
		if strings.HasPrefix(key, prefix) {
			return "", false
		}
	}
	if node, ok := strings.CutPrefix(key, feed.Nodes); ok && node != name {
		return formerNodeKeys + node, true
	}
	return key, true
}

// restored converts a record that defines its own restored form.
func restored[T interface{ Restored() T }](value []byte) []byte {
	var record T
	_ = json.Unmarshal(value, &record)         // an unreadable record becomes an empty one
	value, _ = json.Marshal(record.Restored()) // cannot fail
	return value
}
