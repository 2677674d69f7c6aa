// Package adminapi is the peer's local admin API: HTTP over the root-only Unix socket peer.sock in the data directory. `peer status`, `leave`,
// `image`, `set`, `recover`, `backup` and `upgrade` use it to reach the local process without a kubeconfig and without quorum. The Kubernetes API
// also serves the calls about the whole cluster that issue no keys, below [RemotePath]. The package compiles for every operating system,
// because the client imports it.
package adminapi

import (
	"context"
	"io"
	"strings"
	"time"

	"shoal/internal/rules/protocol"
	"shoal/peer/health/alerts"
	"shoal/peer/health/crashlog"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/finding"
)

// Status is one peer's view of itself and its cluster.
type Status struct {
	ClusterID string    `json:"clusterID"`
	PeerID    string    `json:"peerID"`
	Name      string    `json:"name"`
	Version   string    `json:"version"`
	Address   string    `json:"address"` // host:port of the peer port
	Started   time.Time `json:"started"`
	Ready     bool      `json:"ready"`
	Problems  []string  `json:"problems,omitempty"` // one sentence each, from package problems; empty if healthy
	Restored  []string  `json:"restored,omitempty"` // kernel state that other software removed, and when the peer restored it
	Notes     []string  `json:"notes,omitempty"`    // information that indicates no problem
	// Conditions is the cluster's list of problems. Status has those that the peers report; Diagnose adds those of API objects.
	Conditions []alerts.Condition `json:"conditions,omitempty"`
	// Unheard are the live peers that did not report their conditions.
	Unheard []string `json:"unheard,omitempty"`
	// Stale is a message if quorum is lost. Partial is true if not all objects could be read. Only Diagnose sets them.
	Stale   string `json:"stale,omitempty"`
	Partial bool   `json:"partial,omitempty"`
	// Tunnel is the WireGuard implementation that carries this host's pod traffic: "kernel", "stand-in" or "peer" (tunnel.Home).
	Tunnel string        `json:"tunnel,omitempty"`
	Peers  []PeerStatus  `json:"peers"`
	Shards []ShardStatus `json:"shards"`
	// FailuresTolerated is how many more peers can fail at once, whichever they are, while every shard keeps its quorum. It is nil from a
	// guest.
	FailuresTolerated *int `json:"failuresTolerated,omitempty"`
	// Guests are listed apart from Peers, because clients expect those to have votes and an API. A guest lists only itself.
	Guests []PeerStatus `json:"guests,omitempty"`
	// Guest is true if the responding peer is a guest. Feeder names the full peer that serves it, if any.
	Guest  bool   `json:"guest,omitempty"`
	Feeder string `json:"feeder,omitempty"`
	// Settings are the cluster's settings by name. They are empty while the meta shard cannot be read.
	Settings map[string]string `json:"settings,omitempty"`
	// APIAddress is the floating API address as host:port, and APIHolders are the peers that announce it: one, except during a failover.
	APIAddress string   `json:"apiAddress,omitempty"`
	APIHolders []string `json:"apiHolders,omitempty"`
	// Backups describes the scheduled backups. It is nil if there are none.
	Backups *BackupStatus `json:"backups,omitempty"`
	// Volumes are the replicated volumes.
	Volumes []Volume `json:"volumes,omitempty"`
	// Store is nil while the meta shard cannot be read.
	Store *StoreStatus `json:"store,omitempty"`
}

// StoreStatus is the size of the datastore's objects.
type StoreStatus struct {
	// ShardBytes lacks the shards that no replica has reported. FullestPeerBytes is the sum of the shards on the peer that holds most.
	ShardBytes       map[uint64]int64 `json:"shardBytes"`
	FullestPeerBytes int64            `json:"fullestPeerBytes"`
	// LimitBytes is the setting store-limit. EnforcedBytes differs while an automatic limit only causes the alert. 0 is no limit.
	LimitBytes    int64 `json:"limitBytes,omitempty"`
	EnforcedBytes int64 `json:"enforcedBytes,omitempty"`
}

// BackupStatus describes the cluster's scheduled backups.
type BackupStatus struct {
	backupplan.Settings
	State backupplan.State  `json:"state"`
	Next  time.Time         `json:"next"`            // the next attempt
	Files []backupplan.File `json:"files,omitempty"` // the retained backups, the oldest first; only in a listing
	// Displaced are those of Files that the retention may remove if a backup is taken now.
	Displaced []backupplan.File `json:"displaced,omitempty"`
	// Runs accounts for the volumes and images.
	Runs *backupplan.Runs `json:"runs,omitempty"`
	// Waiting are the bound claims that Runs does not list yet.
	Waiting []backupplan.Item `json:"waiting,omitempty"`
	// Warning is set if the backups are on the same disk as the data. It is only in a listing.
	Warning string `json:"warning,omitempty"`
}

// SuspendedError says that a restore has turned the backups off, and how to resume them.
type SuspendedError string

// Error implements error.
func (e SuspendedError) Error() string { return string(e) }

// PeerStatus is the responding peer's view of one peer.
type PeerStatus struct {
	PeerID  string `json:"peerID"`
	Name    string `json:"name"`
	Address string `json:"address"` // host:port
	Zone    string `json:"zone,omitempty"`
	Version string `json:"version"`
	// Level is read with [protocol.Of].
	Level protocol.Level `json:"level,omitempty"`
	// State is the gossip state: alive, failed or left. It is "not seen" for a recorded peer that gossip does not know, or
	// PeerRemoved.
	State string `json:"state"`
	// Restarting is true while the peer's process is down, its host is up, and the cluster waits for the restart.
	Restarting bool `json:"restarting,omitempty"`
	// HostAlive is true if the host has recently reported that the process is down, even after the grace period.
	HostAlive bool `json:"hostAlive,omitempty"`
	// Crashes explains why the peer fails to start. It is nil unless its host has reported that.
	Crashes *crashlog.Report `json:"crashes,omitempty"`
	// CannotVote is the symptom of a peer that is alive, but cannot write its raft logs.
	CannotVote string `json:"cannotVote,omitempty"`
	// Leaving is true while the peer hands over its work in order to leave the cluster.
	Leaving bool `json:"leaving,omitempty"`
	// Maintenance is nil unless the host is rebooting or leaving.
	Maintenance *Maintenance `json:"maintenance,omitempty"`
	// Witness is true for a peer that only votes: it has no node and no API.
	Witness bool `json:"witness,omitempty"`
	// Guest is true for a peer without cluster keys and replicas. Its State follows its lease.
	Guest bool `json:"guest,omitempty"`
	// BehindNAT is true if the peer accepts no inbound connections. Direct has the IDs of the other such peers that it reaches
	// without a relay.
	BehindNAT bool     `json:"behindNAT,omitempty"`
	Direct    []string `json:"direct,omitempty"`
	// RoundTripSeconds is measured from the responding peer; 0 if unknown. Far is true if the peer is far from most others, and so
	// leads no shard.
	RoundTripSeconds float64 `json:"roundTripSeconds,omitempty"`
	Far              bool    `json:"far,omitempty"`
	// Undialable is a message if the peer runs, but another peer cannot connect to its address.
	Undialable string `json:"undialable,omitempty"`
}

// Unheard formats Status.Unheard as a message.
func Unheard(peers []string) string {
	return "No response from " + strings.Join(peers, ", ") + ": problems on these peers are unknown."
}

// PeerRemoved is the state of a peer that was removed from the cluster or revoked, while gossip still lists it.
const PeerRemoved = "removed"

// Gone reports whether the peer has left the cluster or was removed.
func (p PeerStatus) Gone() bool { return p.State == PeerRemoved || p.State == "left" }

// ShardStatus is the responding peer's view of one shard. Peers are named by peer ID.
type ShardStatus struct {
	Shard      uint64   `json:"shard"`
	Leader     string   `json:"leader,omitempty"` // empty: none known
	Voters     []string `json:"voters"`
	NonVoters  []string `json:"nonVoters,omitempty"`
	Local      bool     `json:"local"`             // this peer holds a replica
	Applied    uint64   `json:"applied,omitempty"` // the revision of the local replica
	Namespaces int      `json:"namespaces,omitempty"`
	// Missing are voters whose peers are not alive.
	Missing []string `json:"missing,omitempty"`
	// Lost is true if the shard has no quorum because too many voters are missing.
	Lost bool `json:"lost,omitempty"`
	// StoppedNamespaces are the shard's namespaces, if it is Lost.
	StoppedNamespaces []string `json:"stoppedNamespaces,omitempty"`
	// Moves are the pending membership changes, one sentence each.
	Moves []string `json:"moves,omitempty"`
	// Quarantine is the reason why the local replica is kept stopped. The replica is replaced automatically once the shard has a
	// quorum without it.
	Quarantine string `json:"quarantine,omitempty"`
	// Quarantined has the same for the replicas of other peers that responded in time, by peer ID.
	Quarantined map[string]string `json:"quarantined,omitempty"`
	// Trouble is the reason why the local replica has failed.
	Trouble string `json:"trouble,omitempty"`
}

// Setting is one cluster-wide setting.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Help  string `json:"help"` // one sentence
}

// Loss describes a shard without quorum and its surviving replicas. It lists peers by name, not by ID.
type Loss struct {
	Shard      uint64   `json:"shard"`
	Voters     []string `json:"voters"`
	Missing    []string `json:"missing"`
	Namespaces []string `json:"namespaces,omitempty"`
	// Final is true if the reachable voters are no quorum, so that no election can succeed.
	Final  bool         `json:"final"`
	Copies []CopyStatus `json:"copies"` // the reachable replicas, the best first
}

// CopyStatus describes one replica of a shard without quorum.
type CopyStatus struct {
	Peer string `json:"peer"`
	Here bool   `json:"here"` // on the responding peer
	// LastChange and Revision are the time and the revision of the replica's newest change.
	LastChange time.Time `json:"lastChange"`
	Revision   uint64    `json:"revision"`
	// Term and Index are the end of its raft log.
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	// LeaderSeen is when the replica last had a leader. It is zero if it has had none since its peer started.
	LeaderSeen time.Time `json:"leaderSeen,omitzero"`
}

// Key is one of the keys that all peers share.
type Key struct {
	Name   string    `json:"name"`
	Number int       `json:"number"` // 1 for the cluster's initial key
	Made   time.Time `json:"made"`
	// Ends is when the key expires; zero for never.
	Ends time.Time `json:"ends,omitzero"`
	// Phase is the progress of the key's rotation, and State describes it in words. Awaited are the peers that the next step waits
	// for.
	Phase   string   `json:"phase,omitempty"`
	State   string   `json:"state"`
	Awaited []string `json:"awaited,omitempty"`
	// OldUntil is when the previous key stops being accepted.
	OldUntil time.Time `json:"oldUntil,omitzero"`
}

// Certificate is a TLS certificate of an Ingress or a Gateway.
type Certificate struct {
	Namespace string    `json:"namespace"`
	Secret    string    `json:"secret"`
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	// Expiring means that the certificate should have been renewed by now.
	Expiring bool `json:"expiring,omitempty"`
}

// Image is one image in the peer's containerd.
type Image struct {
	Name   string    `json:"name"`
	Digest string    `json:"digest"`
	Size   int64     `json:"size"` // bytes, compressed
	Made   time.Time `json:"made"`
}

// Placement explains where the scheduler would place a pod, and why not on the other nodes.
type Placement struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	Shard     uint64 `json:"shard"`
	Leader    string `json:"leader"`       // the peer that schedules the pod
	On        string `json:"on,omitempty"` // the node that the pod is on
	// Waits is the reason why the pod is not being scheduled now. The other fields are still filled in.
	Waits    string          `json:"waits,omitempty"`
	Node     string          `json:"node,omitempty"`    // the node that it would get
	Message  string          `json:"message,omitempty"` // why it is unschedulable
	Preempts *Preemption     `json:"preempts,omitempty"`
	Nodes    []NodePlacement `json:"nodes"` // the best first, infeasible nodes last
}

// Preemption names the pods that must be evicted from a node for another pod.
type Preemption struct {
	Node       string   `json:"node"`
	Victims    []string `json:"victims"`    // namespace/name
	Violations int      `json:"violations"` // victims whose disruption budgets do not allow it
}

// NodePlacement is the result of filtering and scoring one node for a pod.
type NodePlacement struct {
	Node    string           `json:"node"`
	Reasons []string         `json:"reasons,omitempty"` // why the node is infeasible; empty if the pod fits
	Scores  map[string]int64 `json:"scores,omitempty"`  // by the scheduler's plugin
	Total   int64            `json:"total"`
}

// PlacementCalls explain the scheduler's decisions. The Kubernetes API offers them too.
type PlacementCalls interface {
	// Explain asks the leader that schedules a pod.
	Explain(ctx context.Context, namespace, pod string) (*Placement, error)
}

// Calls has the implementations behind the socket, grouped by subject. The calls of a nil group fail with "not available".
type Calls struct {
	// Unavailable, if set, replaces that error.
	Unavailable error

	State interface {
		Status(ctx context.Context) (*Status, error)
	}
	Diagnosis interface {
		// Diagnose is Status with the problems of workloads and other objects.
		Diagnose(ctx context.Context) (*Status, error)
	}
	// ForcedDeparture is Departure for a host whose local volumes may be lost.
	Departure, ForcedDeparture interface {
		// Leave takes the peer out of the cluster and reports every step.
		Leave(ctx context.Context, progress func(string)) error
	}
	Maintenance MaintenanceCalls
	Settings    interface {
		// List lists the cluster's settings, Set changes one and reports every step.
		List(ctx context.Context) ([]Setting, error)
		Set(ctx context.Context, name, value string, progress func(string)) error
	}
	Recovery interface {
		// Losses finds the shards without quorum. Recover rebuilds shards from this peer's replicas, and restarts the peer.
		Losses(ctx context.Context) ([]Loss, error)
		Recover(ctx context.Context, shards []uint64, progress func(string)) error
	}
	EmptyRecovery EmptyRecoveryCalls
	Backups       interface {
		// Write writes a backup of the whole cluster, encrypted if there is a passphrase.
		Write(ctx context.Context, passphrase string, to io.Writer) error
		// List lists the scheduled backups, and Make runs one now.
		List(ctx context.Context) (*BackupStatus, error)
		Make(ctx context.Context, progress func(string)) error
	}
	BackupJobs BackupJobCalls
	Restores   RestoreCalls
	Gossip     interface {
		// Hint passes addresses at which other peers may be found, for use after all peers have changed their addresses.
		Hint(ctx context.Context, addresses []string) error
	}
	Programs interface {
		// Running describes the binary that a peer runs, and Send uploads another to it. An empty peerID means this peer. Restart
		// restarts this peer.
		Running(ctx context.Context, peerID string) (*Running, error)
		Send(ctx context.Context, peerID string, next Next) error
		Restart(ctx context.Context) error
	}
	Images interface {
		// Import reads a tarball (docker-archive or OCI layout), reports progress, and returns what it imported.
		Import(ctx context.Context, tarball io.Reader, progress func(string)) ([]Image, error)
		List(ctx context.Context) ([]Image, error)
	}
	Placements PlacementCalls
	Keys       interface {
		// States lists the keys that all peers share. Rotate replaces one; with finish, the previous key is no longer accepted.
		// RevokePeer bans a peer, and replaces all keys that it knows. CheckRevoke returns why RevokePeer would fail.
		States(ctx context.Context) ([]Key, error)
		Rotate(ctx context.Context, key string, finish bool, progress func(string)) error
		RevokePeer(ctx context.Context, peer string, progress func(string)) error
		CheckRevoke(ctx context.Context, peer string) (Revocation, error)
		// SetTrust makes a peer Trusted or a Guest. Without apply it is a dry run.
		SetTrust(ctx context.Context, peer, trust string, apply bool, progress func(string)) error
	}
	Volumes    VolumeCalls
	VolumeData VolumeDataCalls
	Disks      DiskCalls
	Checks     CheckCalls
	Pulls      PullCalls
	Audits     interface {
		// Audit runs the checks of the CIS Kubernetes Benchmark.
		Audit(ctx context.Context) ([]finding.Result, error)
	}
}

// change is the request body of Set, Recover, Backup, Hint, Rotate, RevokePeer, SetTrust and other simple calls.
type change struct {
	Name       string   `json:"name,omitempty"`
	Value      string   `json:"value,omitempty"`
	Shards     []uint64 `json:"shards,omitempty"`
	Passphrase string   `json:"passphrase,omitempty"`
	Addresses  []string `json:"addresses,omitempty"`
	Finish     bool     `json:"finish,omitempty"`
	Apply      bool     `json:"apply,omitempty"`
}

// event is one line of a streamed response. Lines with Progress come first; the last line has Done or Error.
type event struct {
	Progress string  `json:"progress,omitempty"`
	Images   []Image `json:"images,omitempty"`
	Error    string  `json:"error,omitempty"`
	Done     bool    `json:"done,omitempty"`
}

const (
	statusPath    = "/v1/status"
	diagnosisPath = "/v1/diagnosis"
	leavePath     = "/v1/leave"
	imagesPath    = "/v1/images"

	settingsPath = "/v1/settings"
	lossesPath   = "/v1/losses"
	recoverPath  = "/v1/recover"
	backupPath   = "/v1/backup"
	backupsPath  = "/v1/backups"
	hintPath     = "/v1/hint"
	keysPath     = "/v1/keys"
	revokePath   = "/v1/shutout"
	trustPath    = "/v1/trust"
	auditPath    = "/v1/audit"

	placementPath = "/v1/placement" // ?namespace=…&pod=…
)

// Revocation describes the effect of revoking a peer.
type Revocation struct {
	// KeepsKeys is set for a guest, which knows no key.
	KeepsKeys bool `json:"keepsKeys,omitempty"`
}

// The values of a peer's trust.
const (
	Trusted = "trusted"
	Guest   = "guest"
)
