package logstore

// Position is how far a replica's log has come.
type Position struct {
	Term uint64
	// Voted is set if the replica has voted in Term.
	Voted bool
	// Last is the index of the last entry.
	Last uint64
}

// Covers reports whether a replica at p has been at other. A later term covers every index, because its leader may shorten the log.
func (p Position) Covers(other Position) bool {
	if p.Term != other.Term {
		return p.Term > other.Term
	}
	return p.Last >= other.Last && (p.Voted || !other.Voted)
}

// Merge returns the lowest position that covers both.
func (p Position) Merge(other Position) Position {
	switch {
	case p.Term > other.Term:
		return p
	case p.Term < other.Term:
		return other
	}
	return Position{Term: p.Term, Voted: p.Voted || other.Voted, Last: max(p.Last, other.Last)}
}

// Position returns a replica's position, including a write in progress. It is zero for a replica without a log.
func (f *Factory) Position(shard, replica uint64) Position {
	s := f.opened()
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[node{shard, replica}]
	if g == nil {
		return Position{}
	}
	return Position{Term: g.state.Term, Voted: g.state.Vote != 0, Last: max(g.last, g.snapshot.Index)}
}
