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

// Change is the current state of one object. With Gone, Object is the last known state under that key.
type Change struct {
	Shard  uint64 // set by the Queue
	Key    string
	Object Object
	Gone   bool
	// Saved marks an object that is from this host's disk, because its shard cannot be read. See package lastknown.
	Saved bool
}

// Filter selects objects before they are decoded, which spares most of the decoding in a large cluster. The zero Filter selects all.
type Filter struct {
	// Key selects objects by their key.
	Key func(key string) bool
	// Value selects objects by their key and stored form. An object that no longer matches is reported as gone.
	Value func(key string, value []byte) bool
	// Containing selects the objects whose stored form contains these bytes. Other peers apply it before they send.
	Containing []byte
	// Either is another condition that other peers apply. It may change; see Feed.Reread.
	Either func() *consensus.Either
	// Remote says what else other peers may omit. A local replica ignores it, so Trim must omit the same.
	Remote consensus.Filter
	// Trim reduces an object to the fields that are needed. nil keeps all.
	Trim func(o Object) Object
	// Unseal decrypts a value before it is decoded. nil uses the stored value.
	Unseal func(key string, value []byte) ([]byte, error)
	// Decode decodes custom resources. nil selects the function Decode, for built-in kinds.
	Decode func(value []byte, at store.Revision) (Object, error)
	// Read replaces Decode for a reader that needs the key.
	Read func(kv store.KV) (Object, error)
}

func (f Filter) key(key string) bool { return f.Key == nil || f.Key(key) }

func (f Filter) value(key string, value []byte) bool {
	return bytes.Contains(value, f.Containing) && (f.Value == nil || f.Value(key, value)) && (f.Either == nil || f.Either().Selects(key, value))
}

// Mirror caches a part of the store. It is not safe for concurrent use.
type Mirror struct {
	Filter Filter
	Log    *slog.Logger // for objects that cannot be decoded

	objects map[string]Object
}

// Replace replaces the cache with a list, and returns the difference.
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

// appendEvent calls Update, and appends the resulting changes.
func (m *Mirror) appendEvent(changes []Change, event store.Event) []Change {
	old := m.objects[event.Key]
	if c, ok := m.Update(event); ok {
		return appendChange(changes, old, c)
	}
	return changes
}

// Update applies one event to the cache. It returns false if the filter rejects the event, or nothing changes.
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

// valuesPerWorker is the number of values that justifies another decoding goroutine.
const valuesPerWorker = 500

// readAll decodes values on all cores, because a new leader waits for it. An undecodable value yields nil.
func (m *Mirror) readAll(list []store.KV) []Object {
	decoded := make([]Object, len(list))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), 1+len(list)/valuesPerWorker) {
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

// read decodes a value. It logs and skips an undecodable one, because an object of a newer version must not block all others.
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
