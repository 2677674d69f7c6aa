package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/internal/diskspace"
	"shoal/internal/mounts"
	"shoal/internal/rules/nodehealth"
	"shoal/mesh/netcheck"
	"shoal/peer/api/storage"
	"shoal/peer/health/probes"
	"shoal/peer/host/datadir"
	"shoal/peer/host/sockholder"
	"shoal/peer/liveness/clock"
	"shoal/peer/node/ephemeral"
	"shoal/peer/node/events"
	"shoal/peer/node/growth"
	"shoal/peer/node/space"
	"shoal/peer/pki"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/cri"
	"shoal/runtime/kubelet"
	"shoal/runtime/pods"
	"shoal/runtime/stats"
)

// Config holds a node's settings and its dependencies on the peer.
type Config struct {
	Self *pki.Peer
	// Address and Port are where the other peers reach the API and the kubelet of this node, WireGuardPort its tunnel.
	Address netip.Addr
	Port    int
	// PodRange returns this node's pod CIDR.
	PodRange func(context.Context) (netip.Prefix, error)
	// Second holds the cluster's IPv6 CIDRs, and SecondAddress is the host's IPv6 address. Either may be unset.
	Second        records.Second
	SecondAddress netip.Addr
	// Behind is the host's local address if Address belongs to a router that forwards all traffic to the host (1:1 NAT).
	Behind netip.Addr
	// Public is the address of a 1:1 NAT in front of Address, for clients. It may be invalid.
	Public        netip.Addr
	WireGuardPort int
	// Newcomer is set if this peer has joined during this start.
	Newcomer bool
	// MTU is the initial MTU of the tunnel and the pods.
	MTU    int
	Zone   string
	Labels map[string]string
	// Spec holds the Node's initial taints and its provider ID.
	Spec corev1.NodeSpec
	// KubernetesVersion is the version of the peer's API server.
	KubernetesVersion string

	// DataDir is the peer's data directory. Containerd, CgroupParent, Images and Registries are those of config.Config.
	DataDir      string
	Containerd   string
	CgroupParent string
	Images       diskspace.ImageThresholds
	Registries   []string
	// ProviderConfig is the configuration file of the kubelet credential providers, if any, and ProviderDir is the directory of their binaries.
	ProviderConfig string
	ProviderDir    string
	Platform       Platform

	// CRISocket is where the CRI is served to crictl and node agents; "" disables it.
	CRISocket string
	// These are as in config.Config.
	KubeletDir, CNIConfDir, CNIBinDir string
	MaxPods, PodMaxPids               int64
	Reserved                          corev1.ResourceList
	Thresholds                        stats.Thresholds
	// Members lists the cluster's peers. Calls sends RPCs to their nodes, and Link connects to their APIs.
	Members Members
	Calls   *noderpc.Client
	Link    *transport.Link
	// ServiceListens calls the method of that name on another node; nil on a guest.
	ServiceListens func(ctx context.Context, node string, service types.NamespacedName) (bool, error)
	// Neighbors are the nodes to which the pod network check of the node with this pod CIDR sends packets.
	Neighbors func(own netip.Prefix) []netcheck.Node
	// EchoTargets and LinkTargets are the same for the health probes of the tunnel and of its links.
	EchoTargets, LinkTargets func(own netip.Prefix) []probes.Neighbor
	// Helpers are the supervisors of the peer's other helper processes, for the health record.
	Helpers map[nodehealth.Cause]probes.Helper
	// SocketHolder serves DNS while the peer is down; nil on a simulated machine.
	SocketHolder *sockholder.Client
	// Mounts keeps the pods' mounts in place. A simulated machine does not use it.
	Mounts *mounts.Holder
	// VolumeAgent is nil on a simulated machine.
	VolumeAgent VolumeAgent
	// Registry is the cluster's image registry; nil on a simulated machine.
	Registry pods.Registry
	// Space is what the peer's writers ask for disk space. Open connects it to the node.
	Space *diskspace.Guard

	Host    feed.Source
	Records *records.Records
	Clock   *clock.Clock
	// Directory finds the shard of a namespace; nil on a guest.
	Directory *storage.Directory
	// Feeder is nil unless the peer is a guest. A guest needs no Members, Calls or Link.
	Feeder Feeder
	Log    *slog.Logger
}

// reference returns the Node's reference for events.
func (c Config) reference() *corev1.ObjectReference {
	return events.Source{Node: c.Self.Name}.Reference()
}

// Members is the gossip membership.
type Members interface {
	// Alive returns the IDs of the live peers, including this one.
	Alive() []string
}

// VolumeAgent manages this host's replicas of replicated volumes.
type VolumeAgent interface {
	// Driver returns the CSI driver that mounts replicated volumes.
	Driver() rpc.NodeServer
	// NoteShutdown has Describe say that the host shuts down.
	NoteShutdown()
	// Describe adds the volume agent's labels and annotations to the Node.
	Describe(node *corev1.Node)
	// Freezes reports whether a pod is frozen because of one of its volumes.
	Freezes(types.UID) bool
}

// Node runs this host as a Kubernetes Node. Open builds base, then podResources, then the other fields, and returns a complete Node.
type Node struct {
	*base
	*podResources
	watchdog *watchdog
	agent    *pods.Agent
	stats    *stats.Node
	kubelet  *kubelet.Server

	static   *staticPods
	bound    *dispatcher
	follower *follower
	status   *status
	images   *images
	evictor  *evictor
	limit    *podsLimit

	owner     *space.Owner
	ephemeral *ephemeral.Evictor
	growth    *growth.Guard
	keptSizes map[string]space.KeptVolume // only the owner's rounds use it
	reporting singleflight.Group          // of DiskReport
	meter     volumeMeter
}

// Connect gives the node its peer's API client and event recorder, once that API is serving. sign issues pods' tokens when the API cannot,
// for lack of a quorum, and write updates their statuses. A guest passes its feeder's API, and neither function.
func (n *Node) Connect(api *kubernetes.Clientset, recorder record.EventRecorder, sign TokenSigner, write events.Writer) {
	n.client.events.Store(&recorder)
	if write != nil {
		n.client.write.Store(&write)
	}
	if sign != nil {
		n.client.sign.Store(&sign)
	}
	n.client.own.Store(api)
}

// Run runs the pods bound to this node until ctx is done, and leaves them running afterwards. Call it after Connect. It calls changed for
// each ConfigMap or Secret that changes.
func (n *Node) Run(ctx context.Context, changed func(kind, namespace, name string)) error {
	group, ctx := errgroup.WithContext(ctx)
	if n.cfg.CRISocket != "" {
		listener, err := cri.Listen(n.cfg.CRISocket)
		if err != nil {
			return errors.Join(fmt.Errorf("--cri-socket: %w", err), n.close())
		}
		group.Go(func() error { return (&cri.Server{Agent: n.agent, Engine: n.engine}).Run(ctx, listener) })
	}
	group.Go(func() error { return n.agent.Run(ctx) })
	group.Go(func() error { return n.network.Names.Run(ctx) })
	group.Go(func() error { return n.network.LastKnown.Run(ctx) })
	group.Go(func() error { return n.follower.Run(ctx, changed) })
	group.Go(func() error { return n.static.Run(ctx) })
	if !n.cfg.Platform.Simulated() {
		group.Go(func() error { return n.network.Tunnel.Run(ctx) })
		group.Go(func() error { return n.devices.Run(ctx, n.agent.Pods) })
		group.Go(func() error { return n.claims.Run(ctx) })
		group.Go(func() error { return n.followHealth(ctx) })
		group.Go(func() error { return n.plugins.Run(ctx) })
		group.Go(func() error { return n.csi.Run(ctx) })
		group.Go(func() error { return n.maintainLogs(ctx) })
		group.Go(func() error { return n.growth.Run(ctx) })
		group.Go(func() error { return n.status.monitor.Run(ctx) })
	}
	if n.cfg.Feeder != nil {
		group.Go(func() error { return n.keepLastRead(ctx) })
	}
	group.Go(func() error { return n.monitorHealth(ctx) })
	group.Go(func() error { return n.status.Run(ctx) })
	group.Go(func() error { return n.provisioner.Run(ctx) })
	group.Go(func() error { return n.measure(ctx) })
	group.Go(func() error { return n.tendDisks(ctx) })
	err := group.Wait()
	return errors.Join(err, n.close())
}

// followHealth triggers a resync of the agent's pods when the health of a device changes, because a pod's status reports that health.
func (n *Node) followHealth(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.health:
			n.agent.Look()
		}
	}
}

// saveDayEvery is the number of samples between two saves of the usage history. It bounds how much a crash can lose.
const saveDayEvery = int(10 * time.Minute / stats.UseInterval)

// measure samples this node's resource usage until ctx is done. After each sample it evicts a pod if memory is short.
func (n *Node) measure(ctx context.Context) error {
	ticker := time.NewTicker(stats.UseInterval)
	defer ticker.Stop()
	day := datadir.Dir(n.cfg.DataDir).Usage()
	n.stats.LoadDay(day)
	defer func() { _ = n.stats.SaveDay(day) }() // losing the usage history is not worth an error
	for round := 1; ; round++ {
		if round%saveDayEvery == 0 {
			_ = n.stats.SaveDay(day)
		}
		if err := n.stats.SampleUse(ctx); err != nil && ctx.Err() == nil {
			n.cfg.Log.Debug("could not measure resource usage", "error", err)
		}
		n.limit.apply()
		n.plugged.tellForeign()
		n.evictor.relieveMemory(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}
