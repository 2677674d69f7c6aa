// Package protocol is the replication protocol of a volume, as a pure state machine: primary election, when a flush is acknowledged, which
// dirty or outdated extents a resync sends, and when a pod must be frozen. A driver gives a [Volume] messages, raft responses, disk completions
// and the time, and performs the work that [Volume.Ready] returns.
//
// An attachment is the block device of the volume on one node, together with the pods that use it. Each replica has one Volume. The Volume
// always acts as a replica (replica.go), becomes a candidate when its node wants to attach the volume (candidate.go), and becomes the primary
// once the [Record] in raft says so (primary.go). Candidate and primary replicate to the other replicas in sessions (follower.go). Leases stop
// an attachment before the volume can fail over (lease.go). A disk uses [IntentSet] to save the dirty list lazily, and
// [RecentWrite] spares a restarted primary most comparisons.
//
// docs/design/volumes.md lists the rules that comments cite by number, and the obligations of the driver.
package protocol
