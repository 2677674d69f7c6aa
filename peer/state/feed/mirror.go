package feed

import (
	"bytes"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"

	"shoal/consensus"
	"shoal/consensus/store"
)

// Change is one object as the store has it now. With Gone, the object is the last one known under that key.
type Change struct {
	Shard  uint64 // as the queue says, which knows whose feed it is
	Key    string
	Object Object
	Gone   bool
}

// Filter chooses among objects before they are decoded, which most of a large cluster's need not be. The zero Filter takes all.
type Filter struct {
	// Key reports, by its key, whether an object is wanted.
	Key func(key string) bool
	// Value reports, by its key and stored form, whether an object can be one that is wanted. One that cannot be any more is gone.
	Value func(key string, value []byte) bool
	// Containing is a Value that other peers can judge before they send: the stored form has these bytes.
	Containing []byte
	// Either is a Value that other peers can judge, too, and that may change: see Feed.Reread.
	Either func() *consensus.Either
	// Remote is what else other peers may leave out. A local replica and an older peer do not, so Trim must do the same.
	Remote consensus.Filter
	// Trim leaves of an object what is wanted of it; nil keeps all.
	Trim func(o Object) Object
	// Unseal decrypts a value before it is decoded; nil takes values as they are stored.
	Unseal func(key string, value []byte) ([]byte, error)
	// Decode reads custom resources; nil reads built-in kinds, as the function of that name.
	Decode func(value []byte, at store.Revision) (Object, error)
	// Read replaces Decode for a reader that needs the key.
	Read func(kv store.KV) (Object, error)
}

func (f Filter) key(key string) bool { return f.Key == nil || f.Key(key) }

func (f Filter) value(key string, value []byte) bool {
	return bytes.Contains(value, f.Containing) && (f.Value == nil || f.Value(key, value)) && (f.Either == nil || f.Either().Selects(key, value))
}

// Mirror is what is known of a part of the store. It has one owner.
type Mirror struct {
	Filter Filter
	Log    *slog.Logger // takes what cannot be read

	objects map[string]Object
}

// Replace makes a list what is known, and returns the difference.
func (m *Mirror) Replace(list []store.KV) []Change {
	before := m.objects
	m.objects = make(map[string]Object, len(list))
	var fresh []store.KV
	for _, kv := range list {
		if !m.Filter.key(kv.Key) || !m.Filter.value(kv.Key, kv.Value) {
			continue
		}
		if old, had := before[kv.Key]; had && old.GetResourceVersion() == kv.Mod.String() {
			m.objects[kv.Key] = old
			delete(before, kv.Key)
			continue
		}
		fresh = append(fresh, kv)
	}
	var changes []Change
	for i, decoded := range m.readAll(fresh) {
		if decoded != nil {
			m.objects[fresh[i].Key] = decoded
			changes = appendChange(changes, before[fresh[i].Key], Change{Key: fresh[i].Key, Object: decoded})
		}
		delete(before, fresh[i].Key)
	}
	for key, old := range before {
		changes = append(changes, Change{Key: key, Object: old, Gone: true})
	}
	return changes
}

// appendChange appends c, after the deletion of old if c is another object of the same name. A list hides that deletion, and so does a guest's
// stream when it merges changes.
func appendChange(changes []Change, old Object, c Change) []Change {
	if old != nil && old.GetUID() != c.Object.GetUID() {
		changes = append(changes, Change{Key: c.Key, Object: old, Gone: true})
	}
	return append(changes, c)
}

// appendEvent is Update for a feed.
func (m *Mirror) appendEvent(changes []Change, event store.Event) []Change {
	old := m.objects[event.Key]
	if c, ok := m.Update(event); ok {
		return appendChange(changes, old, c)
	}
	return changes
}

// Update brings one event into what is known. It is false for an event that is not wanted, or that says nothing new.
func (m *Mirror) Update(event store.Event) (Change, bool) {
	if !m.Filter.key(event.Key) {
		return Change{}, false
	}
	if event.Delete || !m.Filter.value(event.Key, event.Value) {
		old, had := m.objects[event.Key]
		delete(m.objects, event.Key)
		return Change{Key: event.Key, Object: old, Gone: true}, had
	}
	decoded, ok := m.read(store.KV{Key: event.Key, Value: event.Value, Mod: event.Revision})
	if !ok {
		return Change{}, false
	}
	if m.objects == nil {
		m.objects = map[string]Object{}
	}
	m.objects[event.Key] = decoded
	return Change{Key: event.Key, Object: decoded}, true
}

// readAlone is how many values are decoded without help.
const readAlone = 500

// readAll decodes values on all cores, since a leader that takes over waits for it; nil for those that cannot be read.
func (m *Mirror) readAll(list []store.KV) []Object {
	decoded := make([]Object, len(list))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), 1+len(list)/readAlone) {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(list); i = int(next.Add(1)) - 1 {
				if o, ok := m.read(list[i]); ok {
					decoded[i] = o
				}
			}
		})
	}
	workers.Wait()
	return decoded
}

// read decodes a value. One that cannot be read is reported and left out: a newer version's object must not hold up all others.
func (m *Mirror) read(kv store.KV) (decoded Object, ok bool) {
	var err error
	if m.Filter.Unseal != nil {
		kv.Value, err = m.Filter.Unseal(kv.Key, kv.Value)
	}
	switch {
	case err != nil:
	case m.Filter.Read != nil:
		decoded, err = m.Filter.Read(kv)
	case m.Filter.Decode != nil:
		decoded, err = m.Filter.Decode(kv.Value, kv.Mod)
	default:
		decoded, err = Decode(kv.Value, kv.Mod)
	}
	if err != nil {
		m.Log.Warn("skipping an unreadable object", "key", kv.Key, "error", err)
		return nil, false
	}
	if m.Filter.Trim != nil {
		decoded = m.Filter.Trim(decoded)
	}
	return decoded, true
}
