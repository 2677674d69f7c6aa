package history

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"shoal/consensus"
)

// groupOf returns the prefix that a key shares with the objects of its kind and namespace. A group is what a segment keeps or loses as a whole.
func groupOf(key string) string { return key[:strings.LastIndexByte(key, '/')+1] }

// namespaceOf returns that of a group in a data shard.
func namespaceOf(group string) string {
	group = strings.TrimSuffix(group, "/")
	return group[len(groupOf(group)):]
}

// writerOf returns whom a group counts for: its namespace, or in the meta shard its kind.
func writerOf(shard uint64, group string) string {
	if shard == consensus.MetaShard {
		return group
	}
	return namespaceOf(group)
}

// share is how many bytes of one segment a group has.
type share struct {
	segment       *segment
	writer, group string
	bytes         int64
}

// account is what a writer or one of its groups has, with the shares oldest first.
type account struct {
	name   string
	bytes  int64
	groups map[string]*account
	shares []share
}

func accountIn(all map[string]*account, name string) *account {
	if all[name] == nil {
		all[name] = &account{name: name, groups: map[string]*account{}}
	}
	return all[name]
}

func largestOf(all map[string]*account) (largest *account) {
	for _, a := range all {
		if largest == nil || cmp.Or(cmp.Compare(a.bytes, largest.bytes), cmp.Compare(largest.name, a.name)) > 0 {
			largest = a
		}
	}
	return largest
}

// chooseLosses returns the groups that segments must lose to free so many bytes. The writer that has most loses first, of its largest kind,
// and the oldest of that. So a writer keeps its history for as long as another has more. PURE.
func chooseLosses(oldestFirst []share, bytes int64) map[*segment][]string {
	writers := map[string]*account{}
	for _, s := range oldestFirst {
		writer := accountIn(writers, s.writer)
		group := accountIn(writer.groups, s.group)
		writer.bytes, group.bytes, group.shares = writer.bytes+s.bytes, group.bytes+s.bytes, append(group.shares, s)
	}
	losses := map[*segment][]string{}
	for bytes > 0 && len(writers) > 0 {
		writer := largestOf(writers)
		group := largestOf(writer.groups)
		s := group.shares[0]
		losses[s.segment] = append(losses[s.segment], s.group)
		bytes, writer.bytes, group.bytes, group.shares = bytes-s.bytes, writer.bytes-s.bytes, group.bytes-s.bytes, group.shares[1:]
		if len(group.shares) == 0 {
			delete(writer.groups, group.name)
		}
		if len(writer.groups) == 0 {
			delete(writers, writer.name)
		}
	}
	return losses
}

// measure returns the bytes of each group in a segment that is no longer written. A block's compressed size is divided by the raw sizes.
//
// A segment with more changes than state was ended by its changes. Its copy of the state is then their cost, and not that of the objects in it.
func (s *segment) measure() (map[string]int64, error) {
	if s.groups != nil {
		return s.groups, nil
	}
	state, changes := s.raw()
	stateSize, _ := s.sizes()
	groups, encoded := map[string]int64{}, []byte(nil)
	err := s.read(s.blocks, func(b block, raw []byte) error {
		cost := float64(b.size) / float64(max(b.raw, 1))
		switch {
		case b.flags&ofLosses != 0:
			return nil
		case changes <= state:
		case b.flags&ofState != 0:
			cost = 0
		default:
			cost += float64(stateSize) / float64(changes)
		}
		return eachChange(raw, everything, func(c Change) {
			encoded = appendChange(encoded[:0], &c)
			groups[groupOf(c.Key)] += int64(cost * float64(len(encoded)))
		})
	})
	if err == nil {
		s.groups = groups
	}
	return groups, err
}

// sizes returns the compressed sizes of the initial state and of the changes.
func (s *segment) sizes() (state, changes int64) {
	for _, b := range s.blocks {
		if b.flags&ofState != 0 {
			state += int64(b.size)
		} else {
			changes += int64(b.size)
		}
	}
	return state, changes
}

// shares returns those of the segments that may lose groups. active means that the last segment is still written.
func (s *shardArchive) shares(shard uint64, active bool) (shares []share) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, one := range s.segments {
		if one.fault != nil || active && i == len(s.segments)-1 {
			continue
		}
		groups, err := one.measure()
		if err != nil {
			continue // it is the segment's fault now
		}
		for _, group := range slices.Sorted(maps.Keys(groups)) {
			shares = append(shares, share{one, writerOf(shard, group), group, groups[group]})
		}
	}
	return shares
}
