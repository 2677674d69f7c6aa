// Package adminserver serves the local admin API (peer/ops/adminapi). Each of its own subjects is a separate type over the same Peer:
//
//	State        cluster status, also without quorum; recovery; problems and notifications
//	Programs     the peer's binary and its replacement
//	Placements   explanations of scheduling decisions
//	Images       this host's images
//	Network      the pod network check
//	Audits       the CIS Kubernetes Benchmark
//	Guest        status of a guest, which has no store
//
// Settings, backups, volumes, departures and keys have packages of their own, which services.go connects to the Peer.
package adminserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/mesh/drift"
	"shoal/mesh/membership"
	"shoal/peer/api/storage"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/scheduler"
	"shoal/peer/diagnose"
	"shoal/peer/health/alerts"
	"shoal/peer/health/problems"
	"shoal/peer/liveness/clock"
	"shoal/peer/network/dialback"
	"shoal/peer/node"
	"shoal/peer/ops/autodeploy"
	"shoal/peer/ops/maintenance"
	"shoal/peer/pki"
	"shoal/peer/registry"
	"shoal/peer/state/records"
	"shoal/peer/state/roster"
	"shoal/peer/transport/noderpc"
	"shoal/peer/volume/agent"
	"shoal/peer/volume/migrate"
	"shoal/runtime/pods"
)

// Peer has the parts of a peer that exist as soon as its admin socket opens.
type Peer struct {
	Self     *pki.Peer
	Version  string
	DataDir  string
	Witness  bool
	Started  time.Time
	Endpoint netip.AddrPort

	Host    *consensus.Host
	Members *membership.Membership
	Records *records.Records
	Guests  *records.Guests // nil on a guest
	Clock   *clock.Clock
	Calls   *noderpc.Client
	Log     *slog.Logger
	// AddressCheck is nil if this peer's address is not verified.
	AddressCheck *dialback.Checker
	// NameOf is a peer's name, or its ID where the name is not known.
	NameOf func(peerID string) string
	// Directory finds the shard of a namespace.
	Directory *storage.Directory
	Process   maintenance.Process
	// Roster lists the guests beside the members of gossip.
	Roster interface{ Members() []membership.Member }
	// Outages are those of the nodes. It is nil on a guest.
	Outages func() map[string]roster.Outages
	// Feeder is nil unless the peer is a guest. A guest has no Host, Members, Records, Calls or Directory.
	Feeder node.Feeder

	serves      atomic.Pointer[Serving] // nil before it does
	disk        alerts.Trend
	silences    atomic.Pointer[map[string]string] // as last read
	undelivered atomic.Pointer[string]            // why alerts are not, by this peer
}

// Serve adds the node and the API server, once they exist.
func (p *Peer) Serve(with *Serving) { p.serves.Store(with) }

// Serving is what only a peer with a node and an API has.
type Serving struct {
	API interface {
		Ready(ctx context.Context) error
		AccessProblems() []string
		Flags() map[string]string
		Plugins() []string
	}
	Client kubernetes.Interface
	Node   *node.Node
	Edge   interface {
		Sites() []alerts.Site
		Served() *diagnose.Served
		CheckAPIAddress(ctx context.Context, address netip.Addr, probe bool) error
	}
	// Objects are those of the whole cluster.
	Objects interface {
		Snapshot(ctx context.Context) (*diagnose.Snapshot, error)
	}
	History interface{ Problems() []string }
	// Backups makes the cluster's own.
	Backups *scheduler.Scheduler
	// Kernel knows what others had taken away of what the peer has there, and Directories what is wrong with those of this host; both are nil on a
	// simulated machine.
	Kernel  *drift.Reconciler
	Folders *autodeploy.Folders
	// Copies are this host's of replicated volumes; nil on a simulated machine.
	Copies *agent.Host
	// VolumeFiles reads and writes the files of claims for migrations; nil on a simulated machine.
	VolumeFiles *migrate.Files
	// Nodes reach the local volumes of every node; nil on a simulated machine.
	Nodes *localvol.Nodes
	// Registry is this peer's part of the cluster's registry; nil on a simulated machine.
	Registry *registry.Registry
}

// restored are the lines about what others had taken away and was put back.
func (s *Serving) restored() (lines []string) {
	if s.Kernel != nil {
		for _, loss := range s.Kernel.Losses() {
			lines = append(lines, loss.Line())
		}
	}
	return lines
}

// registryProblems are those that this peer's last maintenance of the registry found.
func (s *Serving) registryProblems() []string {
	if s.Registry == nil {
		return nil
	}
	return s.Registry.Problems()
}

// stuckStarts is the problem of pods whose start does not end on this node, if there are any.
func (p *Peer) stuckStarts() []string {
	const named = 5
	serving := p.serves.Load()
	if serving == nil || serving.Node == nil {
		return nil
	}
	names := serving.Node.StuckStarts()
	if more := len(names) - named; more > 0 {
		names = append(names[:named], fmt.Sprintf("%d more", more))
	}
	if len(names) == 0 {
		return nil
	}
	return []string{problems.Stuck.Say(pods.StuckAfter, strings.Join(names, ", "))}
}

// dirProblems is what is wrong with the directories of this host, as far as that is known.
func (p *Peer) dirProblems() []string {
	if serving := p.serves.Load(); serving != nil && serving.Folders != nil {
		return serving.Folders.Problems()
	}
	return nil
}

// errStarting is the answer of a peer that does not serve yet.
var errStarting = errors.New("the peer is starting: try again in a moment")

var errWitness = errors.New("this peer is a witness, which has no node and serves no API: use another peer")

func (p *Peer) serving() (*Serving, error) {
	if serving := p.serves.Load(); serving != nil {
		return serving, nil
	}
	if p.Witness {
		return nil, errWitness
	}
	return nil, errStarting
}
