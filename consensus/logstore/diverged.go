package logstore

import "github.com/lni/dragonboat/v4/raftpb"

// Incoming is given what has arrived for raft, and reports a replica as damaged whose last committed entry is not its leader's. That happens
// where the disks of all voters have forgotten what they had synced. Raft would refuse that leader's entries for ever, and tell nobody.
func (f *Factory) Incoming(b raftpb.MessageBatch) {
	s := f.opened()
	for i := range b.Requests {
		if m := &b.Requests[i]; m.Type == raftpb.Replicate {
			if err := s.compare(m); err != nil && s.opts.failed != nil {
				s.opts.failed(err)
			}
		}
	}
}

// compare reads one entry for each term. A leader that is refused goes back to the last committed one, so that is the one to wait for.
func (s *Store) compare(m *raftpb.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := node{m.ShardID, m.To}
	g := s.groups[n]
	if g == nil || g.compared == m.Term || m.Term < g.state.Term || m.LogIndex == 0 || m.LogIndex != max(g.state.Commit, g.snapshot.Index) {
		return nil
	}
	g.compared = m.Term
	own := g.snapshot.Term
	if m.LogIndex != g.snapshot.Index {
		entries, _, err := s.iterate(nil, 0, n, m.LogIndex, m.LogIndex+1, 0)
		if err != nil || len(entries) == 0 {
			return nil //nolint:nilerr // what cannot be read is reported when it is needed
		}
		own = entries[0].Term
	}
	if own == m.LogTerm {
		return nil
	}
	return damaged(n, "it has committed entry %d of term %d, where its leader has one of term %d: a voter's disk has lost what it had synced",
		m.LogIndex, own, m.LogTerm)
}
