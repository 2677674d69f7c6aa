package consensus

import "shoal/consensus/store"

// ReadLevel says how fresh a read must be.
type ReadLevel int

const (
	// Linearizable reads see every write that was acknowledged before they began.
	Linearizable ReadLevel = iota
	// Local reads are served by any replica, which may lag, and need no quorum. They include every change that this host's watches have
	// delivered, as long as the peer that sent those changes is reachable.
	Local
)

// ListOptions selects keys: those with the prefix, at or above Start, below End.
type ListOptions struct {
	Prefix string
	// Start is inclusive, "" is the beginning; End is exclusive, "" is none.
	Start, End string
	// Limit bounds the number of KVs; 0 is no limit.
	Limit int
	// At is the exact revision to read; 0 is the newest. Revisions of other shards
	// are allowed: what is read is the state after every change ≤ At.
	At store.Revision
	// CountOnly leaves KVs empty.
	CountOnly bool
	// Reverse lists from the highest key down.
	Reverse bool
	// Filter applies only to KVs: Limit, More and Count refer to the unfiltered keys.
	Filter Filter `cbor:"Sieve,omitempty"`
}

// ListResult is the result of a List.
type ListResult struct {
	KVs []store.KV
	// More says that Limit cut the list.
	More bool
	// Count is the number of keys in the range, those beyond Limit included.
	Count int64
	// Revision is the shard's revision that the list shows: At if that was given.
	Revision store.Revision
	// Whole equals Revision, unless At falls between the changes of one transaction, so that the list shows only part of that transaction.
	// Whole is then the revision of the transaction's last change.
	Whole store.Revision
}

// WatchOptions selects the events of a watch.
type WatchOptions struct {
	Prefix string
	// After is the revision after which events are delivered; 0 means from now on. It may be ahead of the shard: events up to it are skipped.
	After store.Revision
	// Progress requests a progress mark at the end of every batch, and whenever the shard's revision advances without an event for this
	// watch. For an occasional mark, use Watch.Mark instead.
	Progress bool
	// Stay keeps the watch open indefinitely while no replica with a leader is reachable. The watch then reads from the local replica,
	// which may be cut off. Without Stay the watch ends with ErrNoQuorum, so that its reader learns that it is missing changes.
	Stay bool
	// Filter never drops progress marks.
	Filter Filter `cbor:"Sieve,omitempty"`
}

// View is an immutable snapshot of a local replica.
type View = store.View

// Leadership reports that a local replica gained or lost its shard's leadership.
type Leadership struct {
	Shard  uint64
	Leader bool
	Term   uint64
}

// ShardStatus is what a host knows about a shard.
type ShardStatus struct {
	Shard uint64
	// Local says that this host runs a replica; ReplicaID, Voter and Revision are
	// that replica's and are zero without one.
	Local     bool
	ReplicaID uint64
	Voter     bool
	Revision  store.Revision
	Leading   bool
	// Leader is the peer believed to lead the shard, "" if none is known.
	Leader string
	Term   uint64
	// Members is the raft group's membership as a replica last read it, or nil if it is not known yet. See Replicas.
	Members []Member
	// Quarantine is why the local replica is quarantined, or "". Such a replica is replaced automatically once the shard has a quorum without it.
	Quarantine string
	// Assigned are the replicas that the shard is to have; nil if that is not known here.
	Assigned []Member
	// Trouble is one sentence on why the local replica does not work, "" if it does.
	Trouble string
	// Declines says that the host is about to stop, and takes over no leadership.
	Declines bool `cbor:",omitempty"`
}

// Replicas returns the raft group's membership if it is known, and otherwise the assigned replicas, which may differ from the membership.
func (s ShardStatus) Replicas() []Member {
	if s.Members != nil {
		return s.Members
	}
	return s.Assigned
}

// Member is one replica of a shard.
type Member struct {
	Peer      string
	ReplicaID uint64
	Voter     bool
}
