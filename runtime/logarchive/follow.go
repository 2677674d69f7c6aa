package logarchive

import (
	"context"
	"slices"
	"time"

	"shoal/internal/logapi"
)

const (
	pollEvery = 200 * time.Millisecond
	// checkpointEvery is the least time between two checkpoints. They only keep the client's cursor small.
	checkpointEvery = 10 * time.Second
)

// follower sends what the selected runs write, including those that start later.
type follower struct {
	*query
	readers []*reader
	// version is the archive's at the last listing.
	version int
}

// newFollower continues after the views, or at the query's cursor.
func (q *query) newFollower(sources []*source) *follower {
	f := &follower{query: q, version: -1}
	for _, s := range sources {
		r := &reader{query: q, source: s, at: s.view.end(), view: view{live: s.view.live, stamp: s.view.stamp}}
		if start, unread := q.resumeAt(s); unread {
			r.at = start
			r.view = view{live: true}
		}
		f.readers = append(f.readers, r)
	}
	return f
}

// resumeAt returns where the cursor has left a run, unless the client has all of it.
func (q *query) resumeAt(s *source) (start position, unread bool) {
	if q.Cursor == nil {
		return position{}, false
	}
	for _, checkpoint := range q.Cursor.Nodes {
		if start, ok := parsePosition(checkpoint.Positions[s.Key()]); ok {
			return start, true
		}
		return position{}, s.view.live || s.view.first() >= checkpoint.Time.UnixNano()
	}
	return position{time: unixNano(q.Cursor.Since, 0)}, true // the node was unreachable when following began
}

func (f *follower) checkpoint(listed time.Time) error {
	checkpoint := &logapi.Checkpoint{Time: listed, Positions: map[string]string{}}
	for _, r := range f.readers {
		if r.view.live || r.source.view.first() >= listed.UnixNano() {
			checkpoint.Positions[r.source.Key()] = r.at.String()
		}
	}
	return f.send(&logapi.Record{Checkpoint: checkpoint})
}

func (f *follower) run(ctx context.Context) error {
	ticker := time.NewTicker(pollEvery)
	defer ticker.Stop()
	checkpointed := time.Now()
	changed := false
	for {
		listed := time.Now()
		relisted, err := f.poll(ctx)
		if changed = changed || relisted; err == nil && changed && listed.Sub(checkpointed) >= checkpointEvery {
			checkpointed = listed
			changed = false
			err = f.checkpoint(listed)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// poll sends all that is new, and reports whether the selected runs may have changed.
func (f *follower) poll(ctx context.Context) (relisted bool, err error) {
	f.archive.mu.Lock()
	version := f.archive.version
	f.archive.mu.Unlock()
	var selected map[*run]bool
	if relisted = version != f.version; relisted {
		f.version = version
		selected = f.addNew()
	}
	for _, r := range f.readers {
		if !r.view.live && !relisted {
			continue
		}
		if err := f.drain(ctx, r); err != nil {
			return relisted, err
		}
	}
	if relisted {
		f.readers = slices.DeleteFunc(f.readers, func(r *reader) bool { return !selected[r.source.run] })
	}
	return relisted, nil
}

func (f *follower) addNew() (selected map[*run]bool) {
	known := map[*run]bool{}
	for _, r := range f.readers {
		known[r.source.run] = true
	}
	selected = map[*run]bool{}
	for _, s := range f.sources() {
		selected[s.run] = true
		if !known[s.run] {
			f.readers = append(f.readers, &reader{query: f.query, source: s, view: view{live: true}})
		}
	}
	return selected
}

func (f *follower) drain(ctx context.Context, r *reader) error {
	if f.archive.stamp(r.source.run) == r.view.stamp {
		return nil
	}
	if r.view.stamp.known && !r.view.live && !f.archive.isLive(r.source.run) { // the retention has deleted what was sent whole
		return nil
	}
	v, err := f.archive.view(r.source.run)
	if err != nil {
		return err
	}
	r.source.view = v
	for r.extend(v); len(r.queue) > 0 || !r.done; r.queue = nil {
		if err := r.fill(ctx); err != nil {
			return err
		}
		for _, found := range r.queue {
			if err := f.send(r.source.record(found, true)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *Archive) isLive(r *run) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return r.live
}
