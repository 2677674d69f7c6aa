package consensus

import (
	"time"
	_ "unsafe" // for go:linkname
)

// dragonboat preallocates queues for thousands of messages, proposals and reads per replica and per connection: 20 MiB in a peer with nine
// shards. It reads those sizes from a file in the working directory at package initialization, so init overrides the resulting variables
// instead. Small queues suffice: every raft step drains them and concurrent proposals share an entry, so a shard under full load has only
// dozens waiting. What overflows is refused or dropped, and then retried.
//
//go:linkname receiveQueueLen github.com/lni/dragonboat/v4.receiveQueueLen
var receiveQueueLen uint64 // messages per replica; two buffers, 304 bytes per slot

//go:linkname incomingProposalsMaxLen github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var incomingProposalsMaxLen uint64 // two buffers, 80 bytes per slot

//go:linkname incomingReadIndexMaxLen github.com/lni/dragonboat/v4.incomingReadIndexMaxLen
var incomingReadIndexMaxLen uint64

//go:linkname sendQueueLen github.com/lni/dragonboat/v4/internal/transport.sendQueueLen
var sendQueueLen uint64 // messages per connection

// streamConnections is the number of connections per peer over which dragonboat spreads its shards. They would all share one network path,
// and each has a goroutine that wakes for every heartbeat.
//
//go:linkname streamConnections github.com/lni/dragonboat/v4.streamConnections
var streamConnections uint64

// pendingProposalShards is the number of tables that hold a replica's pending proposals. Every tick scans each table. Transactions are
// batched here, so few proposals are pending at a time.
//
//go:linkname pendingProposalShards github.com/lni/dragonboat/v4.pendingProposalShards
var pendingProposalShards uint64

// entrySliceSize is the capacity of the entry slice that a replica allocates whenever it has applied all its entries, which is after nearly
// every write: 40 KiB each time by default. The slice still grows as needed. It is also reallocated when fewer than minEntrySliceSize slots
// are free, so minEntrySliceSize must be the smaller value.
//
//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

// reloadEvery is how often each of dragonboat's workers polls all replicas, although it is notified of all work anyway. By default, five
// workers woke an idle peer 20 times a second.
//
//go:linkname reloadEvery github.com/lni/dragonboat/v4.nodeReloadInterval
var reloadEvery time.Duration

// roomy and eager are dragonboat's default values. A zero means that dragonboat has renamed the variable, so the override has no effect.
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
