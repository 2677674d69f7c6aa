package history

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"shoal/consensus/store"
)

const (
	// leastChanges is the size of changes at which a segment ends, or twice its state if that is more. So a read of a point in time costs at most
	// three times the state.
	leastChanges = 32 << 20
	// longestSegment bounds a segment's duration, because only whole segments are deleted.
	longestSegment = 12 * time.Hour
	// quietMark is how often an empty block records that nothing has changed.
	quietMark = time.Minute
)

// shardArchive holds the segments of one shard, oldest first.
type shardArchive struct {
	dir string

	mu       sync.Mutex
	segments []*segment
	authors  authors
}

// openShardArchive indexes the existing segments.
func openShardArchive(dir string) *shardArchive {
	s := &shardArchive{dir: dir}
	entries, _ := os.ReadDir(dir) // if it is unreadable, the first write reports the error
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if from, err := strconv.ParseInt(entry.Name(), 10, 64); err == nil {
			if one := openSegment(path, store.Revision(from)); !errors.Is(one.fault, errNeverWritten) || os.Remove(path) != nil {
				s.segments = append(s.segments, one)
			}
		} else if strings.HasSuffix(path, incomplete) {
			_ = os.Remove(path)
		}
	}
	return s
}

// follow copies the replica's changes since the last call.
func (s *shardArchive) follow(view store.View) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var last *segment
	if n := len(s.segments); n > 0 {
		last = s.segments[n-1]
	}
	if last == nil || last.fault != nil || len(last.lost) > 0 || last.To < view.Floor() {
		from := view.Floor() // the oldest revision that the store has
		if last != nil {
			from = max(from, last.To, last.From+1)
		}
		if from > view.Revision() {
			return nil
		}
		return s.begin(view, from)
	}
	for last.To < view.Revision() {
		events, upTo, err := view.Events(last.To, "", 1<<16, 8*fullBlock)
		if err != nil {
			return err
		}
		changes := s.authors.changes(events)
		if written := last.blocks[len(last.blocks)-1].upTo; len(changes) == 0 && upTo.Time().Sub(written.Time()) < quietMark {
			last.To = upTo
		} else if err := last.add(changes, upTo); err != nil {
			return err
		}
	}
	if state, changes := last.raw(); changes > max(leastChanges, 2*state) || changes > 0 && last.span() > longestSegment {
		if err := last.add(nil, last.To); err != nil {
			return err
		}
		return s.begin(view, last.To)
	}
	return nil
}

// span returns the time from a segment's first block with a revision to its end. From is not usable, because it is 0 in a shard's first segment.
func (s *segment) span() time.Duration {
	first := slices.IndexFunc(s.blocks, func(b block) bool { return b.upTo > 0 })
	return s.To.Time().Sub(s.blocks[max(first, 0)].upTo.Time())
}

func (s *shardArchive) begin(view store.View, at store.Revision) (err error) {
	var state store.View // empty at revision 0
	if at > 0 {
		if state, err = view.At(at, store.Range{}); err != nil {
			return err
		}
	}
	next, err := beginSegment(s.dir, state, at)
	if err == nil {
		s.segments = append(s.segments, next)
	}
	return err
}

// spans returns the ranges that are available for a query, with adjacent segments merged.
func (s *shardArchive) spans(q Query) (spans []Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.segments {
		switch n := len(spans); {
		case one.To < one.From || one.lacks(q) && !q.Partial:
		case n > 0 && spans[n-1].To >= one.From:
			spans[n-1].To = max(spans[n-1].To, one.To)
		default:
			spans = append(spans, one.Span)
		}
	}
	return spans
}

var errNotHere = errors.New("this peer has no history for that time")

// state returns the state at a query's revision.
func (s *shardArchive) state(q Query) ([]Change, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range slices.Backward(s.segments) {
		if one.has(q.At) && !one.lacks(q) {
			return one.state(below(q.Prefixes), q.At)
		}
	}
	return nil, errNotHere
}

// changes returns the changes that match a query, up to the end of one segment.
func (s *shardArchive) changes(q Query) (out response, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range slices.Backward(s.segments) {
		if one.From <= q.After && q.After < one.To && (q.Partial || !one.lacks(q)) {
			out.changes, err = one.changes(q)
			out.UpTo, out.Partial = min(one.To, q.At), one.lacks(q)
			return out, err
		}
	}
	return out, errNotHere
}

// usage returns the archive's size, the end of its oldest segment, and the number of segments.
func (s *shardArchive) usage() (size int64, oldest time.Time, segments int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.segments {
		size += one.size()
	}
	if len(s.segments) > 0 {
		oldest = max(s.segments[0].From, s.segments[0].To).Time()
	}
	return size, oldest, len(s.segments)
}

// deleteOldest deletes the oldest segment.
func (s *shardArchive) deleteOldest() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	path := s.segments[0].path
	s.segments = s.segments[1:]
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// faults describes the segments that end early.
func (s *shardArchive) faults() (faults []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, one := range s.segments {
		if one.fault != nil {
			faults = append(faults, fmt.Sprintf("%s is passed over: %v", one.path, one.fault))
		}
	}
	return faults
}
