package consensus

import (
	"time"
	_ "unsafe" // for go:linkname
)

// dragonboat keeps room for thousands of messages, proposals and reads for every replica, and for every connection to a peer: 20 MiB in a
// peer with nine shards. Its settings for that are read from a file beside the process, before anything else runs. What it makes of them is set
// here. The queues are emptied with every step, and proposals that are made together share an entry, so a shard under full load has dozens
// waiting. What does not fit is refused or lost, which is tried again.
//
//go:linkname receiveQueueLen github.com/lni/dragonboat/v4.receiveQueueLen
var receiveQueueLen uint64 // messages for a replica, of 304 bytes, twice

//go:linkname incomingProposalsMaxLen github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var incomingProposalsMaxLen uint64 // of 80 bytes, twice

//go:linkname incomingReadIndexMaxLen github.com/lni/dragonboat/v4.incomingReadIndexMaxLen
var incomingReadIndexMaxLen uint64

//go:linkname sendQueueLen github.com/lni/dragonboat/v4/internal/transport.sendQueueLen
var sendQueueLen uint64 // messages for each connection

// streamConnections is over how many connections dragonboat spreads its shards to each peer. They would share a line all the same, and each has
// a goroutine that wakes for every heartbeat.
//
//go:linkname streamConnections github.com/lni/dragonboat/v4.streamConnections
var streamConnections uint64

// pendingProposalShards is over how many tables each replica spreads the proposals that wait for their outcome, which are looked at in every tick.
// Transactions share entries here, and few of those wait at a time.
//
//go:linkname pendingProposalShards github.com/lni/dragonboat/v4.pendingProposalShards
var pendingProposalShards uint64

// entrySliceSize is for how many entries a replica makes room anew whenever it has applied all that it had, so for nearly every write: 40 KiB
// each time. More entries fit all the same. Room is also made when less than minEntrySliceSize is left, which has to be less.
//
//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

// reloadEvery is how often each of dragonboat's workers looks at all replicas, though it is told of whatever concerns it: five workers woke
// an idle peer 20 times a second.
//
//go:linkname reloadEvery github.com/lni/dragonboat/v4.nodeReloadInterval
var reloadEvery time.Duration

// roomy are dragonboat's own settings: zeros if it has come to call them otherwise.
var (
	roomy []uint64
	eager time.Duration
)

func init() {
	for _, s := range []struct {
		setting *uint64
		ours    uint64
	}{
		{&receiveQueueLen, 256}, {&incomingProposalsMaxLen, 128}, {&incomingReadIndexMaxLen, 512}, {&sendQueueLen, 512}, {&streamConnections, 1},
		{&pendingProposalShards, 2}, {&entrySliceSize, 8}, {&minEntrySliceSize, 2},
	} {
		roomy = append(roomy, *s.setting)
		*s.setting = s.ours
	}
	eager, reloadEvery = reloadEvery, time.Second
}
