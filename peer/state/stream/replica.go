package stream

import (
	"fmt"
	"slices"
	"strings"

	"shoal/consensus"
	"shoal/consensus/store"
)

// replica is a topic on a guest. It is pure; the client's lock guards it.
type replica struct {
	id    topicID
	items map[string]held
	// revision is the feeder's at the last update. version stands for the shard's revision on the guest: it grows with every update, and is at
	// least every Mod.
	revision, version store.Revision
	namespaces        []string
	// listed says that the replica may be read, and synced that the current feeder has sent its first update.
	listed, synced bool
	saved          bool // it was read from disk
	// recent are the latest updates, for watches.
	recent  []batch
	changed signal
}

// held is an item with the revision that readers see.
type held struct {
	item
	mod store.Revision
}

// batch has the events that follow a version.
type batch struct {
	after  store.Revision
	events []store.Event
}

// recentBatches is how far a watch may lag before its reader lists again.
const recentBatches = 64

func newReplica(id topicID) *replica { return &replica{id: id, items: map[string]held{}, version: 1} }

// subscription is the request that resumes the topic.
func (r *replica) subscription() request {
	req := request{Verb: subscribe, Topic: r.id, Revision: r.revision, Namespaces: r.namespaces}
	if len(r.items) > 0 {
		req.Digests = new(digests)
	}
	for key, h := range r.items {
		req.Digests[bucket(key)] ^= h.hash()
	}
	return req
}

// apply applies an update whole or not at all, and returns its events.
func (r *replica) apply(u *update) ([]store.Event, error) {
	next, err := r.resolve(u)
	if err != nil {
		return nil, err
	}
	version, names := max(r.version+1, u.Revision), r.id.kind().names
	var events []store.Event
	for key, now := range next {
		old, had := r.items[key]
		event := store.Event{Key: r.id.kind().prefix + key, Value: now.Value, Revision: version}
		switch {
		case names:
		case len(now.Value) == 0 && !had, had && old.Mod == now.Mod && slices.Equal(old.Value, now.Value):
			continue
		case len(now.Value) == 0:
			event.Delete = true
			delete(r.items, key)
		default:
			if now.Mod != 0 {
				event.Revision = now.Mod
			}
			r.items[key] = held{now, event.Revision}
		}
		events = append(events, event)
	}
	r.revision = u.Revision
	if u.Sync != nil {
		r.namespaces = u.Sync.Namespaces
	}
	if len(events) > 0 {
		slices.SortFunc(events, func(a, b store.Event) int { return strings.Compare(a.Key, b.Key) })
		r.recent = append(r.recent, batch{r.version, events})
		r.recent, r.version = slices.Delete(r.recent, 0, max(0, len(r.recent)-recentBatches)), version
	}
	return events, nil
}

// resolve returns the new state of each key that an update touches.
func (r *replica) resolve(u *update) (map[string]item, error) {
	next := make(map[string]item, len(u.Items))
	if u.Sync != nil && u.Sync.Replaced != 0 {
		for key := range r.items {
			if u.Sync.Replaced&(1<<bucket(key)) != 0 {
				next[key] = item{Key: key}
			}
		}
	}
	for _, i := range u.Items {
		if i.Mod < 0 || i.Mod > u.Revision {
			return nil, fmt.Errorf("%w: %s is newer than its update", errMalformed, i.Key)
		}
		if len(i.Delta) > 0 {
			var err error
			if i.Value, err = patch(r.items[i.Key].Value, i.Delta); err != nil {
				return nil, err
			}
			if i.hash() != i.Hash {
				return nil, fmt.Errorf("%w: the delta of %s does not fit", errMalformed, i.Key)
			}
		}
		i.Delta, i.Hash = nil, 0
		next[i.Key] = i
	}
	return next, nil
}

// list returns the keys with a prefix, sorted.
func (r *replica) list(prefix string) consensus.ListResult {
	result := consensus.ListResult{Revision: r.version, Whole: r.version}
	prefix = strings.TrimPrefix(prefix, r.id.kind().prefix)
	for key := range r.items {
		if strings.HasPrefix(key, prefix) {
			result.KVs = append(result.KVs, r.kv(key))
		}
	}
	slices.SortFunc(result.KVs, func(a, b store.KV) int { return strings.Compare(a.Key, b.Key) })
	result.Count = int64(len(result.KVs))
	return result
}

// kv has no Mod if the key is absent.
func (r *replica) kv(key string) store.KV {
	h := r.items[key]
	return store.KV{Key: r.id.kind().prefix + key, Value: h.Value, Mod: h.mod}
}

// since returns the events after a version as one batch, or false if the replica has forgotten some.
func (r *replica) since(version store.Revision, prefix string) (events []store.Event, ok bool) {
	first := slices.IndexFunc(r.recent, func(b batch) bool { return b.after == version })
	if first < 0 {
		return nil, false
	}
	for _, b := range r.recent[first:] {
		for _, event := range b.events {
			if strings.HasPrefix(event.Key, prefix) {
				events = append(events, event)
			}
		}
	}
	return events, true
}

// snapshot is the update that restores the replica.
func (r *replica) snapshot() update {
	u := update{Topic: r.id, Revision: r.revision, Sync: &syncState{Namespaces: r.namespaces}}
	for _, h := range r.items {
		u.Items = append(u.Items, h.item)
	}
	return u
}
