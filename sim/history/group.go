package history

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
)

// group holds what is known about the keys that share a prefix up to the last slash: a namespace's objects, which one shard orders.
type group struct {
	// covered are the revision ranges in which some watch delivered every change, sorted and disjoint.
	covered []span
	// passed are revisions that all shards with any of these keys had reached at a given time, ascending in both time and revision. shown are the
	// revisions that a response gave for these keys or a subset of them; no later read may return a lower one. (Revisions of different shards may
	// differ by less than one shard's step, so a revision that another shard returned is no lower bound.)
	passed, shown []floor
	// final is the revision of the last final read, or 0 if there is none.
	final int64
}

// span is the range of revisions (after, through].
type span struct{ after, through int64 }

type floor struct {
	at       time.Duration
	revision int64
}

// groupOf returns the prefix of a key up to and including its last slash.
func groupOf(key string) string { return key[:strings.LastIndexByte(key, '/')+1] }

// group returns the group of a prefix that ends with a slash. The result is cached.
func (l *changeLog) group(prefix string) *group {
	if g := l.groups[prefix]; g != nil {
		return g
	}
	g := &group{}
	l.groups[prefix] = g
	for i := range l.h.Watches {
		g.watch(prefix, &l.h.Watches[i])
	}
	for i := range l.h.Operations {
		g.operation(prefix, &l.h.Operations[i])
	}
	ascend(g.passed)
	ascend(g.shown)
	g.covered = mergeSpans(g.covered)
	return g
}

// watch records what a watch revealed about the group or a part of it.
func (g *group) watch(prefix string, w *Watch) {
	wider, part := strings.HasPrefix(prefix, w.Key), strings.HasPrefix(w.Key, prefix)
	if wider {
		g.covered = append(g.covered, w.span())
	}
	if !wider && !part {
		return
	}
	for i := range w.Events {
		event := &w.Events[i]
		if !event.change() && event.Kind != Bookmark && event.Kind != InitialEnd {
			continue
		}
		at := floor{event.At, event.Object.Revision}
		if wider {
			g.passed = append(g.passed, at)
		}
		if part || event.change() && strings.HasPrefix(event.Object.Key, prefix) {
			g.shown = append(g.shown, at)
		}
	}
}

func (g *group) operation(prefix string, op *Operation) {
	if op.Outcome != OK {
		return
	}
	switch {
	case op.Kind == List:
		// A list at "any" may come from a lagging replica, but its revision had still been reached. A list that only echoes the requested revision
		// does not count as shown.
		at := floor{op.Return, op.ListRevision}
		if strings.HasPrefix(prefix, op.Key) {
			g.passed = append(g.passed, at)
			if op.Final {
				g.final = max(g.final, op.ListRevision)
			}
		}
		if strings.HasPrefix(op.Key, prefix) && op.ListRevision != op.Revision {
			g.shown = append(g.shown, at)
		}
	case op.writes() && op.Object != nil && strings.HasPrefix(op.Key, prefix):
		at := floor{op.Return, op.Object.Revision}
		g.shown = append(g.shown, at)
		if groupOf(op.Key) == prefix {
			g.passed = append(g.passed, at)
		}
	}
}

// ascend sorts floors by time and makes their revisions non-decreasing.
func ascend(floors []floor) {
	slices.SortFunc(floors, func(a, b floor) int { return cmp.Compare(a.at, b.at) })
	for i := 1; i < len(floors); i++ {
		floors[i].revision = max(floors[i].revision, floors[i-1].revision)
	}
}

// mergeSpans returns the union of spans, sorted and disjoint.
func mergeSpans(stretches []span) []span {
	slices.SortFunc(stretches, func(a, b span) int { return cmp.Compare(a.after, b.after) })
	var apart []span
	for _, s := range stretches {
		if n := len(apart); n > 0 && s.after <= apart[n-1].through {
			apart[n-1].through = max(apart[n-1].through, s.through)
		} else if s.through > s.after {
			apart = append(apart, s)
		}
	}
	return apart
}

// before returns the revision of the last floor before a time, or 0 if there is none.
func before(floors []floor, moment time.Duration) int64 {
	n, _ := slices.BinarySearchFunc(floors, moment, func(f floor, t time.Duration) int { return cmp.Compare(f.at, t) })
	if n == 0 {
		return 0
	}
	return floors[n-1].revision
}

// covers reports whether every change in (after, through] was delivered to some watch.
func (g *group) covers(after, through int64) bool {
	return after >= through || slices.ContainsFunc(g.covered, func(s span) bool { return s.after <= after && through <= s.through })
}

// span returns the revisions for which the watch delivered every change. The span is empty if the watch's start revision is unknown.
func (w *Watch) span() span {
	s := span{after: w.After, through: w.After}
	if w.After == 0 {
		s = span{after: math.MaxInt64, through: 0}
	}
	for i := range w.Events {
		switch event := &w.Events[i]; {
		case event.Kind == InitialEnd:
			s = span{after: event.Object.Revision, through: event.Object.Revision}
		case event.change() || event.Kind == Bookmark:
			s.through = max(s.through, event.Object.Revision)
		}
	}
	return s
}
