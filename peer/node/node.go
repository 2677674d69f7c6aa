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
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/internal/mounts"
	"shoal/mesh/netcheck"
	"shoal/peer/api/storage"
	"shoal/peer/host/datadir"
	"shoal/peer/host/sockholder"
	"shoal/peer/liveness/clock"
	"shoal/peer/node/events"
	"shoal/peer/pki"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/cri"
	"shoal/runtime/kubelet"
	"shoal/runtime/plan"
	"shoal/runtime/pods"
	"shoal/runtime/stats"
)

// Config is what a node is, and what it needs of its peer.
type Config struct {
	Self *pki.Peer
	// Address and Port are where the other peers reach the API and the kubelet of this node, WireGuardPort its tunnel.
	Address netip.Addr
	Port    int
	// PodRange asks for the range of this node's pods.
	PodRange func(context.Context) (netip.Prefix, error)
	// Second are the cluster's IPv6 ranges, and SecondAddress is the host's own, if there are any.
	Second        records.Second
	SecondAddress netip.Addr
	// Behind is the host's own address if Address is that of its router, which leads everything to it.
	Behind netip.Addr
	// Public is the address of a 1:1 NAT in front of Address, for clients. It may be invalid.
	Public        netip.Addr
	WireGuardPort int
	// Newcomer says that this peer has joined just now.
	Newcomer bool
	// MTU is that of the tunnel and the pods, in the beginning.
	MTU    int
	Zone   string
	Labels map[string]string
	// Spec has the taints that the Node is made with, and its provider's ID.
	Spec corev1.NodeSpec
	// KubernetesVersion is that of the peer's API.
	KubernetesVersion string

	// DataDir is the peer's data directory. Containerd, CgroupParent, Images and Registries are those of config.Config.
	DataDir      string
	Containerd   string
	CgroupParent string
	Images       plan.ImageThresholds
	Registries   []string
	// ProviderConfig names the configuration of the kubelet's credential providers, if there are any, and ProviderDir their programs.
	ProviderConfig string
	ProviderDir    string
	Platform       Platform

	// CRISocket is where crictl and node agents find what runs here; "" for nowhere.
	CRISocket string
	// These are as in config.Config.
	KubeletDir, CNIConfDir, CNIBinDir string
	MaxPods, PodMaxPids               int64
	Reserved                          corev1.ResourceList
	Thresholds                        stats.Thresholds
	// Members are the cluster's peers. Calls asks their nodes, and Link leads to their APIs.
	Members Members
	Calls   *noderpc.Client
	Link    *transport.Link
	// Neighbors are the nodes to which the pod network check of the node with this pod CIDR sends packets.
	Neighbors func(own netip.Prefix) []netcheck.Node
	// StandIn answers for names while the peer is away; nil on a simulated machine.
	StandIn *sockholder.Client
	// Mounts keeps those of pods where they are; nil on a simulated machine.
	Mounts *mounts.Holder
	// Copies are those of replicated volumes; nil on a simulated machine.
	Copies Copies
	// Registry is the cluster's own; nil on a simulated machine.
	Registry pods.Registry

	Host    feed.Source
	Records *records.Records
	Clock   *clock.Clock
	// Directory finds the shard of a namespace; nil on a guest.
	Directory *storage.Directory
	// Feeder is nil unless the peer is a guest. A guest needs no Members, Calls or Link.
	Feeder Feeder
	Log    *slog.Logger
}

// reference is the Node, as events name it.
func (c Config) reference() *corev1.ObjectReference {
	return events.Source{Node: c.Self.Name}.Reference()
}

// Members knows the other peers.
type Members interface {
	// Alive are the IDs of those that live, this one's among them.
	Alive() []string
}

// Copies has this host's copies of replicated volumes.
type Copies interface {
	// Driver is the CSI driver that mounts them.
	Driver() rpc.NodeServer
	// Describe writes its labels and annotations into the Node.
	Describe(node *corev1.Node)
	// Freezes reports whether a pod stands still for one of its volumes.
	Freezes(types.UID) bool
}

// Node is this host's. It is whole when Open returns it: what stands on the ground and the supplies was made after them.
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
}

// Connect gives the node the API of its own peer, and who records its events, once that API serves. sign makes pods' tokens where the API cannot,
// without a majority. A guest has its feeder's API, and no signer.
func (n *Node) Connect(api *kubernetes.Clientset, events record.EventRecorder, sign TokenSigner) {
	n.client.events.Store(&events)
	if sign != nil {
		n.client.sign.Store(&sign)
	}
	n.client.own.Store(api)
}

// Run follows the pods bound to this node until ctx ends. It is called after Connect. Pods go on running afterwards. changed is told which ConfigMaps
// and Secrets change.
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
		group.Go(func() error { return n.status.monitor.Run(ctx) })
	}
	if n.cfg.Feeder != nil {
		group.Go(func() error { return n.keepLastRead(ctx) })
	}
	group.Go(func() error { return n.status.Run(ctx) })
	group.Go(func() error { return n.provisioner.Run(ctx) })
	group.Go(func() error { return n.measure(ctx) })
	err := group.Wait()
	return errors.Join(err, n.close())
}

// followHealth has the agent look at its pods again when their devices are in another state: their status says so.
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

// saveDayEvery is after how many samples the curves of pods are written down: what a crash can cost of them.
const saveDayEvery = int(10 * time.Minute / stats.UseInterval)

// measure keeps this node's figures until ctx ends, and makes room where they call for it.
func (n *Node) measure(ctx context.Context) error {
	ticker := time.NewTicker(stats.UseInterval)
	defer ticker.Stop()
	day := datadir.Dir(n.cfg.DataDir).Usage()
	n.stats.LoadDay(day)
	defer func() { _ = n.stats.SaveDay(day) }() // curves are not worth an error
	for round := 1; ; round++ {
		if round%saveDayEvery == 0 {
			_ = n.stats.SaveDay(day)
		}
		if err := n.stats.SampleUse(ctx); err != nil && ctx.Err() == nil {
			n.cfg.Log.Debug("could not measure resource usage", "error", err)
		}
		n.limit.apply()
		n.plugged.tellForeign()
		n.images.collect(ctx, time.Now())
		n.evictor.relieve(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}
