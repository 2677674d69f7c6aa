package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/lni/dragonboat/v4/config"

	"shoal/consensus/store"
	"shoal/internal/boottime"
)

// The peer services that a Host listens on and dials.
const (
	// ServiceRaft carries raft messages and snapshots between replicas.
	ServiceRaft = "shoal/raft"
	// ServiceStore carries reads, proposals and watches from peers that hold no
	// replica of a shard.
	ServiceStore = "shoal/store"
)

// MetaShard is the number of the meta shard. Data shards count from 1.
const MetaShard uint64 = 0

// FS is a file system that dragonboat can keep a store on: *vfs.MemFS or
// *vfs.ErrorFS of lni/vfs.
type FS = config.IFS

// Config is what a Host needs from its peer.
type Config struct {
	// PeerID is this peer's identity: the raft address, resolved by Dial.
	PeerID string
	// ClusterID names the cluster. A directory of another cluster is refused.
	ClusterID string
	// Dir is the data directory, created 0700.
	Dir string
	// Listen opens this peer's listener for a service. Accepted connections should have a method PeerID() string that returns the caller's
	// authenticated identity. If they do, raft messages that claim another sender are dropped.
	Listen func(service string) (net.Listener, error)
	// Dial reaches a peer by its ID, wherever its address is now.
	Dial func(ctx context.Context, peerID, service string) (net.Conn, error)
	// Peers lists the peers believed alive, with or without this one. It is used to find a shard whose assignment is not known yet. Nil
	// means no peers.
	Peers func() []string
	// Seeds name the other peers as of the last run, in any form that Dial accepts. Open asks them whether the local replicas are still
	// members, before it starts those.
	Seeds []string
	// Bare reports whether a peer advertises that it holds no replica: see [IsBare] and [Host.Holds]. Nil means that no peer does.
	Bare func(peerID string) bool
	// Overloaded reports whether the peers have been slow to respond for a while, rather than dead. Retries are then slower. Nil means never.
	Overloaded func() bool
	// PeerName returns a peer's name for error messages. If it is nil or returns "", the ID is used.
	PeerName func(peerID string) string
	// Offset returns how far this peer's clock is ahead of the peers' median. While ok is false, the host samples other peers' clocks
	// before it stamps a transaction. If Offset is nil, the offset is never known and no clock is sampled.
	Offset func() (ahead time.Duration, ok bool)
	// Now is the wall clock. Nil is the host's.
	Now func() time.Time
	// DataShards is the number of data shards that Found creates. Default 8.
	DataShards int
	// History bounds each shard's record of past changes. Its Requests must be the
	// same on every peer of a cluster. Zero fields have defaults (32 MiB, 10 minutes).
	History store.Limits
	// MaxTransaction is the largest encoded transaction, in bytes. Default 8 MiB,
	// at most 32 MiB.
	MaxTransaction int
	// SnapshotEntries, if set, is a fixed number of log entries between two snapshots of a shard. By default a replica takes a snapshot
	// when its log since the last one is as large as its state, so that a start reads at most twice the state.
	SnapshotEntries uint64
	// ReadLeases lets a leader that was just confirmed serve linearizable reads without a quorum. Those are stale after a pause that Elapsed misses.
	ReadLeases bool
	// Elapsed is the monotonic clock for read leases, with any origin. Its rate must be within 10 % of the other hosts', and it should keep
	// counting while the machine is suspended. Nil is CLOCK_BOOTTIME.
	Elapsed func() time.Duration
	// RTT is raft's tick. Leaders send a heartbeat every tick, and a follower starts an election after three to five ticks without one.
	// Default 200 ms.
	RTT time.Duration
	// FS replaces the disk in simulations. Nil is the host's disk.
	FS FS
	// Frugal keeps dragonboat to one worker per kind and the smallest buffers, for
	// tests and simulations with many hosts in one process. Like the rest of the
	// engine's layout it is frozen at the directory's first start.
	Frugal bool
	// Recovered is called after a shard was recovered from the local replica, and is retried until it succeeds. The shard may have lost its
	// last changes.
	Recovered func(ctx context.Context, host *Host, shard uint64) error
	// Withheld is a key prefix that only Recovered may write until the recovery is complete: whatever depends on the last changes to those
	// keys must not continue from older values.
	Withheld string
	// Projections are what other peers may ask for in a Filter, by name.
	Projections map[string]Projection
	// Logger is where the host reports. Default slog.Default().
	Logger *slog.Logger

	// asksClocks is set if the caller supplied Offset.
	asksClocks bool
}

func (c Config) withDefaults() (Config, error) {
	if c.PeerID == "" || c.ClusterID == "" || c.Dir == "" {
		return c, errors.New("consensus: PeerID, ClusterID and Dir are mandatory")
	}
	if c.Listen == nil || c.Dial == nil {
		return c, errors.New("consensus: Listen and Dial are mandatory")
	}
	if c.Peers == nil {
		c.Peers = func() []string { return nil }
	}
	if c.Bare == nil {
		c.Bare = func(string) bool { return false }
	}
	name := c.PeerName
	c.PeerName = func(id string) string {
		if name != nil {
			if known := name(id); known != "" {
				return known
			}
		}
		return id
	}
	c.asksClocks = c.Offset != nil
	if c.Offset == nil {
		c.Offset = func() (time.Duration, bool) { return 0, false }
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Elapsed == nil {
		if _, err := boottime.Now(); err != nil {
			return c, fmt.Errorf("consensus: %w", err)
		}
		c.Elapsed = func() time.Duration {
			now, _ := boottime.Now() //nolint:errcheck // it can be read, as was just seen
			return now
		}
	}
	if c.DataShards == 0 {
		c.DataShards = 8
	}
	if c.DataShards < 1 || c.DataShards > store.MaxShard {
		return c, fmt.Errorf("consensus: %d data shards: must be 1 to %d", c.DataShards, store.MaxShard)
	}
	if c.MaxTransaction == 0 {
		c.MaxTransaction = 8 << 20
	}
	if c.MaxTransaction < 0 || c.MaxTransaction > 32<<20 {
		return c, fmt.Errorf("consensus: MaxTransaction %d: must be at most 32 MiB", c.MaxTransaction)
	}
	if c.RTT == 0 {
		c.RTT = 200 * time.Millisecond
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	c.History = c.History.WithDefaults()
	return c, nil
}
