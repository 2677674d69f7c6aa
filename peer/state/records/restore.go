package records

import (
	"encoding/json"
	"strings"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// Former are the peers that a cluster had when it was backed up. They do not come back: a restore begins the cluster anew with one peer.
type Former struct {
	names  map[string]string // peer ID → node name
	ranges map[string]string // peer ID → first address of its pod range
}

// Note takes in a key of the backup's meta shard. Its error is for a record that cannot be read.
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

// Succession refuses the former peers' keys for ever, and gives the pod range of the one that had the name of the new peer to that one: the
// pods on its node are taken up again there.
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

// notRestored are records about peers that do not exist any more, and about where replicas were. The keys come from the backup's head.
var notRestored = []string{
	undialableKeys,
	peerKeys, nameKeys, podRangeKeys, leavingKeys, restartingKeys, crashingKeys, avoidKeys, keyHolderKeys, keysKey, incarnationKeys, shardmap.Prefix,
	"/shoal/founding/", linkKeys, GuestKeys, maintenanceKeys, lastMaintenanceKey, hadNodeKeys, outagesKey, vouchedKeys,
}

// RestoredKey is the key that a key of a backup's meta shard has in the cluster that begins anew with one peer; false if it means nothing
// there. Nodes become records of former nodes, but for the one whose name the new peer has.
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

// restored converts a record that knows its own form in a restored cluster.
func restored[T interface{ Restored() T }](value []byte) []byte {
	var record T
	_ = json.Unmarshal(value, &record)         // an unreadable record becomes an empty one
	value, _ = json.Marshal(record.Restored()) // it was JSON
	return value
}
