package feed

import (
	"context"
	"maps"
	"slices"
	"sync"

	"shoal/consensus/store"
)

// Shared lets several loops follow one feed, so that its objects are received, decoded and held once. The zero value is ready for Follow.
type Shared struct {
	mu        sync.Mutex
	objects   map[string]Change // nil before the first list
	upTo      store.Revision
	followers []func([]Change, store.Revision)
}

// Run runs f, whose Apply it sets, until ctx is canceled.
func (s *Shared) Run(ctx context.Context, f *Feed) error {
	f.Apply = s.apply
	return f.Run(ctx)
}

// Follow calls apply as Feed.Apply is called, for as long as the feed runs. apply must not block.
func (s *Shared) Follow(apply func([]Change, store.Revision)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.followers = append(s.followers, apply)
	if s.objects != nil {
		apply(slices.Collect(maps.Values(s.objects)), s.upTo)
	}
}

// Object returns the current object of a key, or nil. The caller must not change it.
func (s *Shared) Object(key string) Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.objects[key].Object
}

// Objects returns the current objects, in no order. The caller must not change them.
func (s *Shared) Objects() []Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	objects := make([]Object, 0, len(s.objects))
	for _, c := range s.objects {
		objects = append(objects, c.Object)
	}
	return objects
}

func (s *Shared) apply(changes []Change, upTo store.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects == nil {
		s.objects = map[string]Change{}
	}
	s.upTo = max(s.upTo, upTo)
	for _, c := range changes {
		if c.Gone {
			delete(s.objects, c.Key)
		} else {
			s.objects[c.Key] = c
		}
	}
	for _, apply := range s.followers {
		apply(changes, upTo)
	}
}
