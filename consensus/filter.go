package consensus

import (
	"bytes"
	"slices"
	"strings"
	"sync"

	"shoal/consensus/store"
)

// Filter selects what another peer sends of a list or a watch. Every node watches the pods of every shard for the few that are its own:
// without a filter, each write would be sent to every node.
//
// A Filter only saves network traffic. A local replica ignores it, so the reader must filter too. The zero Filter passes everything.
type Filter struct {
	// Containing leaves out values that lack these bytes, and changes from one such value to another.
	Containing []byte `cbor:"1,keyasint,omitempty"`
	// NoValue and NoPrev empty those fields of a watch's events.
	NoValue bool `cbor:"2,keyasint,omitempty"`
	NoPrev  bool `cbor:"3,keyasint,omitempty"`
	// Either leaves out what it does not select. It has its own Containing, which is one of its alternatives.
	Either *Either `cbor:"4,keyasint,omitempty"`
	// Projection names one of Config.Projections. Values are sent projected, and a change that leaves the projection the same is left out.
	// The value of the key Except is sent as it is.
	Projection string `cbor:"5,keyasint,omitempty"`
	Except     string `cbor:"6,keyasint,omitempty"`
}

// Either selects the keys below some prefixes, and the values that contain some bytes.
type Either struct {
	// Prefixes are sorted, and none is a prefix of another.
	Prefixes   []string `cbor:"1,keyasint,omitempty"`
	Containing []byte   `cbor:"2,keyasint,omitempty"`
}

// Selects reports whether a version is selected.
func (e *Either) Selects(key string, value []byte) bool {
	i, found := slices.BinarySearch(e.Prefixes, key)
	return found || i > 0 && strings.HasPrefix(key, e.Prefixes[i-1]) || bytes.Contains(value, e.Containing)
}

func (s Filter) passes(key string, value []byte) bool {
	return bytes.Contains(value, s.Containing) && (s.Either == nil || s.Either.Selects(key, value))
}

// versions filters in place.
func (s Filter) versions(kvs []store.KV, p *projector) []store.KV {
	kvs = slices.DeleteFunc(kvs, func(kv store.KV) bool { return !s.passes(kv.Key, kv.Value) })
	for i, kv := range kvs {
		if s.projects(kv.Key) {
			kvs[i].Value = p.project(projected{s.Projection, kv.Key, kv.Mod}, kv.Value)
		}
	}
	return kvs
}

func (s Filter) projects(key string) bool { return s.Projection != "" && key != s.Except }

// events filters in place.
func (s Filter) events(events []store.Event, p *projector) []store.Event {
	kept := events[:0]
	for _, ev := range events {
		now, before := s.passes(ev.Key, ev.Value), s.passes(ev.Key, ev.Prev)
		if !ev.Progress && !now && !before {
			continue
		}
		if !ev.Progress && s.projects(ev.Key) {
			ev.Value = p.project(projected{s.Projection, ev.Key, ev.Revision}, ev.Value)
			ev.Prev = p.project(projected{s.Projection, ev.Key, ev.PrevMod}, ev.Prev)
			if now == before && !ev.Delete && ev.PrevMod != 0 && bytes.Equal(ev.Value, ev.Prev) {
				continue
			}
		}
		if s.NoValue {
			ev.Value = nil
		}
		if s.NoPrev {
			ev.Prev = nil
		}
		kept = append(kept, ev)
	}
	return kept
}

// Projection reduces a stored value to what a kind of reader needs. It must be deterministic.
type Projection func(value []byte) ([]byte, error)

// projector applies projections. It caches the latest results, because all watchers of a key ask for the same version at the same time.
type projector struct {
	projections map[string]Projection

	mu    sync.Mutex
	cache map[projected][]byte
	size  int
}

// projected identifies a result.
type projected struct {
	projection, key string
	revision        store.Revision
}

// projectorCache bounds the cache, in bytes.
const projectorCache = 2 << 20

// project returns the value itself if the projection is unknown or fails.
func (p *projector) project(id projected, value []byte) []byte {
	projection := p.projections[id.projection]
	if projection == nil || len(value) == 0 {
		return value
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	result, cached := p.cache[id]
	if cached {
		return result
	}
	result, err := projection(value)
	if err != nil {
		return value
	}
	p.size += len(result)
	if p.cache == nil || p.size > projectorCache {
		p.cache, p.size = map[projected][]byte{}, len(result)
	}
	p.cache[id] = result
	return result
}
