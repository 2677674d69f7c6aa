package manifest

import "slices"

// Replicas lists the records of all replicas.
func (f *Dir) Replicas() []Replica {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.state.Replicas)
}

// Replica returns the record of one replica, if there is one.
func (f *Dir) Replica(shard, replica uint64) (r Replica, found bool) {
	for _, r := range f.Replicas() {
		if r.Shard == shard && r.Replica == replica {
			return r, true
		}
	}
	return Replica{}, false
}

// Put adds or replaces a replica's record. Call it before the replica is started.
func (f *Dir) Put(r Replica) error {
	return f.change(func(s *state) {
		for i, old := range s.Replicas {
			if old.Shard == r.Shard && old.Replica == r.Replica {
				s.Replicas[i] = r
				return
			}
		}
		s.Replicas = append(s.Replicas, r)
	})
}

// MarkRemoved records that a replica has left its group and must be deleted. found is false if it was deleted meanwhile.
func (f *Dir) MarkRemoved(shard, replica uint64) (found bool, err error) {
	return f.amend(shard, replica, func(r *Replica) { r.Removing = true })
}

// Quarantine keeps a replica stopped, across restarts, until it is replaced. done is false if the replica is deleted or being deleted.
func (f *Dir) Quarantine(shard, replica uint64, why string) (done bool, err error) {
	_, err = f.amend(shard, replica, func(r *Replica) {
		if !r.Removing {
			r.Quarantine, done = why, true
		}
	})
	return done, err
}

// QuarantineAll quarantines every replica of a disk that was rolled back. The disk gets a new ID, so that it also restarts no replica that was
// created after the snapshot.
func (f *Dir) QuarantineAll(why string) error {
	return f.change(func(s *state) {
		s.Disk = newDiskID()
		s.RolledBack = true
		for i := range s.Replicas {
			s.Replicas[i].Quarantine = why
		}
	})
}

// SetRolledBack records the discovery of a rollback, or that the host has dealt with it.
func (f *Dir) SetRolledBack(on bool) error {
	return f.change(func(s *state) { s.RolledBack = on })
}

// RolledBack returns what SetRolledBack or QuarantineAll has recorded.
func (f *Dir) RolledBack() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.RolledBack
}

// amend changes a replica's record unless it was dropped, so that a caller with an older list of records cannot bring one back.
func (f *Dir) amend(shard, replica uint64, alter func(*Replica)) (found bool, err error) {
	err = f.change(func(s *state) {
		for i, r := range s.Replicas {
			if r.Shard == shard && r.Replica == replica {
				found = true
				alter(&s.Replicas[i])
			}
		}
	})
	return found, err
}

// Drop removes the record of a replica whose data is deleted.
func (f *Dir) Drop(shard, replica uint64) error {
	return f.change(func(s *state) {
		s.Replicas = slices.DeleteFunc(s.Replicas, func(r Replica) bool { return r.Shard == shard && r.Replica == replica })
	})
}
