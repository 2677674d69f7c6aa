package console

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
)

const (
	// linger is how long snapshots are kept after the last request.
	linger = 30 * time.Second
	// redraw is the minimum time between two snapshots, regardless of the number of requests and changes.
	redraw = 250 * time.Millisecond
	// listTimeout is how long the first request waits for unreachable shards.
	listTimeout = 3 * time.Second
)

// live watches the cluster while the console is in use.
type live struct {
	lifetime context.Context
	host     *consensus.Host
	unseal   func(ctx context.Context, key string, sealed []byte) ([]byte, error)

	mu      sync.Mutex
	session *session
}

// session lasts from a first request until no request has come for linger.
type session struct {
	ctx   context.Context
	begun time.Time
	idle  *time.Timer
	// listed has a channel for each shard that is watched, closed once its objects are listed.
	listed map[uint64]chan struct{}

	mu       sync.Mutex
	objects  map[string]feed.Object
	changed  bool
	drawn    time.Time
	snapshot *diagnose.Snapshot
	shards   int // that had been listed when the snapshot was built
}

// join extends the session, and makes it watch all current shards.
func (l *live) join() (*session, []chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == nil || !l.session.idle.Reset(linger) {
		ctx, end := context.WithCancel(l.lifetime)
		s := &session{ctx: ctx, begun: time.Now(), listed: map[uint64]chan struct{}{}, objects: map[string]feed.Object{}}
		l.session, s.idle = s, time.AfterFunc(linger, func() {
			end()
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.session == s {
				l.session = nil
			}
		})
	}
	s := l.session
	for _, shard := range l.host.Shards() {
		if s.listed[shard] != nil {
			continue
		}
		listed := make(chan struct{})
		s.listed[shard] = listed
		filter := diagnose.LiveFilter(func(key string, sealed []byte) ([]byte, error) { return l.unseal(s.ctx, key, sealed) })
		f := &feed.Feed{
			Host: l.host, Shard: shard, Prefix: feed.Registry, Filter: filter, Apply: s.apply,
			Settled: sync.OnceFunc(func() { close(listed) }),
			Log:     slog.New(slog.DiscardHandler), // the snapshot reports failures
		}
		go func() { _ = f.Run(s.ctx) }() // returns only when ctx is done
	}
	return s, slices.Collect(maps.Values(s.listed))
}

func (s *session) apply(changes []feed.Change, _ store.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range changes {
		s.changed = true
		if c.Gone {
			delete(s.objects, c.Key)
		} else {
			s.objects[c.Key] = c.Object
		}
	}
}

// snapshot is the cluster now, as this peer's replicas have it.
func (l *live) snapshot(ctx context.Context, now time.Time) (*diagnose.Snapshot, error) {
	s, listed := l.join()
	waiting, cancel := context.WithDeadline(ctx, s.begun.Add(listTimeout))
	defer cancel()
	for _, done := range listed {
		select {
		case <-done:
		case <-waiting.Done():
		}
	}
	return s.current(listed, now), ctx.Err()
}

// current returns a snapshot with the objects of all shards that have been listed. Whether the snapshot is partial is decided under the same
// lock: otherwise a shard could count as read although its objects, and so their problems, are missing.
func (s *session) current(listed []chan struct{}, now time.Time) *diagnose.Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	shards := 0
	for _, done := range listed {
		select {
		case <-done:
			shards++
		default:
		}
	}
	if s.snapshot == nil || shards > s.shards || s.changed && time.Since(s.drawn) >= redraw {
		s.snapshot = diagnose.NewSnapshot(s.objects, now, false)
		s.shards = shards
		s.changed = false
		s.drawn = time.Now()
	}
	return s.snapshot.Later(now).With(diagnose.Observed{Partial: shards < len(listed)})
}

// pastSnapshots builds one historical snapshot at a time, and caches the last one, because a view sends several
// requests for the same time.
type pastSnapshots struct {
	mu sync.Mutex
	at store.Revision
	// only is the one namespace of a snapshot that lacks the others.
	only   string
	last   *diagnose.Snapshot
	forget *time.Timer
}

// snapshot returns the whole cluster, or if the history has lost a part of that, what a request about a namespace needs.
func (p *pastSnapshots) snapshot(ctx context.Context, past *history.Reader, namespace string, at store.Revision) (*diagnose.Snapshot, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last != nil && p.at == at && (p.only == "" || p.only == namespace) {
		return p.last, nil
	}
	var prefixes []string
	for _, kind := range diagnose.Kinds {
		prefixes = append(prefixes, kind.Prefix)
	}
	list, whole, err := past.StateFor(ctx, namespace, prefixes, at)
	if err != nil {
		return nil, err
	}
	p.only = namespace
	if whole {
		p.only = ""
	}
	objects := map[string]feed.Object{}
	for _, c := range (&feed.Mirror{Filter: diagnose.Filter, Log: slog.New(slog.DiscardHandler)}).Replace(list) {
		objects[c.Key] = c.Object
	}
	p.at, p.last = at, diagnose.NewSnapshot(objects, at.Time(), true)
	if p.forget == nil {
		p.forget = time.AfterFunc(linger, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.last = nil
		})
	}
	p.forget.Reset(linger)
	return p.last, nil
}

// recent caches a value that is fetched from other peers. Callers get the cached value, and do not wait for a dead peer.
type recent[T any] struct {
	lifetime context.Context
	age      time.Duration // at which the value is refreshed

	mu     sync.Mutex
	value  T
	at     time.Time
	asking chan struct{} // closed when the refresh ends
	forget *time.Timer
}

// get waits up to timeout for a value, unless a recent one is cached.
func (r *recent[T]) get(timeout time.Duration, ask func(context.Context) T) T {
	r.mu.Lock()
	if r.asking == nil && time.Since(r.at) >= r.age {
		r.asking = make(chan struct{})
		go r.renew(ask)
	}
	asking, none := r.asking, r.at.IsZero()
	r.mu.Unlock()
	if none {
		select {
		case <-asking:
		case <-time.After(timeout):
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.value
}

// expire makes the next get wait for a new value.
func (r *recent[T]) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.at = time.Time{}
}

func (r *recent[T]) renew(ask func(context.Context) T) {
	value := ask(r.lifetime)
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.asking)
	r.value, r.at, r.asking = value, time.Now(), nil
	if r.forget == nil {
		r.forget = time.AfterFunc(linger, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.value, r.at = *new(T), time.Time{}
		})
	}
	r.forget.Reset(3 * r.age)
}
