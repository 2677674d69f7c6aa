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

	"shoal/peer/backup/backupplan"
	"shoal/peer/health/alerts"
	"shoal/peer/health/crashlog"
	"shoal/peer/ops/cis/finding"
	"shoal/peer/ops/upgrade"
)

// Status is what one peer knows about itself and its cluster.
type Status struct {
	ClusterID string    `json:"clusterID"`
	PeerID    string    `json:"peerID"`
	Name      string    `json:"name"`
	Version   string    `json:"version"`
	Address   string    `json:"address"` // host:port of the one port
	Started   time.Time `json:"started"`
	Ready     bool      `json:"ready"`
	Problems  []string  `json:"problems,omitempty"` // one sentence each, of package trouble; empty when all is well
	Restored  []string  `json:"restored,omitempty"` // what others took away of what the peer needs in the kernel, and since when it is back
	Notes     []string  `json:"notes,omitempty"`    // what is worth knowing while all is well
	// Conditions is the cluster's list of problems. Status has those that the peers report; Diagnose adds those of API objects.
	Conditions []alerts.Condition `json:"conditions,omitempty"`
	// Unheard are the peers that live, but have not told their conditions.
	Unheard []string `json:"unheard,omitempty"`
	// Stale says that quorum is lost, and Partial that not all objects could be read. Only Diagnose sets them.
	Stale   string `json:"stale,omitempty"`
	Partial bool   `json:"partial,omitempty"`
	// Tunnel is who carries the packets between pods of this host and others: "kernel", "stand-in" or "peer" (tunnel.Home).
	Tunnel string        `json:"tunnel,omitempty"`
	Peers  []PeerStatus  `json:"peers"`
	Shards []ShardStatus `json:"shards"`
	// Guests are listed apart from Peers, whose readers count on votes and an API. A guest lists only itself.
	Guests []PeerStatus `json:"guests,omitempty"`
	// Guest says that the responding peer is a guest, and Feeder names the full peer that serves it, if any.
	Guest  bool   `json:"guest,omitempty"`
	Feeder string `json:"feeder,omitempty"`
	// Settings are the cluster's, by name; empty while the meta shard cannot be read.
	Settings map[string]string `json:"settings,omitempty"`
	// APIAddress is the floating API address as host:port, and APIHolders are the peers that announce it: one, except during a failover.
	APIAddress string   `json:"apiAddress,omitempty"`
	APIHolders []string `json:"apiHolders,omitempty"`
	// Backups are those that the cluster makes by itself; nil if it makes none.
	Backups *BackupStatus `json:"backups,omitempty"`
	// Volumes are the replicated ones.
	Volumes []Volume `json:"volumes,omitempty"`
}

// BackupStatus says what became of the cluster's own backups.
type BackupStatus struct {
	backupplan.Settings
	State backupplan.State  `json:"state"`
	Next  time.Time         `json:"next"`            // the next attempt
	Files []backupplan.File `json:"files,omitempty"` // those that are kept, the oldest first; only in a listing
	// Runs accounts for the volumes and images. It is nil from a peer of version 0.3.
	Runs *backupplan.Runs `json:"runs,omitempty"`
	// Waiting are the bound claims that Runs does not list yet.
	Waiting []backupplan.Item `json:"waiting,omitempty"`
	// Warning says that the location is on the disk of the data. It is only in a listing.
	Warning string `json:"warning,omitempty"`
}

// SuspendedError says that a restore has turned the backups off, and how to resume them.
type SuspendedError string

// Error implements error.
func (e SuspendedError) Error() string { return string(e) }

// PeerStatus is one peer as this one sees it.
type PeerStatus struct {
	PeerID  string `json:"peerID"`
	Name    string `json:"name"`
	Address string `json:"address"` // host:port
	Zone    string `json:"zone,omitempty"`
	Version string `json:"version"`
	// State is the gossip state, alive, failed or left; "not seen" for a peer on record that gossip does not know, or PeerRemoved.
	State string `json:"state"`
	// Restarting says that its process is away while its host lives, and is waited for.
	Restarting bool `json:"restarting,omitempty"`
	// HostAlive says that its host has just reported that the process is down, also after the grace period.
	HostAlive bool `json:"hostAlive,omitempty"`
	// Crashes says why it does not come up; nil if it does, or if nobody has said so.
	Crashes *crashlog.Report `json:"crashes,omitempty"`
	// Leaving says that it is giving up what it holds.
	Leaving bool `json:"leaving,omitempty"`
	// Maintenance is nil unless the host is rebooting or leaving.
	Maintenance *Maintenance `json:"maintenance,omitempty"`
	// Witness says that it only votes: it has no node and no API.
	Witness bool `json:"witness,omitempty"`
	// Guest says that it holds no cluster key and no replica. Its state is that of its lease.
	Guest bool `json:"guest,omitempty"`
	// BehindNAT says that it accepts no inbound connections. Direct are the IDs of the other such peers that it reaches without a relay.
	BehindNAT bool     `json:"behindNAT,omitempty"`
	Direct    []string `json:"direct,omitempty"`
	// RoundTripSeconds is measured from the responding peer; 0 if it is not known. Far says that it is far from the majority, and leads no shard.
	RoundTripSeconds float64 `json:"roundTripSeconds,omitempty"`
	Far              bool    `json:"far,omitempty"`
	// Undialable is a sentence, if it runs and another peer cannot connect to its address.
	Undialable string `json:"undialable,omitempty"`
}

// Unheard says what Status.Unheard means.
func Unheard(peers []string) string {
	return "No response from " + strings.Join(peers, ", ") + ": problems on these peers are unknown."
}

// PeerRemoved is the state of a peer that was removed from the cluster or revoked, for as long as others remember it.
const PeerRemoved = "removed"

// Gone reports whether it is no member of the cluster any more.
func (p PeerStatus) Gone() bool { return p.State == PeerRemoved || p.State == "left" }

// ShardStatus is one shard as this peer sees it. Peers are named by peer ID.
type ShardStatus struct {
	Shard      uint64   `json:"shard"`
	Leader     string   `json:"leader,omitempty"` // empty: none known
	Voters     []string `json:"voters"`
	NonVoters  []string `json:"nonVoters,omitempty"`
	Local      bool     `json:"local"`             // this peer holds a replica
	Applied    uint64   `json:"applied,omitempty"` // raft index, of the local replica
	Namespaces int      `json:"namespaces,omitempty"`
	// Missing are voters whose peers are not alive.
	Missing []string `json:"missing,omitempty"`
	// Lost says that so many are missing that the shard has no quorum.
	Lost bool `json:"lost,omitempty"`
	// Moves are the changes of membership that are still to be made, one sentence each.
	Moves []string `json:"moves,omitempty"`
	// Quarantine says why the local replica is left stopped. It is replaced by itself once the shard has a majority without it.
	Quarantine string `json:"quarantine,omitempty"`
	// Quarantined says the same of the replicas on other peers, as those that answered in time have it, by peer ID.
	Quarantined map[string]string `json:"quarantined,omitempty"`
	// Trouble says why the local replica does not work.
	Trouble string `json:"trouble,omitempty"`
}

// Setting is one cluster-wide setting.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Help  string `json:"help"` // one sentence
}

// Loss is a shard without quorum and what is left of it. Peers are named by name.
type Loss struct {
	Shard      uint64   `json:"shard"`
	Voters     []string `json:"voters"`
	Missing    []string `json:"missing"`
	Namespaces []string `json:"namespaces,omitempty"`
	// Final says that the voters within reach are no majority: waiting for an election is of no use.
	Final  bool         `json:"final"`
	Copies []CopyStatus `json:"copies"` // within reach, the best first
}

// CopyStatus is one copy of a shard without quorum.
type CopyStatus struct {
	Peer string `json:"peer"`
	Here bool   `json:"here"` // on the answering peer
	// LastChange is the moment of the newest change that it shows, Revision that change's revision.
	LastChange time.Time `json:"lastChange"`
	Revision   uint64    `json:"revision"`
	// Term and Index are the end of its raft log.
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	// LeaderSeen is when it last had a leader; zero: not since its peer started.
	LeaderSeen time.Time `json:"leaderSeen,omitzero"`
}

// Key is one of the keys that all peers share.
type Key struct {
	Name   string    `json:"name"`
	Number int       `json:"number"` // that of the founding is 1
	Made   time.Time `json:"made"`
	// Ends is when it runs out; zero: never.
	Ends time.Time `json:"ends,omitzero"`
	// Phase is how far its replacement is, State the same in words. Awaited are the peers that the next step waits for.
	Phase   string   `json:"phase,omitempty"`
	State   string   `json:"state"`
	Awaited []string `json:"awaited,omitempty"`
	// OldUntil is how long the key before it counts for what it made.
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

// Placement says where a pod would go and why, and why not elsewhere.
type Placement struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	Shard     uint64 `json:"shard"`
	Leader    string `json:"leader"`       // the peer that decides
	On        string `json:"on,omitempty"` // the node that the pod is on
	// Waits says why nobody decides about the pod now; the rest answers all the same.
	Waits    string          `json:"waits,omitempty"`
	Node     string          `json:"node,omitempty"`    // where it would go
	Message  string          `json:"message,omitempty"` // if nowhere: why
	Preempts *Preemption     `json:"preempts,omitempty"`
	Nodes    []NodePlacement `json:"nodes"` // best first, those that do not suit last
}

// Preemption names the pods that have to leave a node for another pod.
type Preemption struct {
	Node       string   `json:"node"`
	Victims    []string `json:"victims"`    // namespace/name
	Violations int      `json:"violations"` // victims whose disruption budgets do not allow it
}

// NodePlacement is one node's answer to a pod.
type NodePlacement struct {
	Node    string           `json:"node"`
	Reasons []string         `json:"reasons,omitempty"` // why not; empty if it suits
	Scores  map[string]int64 `json:"scores,omitempty"`  // by the scheduler's plugin
	Total   int64            `json:"total"`
}

// PlacementCalls explain the scheduler's decisions. The Kubernetes API offers them too.
type PlacementCalls interface {
	// Explain asks the leader that schedules a pod.
	Explain(ctx context.Context, namespace, pod string) (*Placement, error)
}

// Calls are what the socket offers, by subject. What belongs to a subject that is nil answers "not available".
type Calls struct {
	// Unavailable, if set, is the response instead.
	Unavailable error

	State interface {
		Status(ctx context.Context) (*Status, error)
	}
	Diagnosis interface {
		// Diagnose is Status with the problems of workloads and other objects.
		Diagnose(ctx context.Context) (*Status, error)
	}
	// ForcedDeparture is Departure for a host whose local volumes are given up.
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
		// Losses finds the shards without quorum. Recover makes shards go on from the copies here, which restarts the peer.
		Losses(ctx context.Context) ([]Loss, error)
		Recover(ctx context.Context, shards []uint64, progress func(string)) error
	}
	Backups interface {
		// Write writes the whole cluster, encrypted if there is a passphrase.
		Write(ctx context.Context, passphrase string, to io.Writer) error
		// List lists the cluster's own backups, and Make makes one now.
		List(ctx context.Context) (*BackupStatus, error)
		Make(ctx context.Context, progress func(string)) error
	}
	BackupJobs BackupJobCalls
	Restores   RestoreCalls
	Gossip     interface {
		// Hint tells of addresses at which peers of the cluster may be, after all have changed theirs.
		Hint(ctx context.Context, addresses []string) error
	}
	Programs interface {
		// Running says what a peer runs, "" for this one, and Send gives it another program. Restart starts this one anew.
		Running(ctx context.Context, peerID string) (*upgrade.Running, error)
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
		// States lists the keys that all peers share. Rotate replaces one; with finish, the previous key is no longer accepted. RevokePeer refuses a
		// peer, and replaces all keys that it knows. CheckRevoke returns why RevokePeer would fail.
		States(ctx context.Context) ([]Key, error)
		Rotate(ctx context.Context, key string, finish bool, progress func(string)) error
		RevokePeer(ctx context.Context, peer string, progress func(string)) error
		CheckRevoke(ctx context.Context, peer string) (Revocation, error)
		// SetTrust makes a peer Trusted or a Guest. Without apply it says what it would do.
		SetTrust(ctx context.Context, peer, trust string, apply bool, progress func(string)) error
	}
	Volumes    VolumeCalls
	VolumeData VolumeDataCalls
	Disks      DiskCalls
	Checks     CheckCalls
	Pulls      PullCalls
	Audits     interface {
		// Audit goes through the CIS Kubernetes Benchmark.
		Audit(ctx context.Context) ([]finding.Result, error)
	}
}

// change is what Set, Recover, Backup, Hint, Rotate, RevokePeer and SetTrust are asked for.
type change struct {
	Name       string   `json:"name,omitempty"`
	Value      string   `json:"value,omitempty"`
	Shards     []uint64 `json:"shards,omitempty"`
	Passphrase string   `json:"passphrase,omitempty"`
	Addresses  []string `json:"addresses,omitempty"`
	Finish     bool     `json:"finish,omitempty"`
	Apply      bool     `json:"apply,omitempty"`
}

// event is one line of a streamed answer: progress lines, then one of the others.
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
	shutOutPath  = "/v1/shutout"
	trustPath    = "/v1/trust"
	auditPath    = "/v1/audit"

	placementPath = "/v1/placement" // ?namespace=…&pod=…
)

// Revocation is what revoking a peer would do.
type Revocation struct {
	// KeepsKeys is set for a guest, which knows no key.
	KeepsKeys bool `json:"keepsKeys,omitempty"`
}

// The values of a peer's trust.
const (
	Trusted = "trusted"
	Guest   = "guest"
)
