package history

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"

	"shoal/consensus/store"
)

// A thinned segment has lost all versions of some groups, and is exact for all other keys. Its first blocks name those groups. It has a format
// version of its own, because an earlier release would take the groups for empty.
const thinnedMagic = "SHOALPAST\x02"

// leastThinned is the compressed size of changes from which the active segment is ended early, so that it can be thinned.
const leastThinned = 1 << 20

// lacks reports whether the segment has lost keys that a query wants.
func (s *segment) lacks(q Query) bool {
	return slices.ContainsFunc(s.lost, func(group string) bool {
		overlaps := func(prefix string) bool { return strings.HasPrefix(group, prefix) || strings.HasPrefix(prefix, group) }
		return (q.Namespace == "" || namespaceOf(group) == q.Namespace) && (len(q.Prefixes) == 0 || slices.ContainsFunc(q.Prefixes, overlaps))
	})
}

// readLosses fills in lost. If that fails, the segment is empty.
func (s *segment) readLosses() {
	blocks := slices.DeleteFunc(slices.Clone(s.blocks), func(b block) bool { return b.flags&ofLosses == 0 })
	if len(blocks) == 0 {
		return
	}
	_ = s.read(blocks, func(_ block, raw []byte) error { // read records the fault
		return eachChange(raw, everything, func(c Change) { s.lost = append(s.lost, c.Key) })
	})
}

// copyTo passes on the changes of some blocks, one block at a time and without the lost groups.
func (s *segment) copyTo(blocks []block, lost []string, write func(b block, changes []Change) error) (failed error) {
	kept := func(key []byte) bool {
		_, found := slices.BinarySearch(lost, string(key[:bytes.LastIndexByte(key, '/')+1]))
		return !found
	}
	err := s.read(blocks, func(b block, raw []byte) error {
		var changes []Change
		err := eachChange(raw, kept, func(c Change) { changes = append(changes, c) })
		if err == nil && failed == nil && len(changes) > 0 {
			failed = write(b, changes) // not returned, because it is no fault of this segment
		}
		return err
	})
	return errors.Join(err, failed)
}

// copyChanges appends the segment's changes, without the lost groups, to a segment that ends where this one begins.
func (s *segment) copyChanges(to *segment, lost []string) error {
	blocks := slices.DeleteFunc(slices.Clone(s.blocks), func(b block) bool { return b.flags&ofState != 0 })
	if err := s.copyTo(blocks, lost, func(b block, changes []Change) error { return to.add(changes, b.upTo) }); err != nil {
		return err
	}
	return to.add(nil, s.To)
}

// without replaces the segment's file by one that lacks more groups.
func (s *segment) without(groups []string) (*segment, error) {
	lost := slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.lost, groups))))
	thinned := &segment{path: s.path + incomplete, Span: Span{s.From, s.From}, lost: lost}
	defer os.Remove(thinned.path)
	if err := os.WriteFile(thinned.path, []byte(thinnedMagic), 0o600); err != nil {
		return nil, err
	}
	writeState := func(flags byte, changes []Change) error {
		p := packer{head: head{flags: flags, after: s.From, upTo: s.From}}
		for i := range changes {
			p.add(&changes[i])
		}
		p.close(s.From)
		return thinned.write(p.blocks)
	}
	var losses []Change
	for _, group := range lost {
		losses = append(losses, Change{Key: group, Deleted: true}) // which adds nothing to a state
	}
	err := writeState(ofState|ofLosses, losses)
	if err == nil {
		state := slices.DeleteFunc(slices.Clone(s.blocks), func(b block) bool { return b.flags&(ofState|ofLosses) != ofState })
		err = s.copyTo(state, lost, func(_ block, changes []Change) error { return writeState(ofState, changes) })
	}
	if err == nil {
		err = writeState(0, nil) // an empty block of changes marks the state as complete
	}
	if err == nil {
		err = s.copyChanges(thinned, lost)
	}
	if err == nil {
		err = os.Rename(thinned.path, s.path)
	}
	thinned.path = s.path
	return thinned, err
}

// canTake reports whether the segment can take over the changes of the next one, which then needs no state of its own. A busy writer ends many
// segments, and their copies of its neighbours' state would otherwise outlast it.
func (s *segment) canTake(next *segment) bool {
	if s.fault != nil || s.To != next.From || !slices.Equal(s.lost, next.lost) {
		return false
	}
	state, changes := s.raw()
	_, more := next.raw()
	return changes+more <= max(leastChanges, 2*state) && s.span()+next.To.Time().Sub(s.To.Time()) <= longestSegment
}

// thin makes the shard's segments lose groups. A segment that cannot be rewritten, as on a full disk, is deleted.
func (s *shardArchive) thin(losses map[*segment][]string) (failed error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var kept []*segment
	for _, one := range s.segments {
		if len(losses[one]) == 0 {
			kept = append(kept, one)
			continue
		}
		thinned, err := one.without(losses[one])
		if n := len(kept); err == nil && n > 0 && kept[n-1].canTake(thinned) {
			kept[n-1].groups = nil
			if thinned.copyChanges(kept[n-1], nil) == nil { // otherwise the two overlap, and both are right
				thinned = nil
			}
		}
		if err == nil && thinned != nil {
			kept = append(kept, thinned)
		} else if err := os.Remove(one.path); !errors.Is(err, os.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
	}
	s.segments = kept
	return failed
}

// endBusySegment begins a new segment if the active one has many changes, whose writer would otherwise be spared at the cost of others.
func (s *shardArchive) endBusySegment(view store.View) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.segments) == 0 {
		return
	}
	last := s.segments[len(s.segments)-1]
	if state, changes := last.sizes(); last.fault == nil && changes > max(leastThinned, 2*state) && last.add(nil, last.To) == nil {
		_ = s.begin(view, last.To) // the segment then just goes on
	}
}
