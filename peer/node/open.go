package node

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/bugs"
	"shoal/internal/rules/filleddisk"
	"shoal/peer/host/datadir"
	"shoal/peer/state/feed"
	"shoal/peer/transport"
	"shoal/placement/replvol"
	"shoal/runtime/capacity"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/csi"
	"shoal/runtime/devices"
	"shoal/runtime/engine"
	"shoal/runtime/kubelet"
	"shoal/runtime/logarchive"
	"shoal/runtime/plugins"
	"shoal/runtime/pods"
	"shoal/runtime/stats"
	"shoal/runtime/volumes"
)

// Open builds the node's components. Their loops start with Run.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	g, err := openBase(ctx, cfg)
	if err != nil {
		return nil, err
	}
	s, err := g.openPodResources()
	if err != nil {
		return nil, errors.Join(err, g.close())
	}
	n, err := build(g, s)
	if err != nil {
		return nil, errors.Join(err, g.close())
	}
	n.inheritSymptom(ctx)
	n.inheritLinks(ctx)
	return n, nil
}

// base holds the components that all other parts of a node depend on.
type base struct {
	cfg      Config
	client   *client
	standing *standing
	layers   *layers
	engine   Runtime
	network  Network
	host     *stats.Host
	logs     *logarchive.Archive // nil on a simulated machine
	disks    *disks
}

// openBase opens the container runtime and the network concurrently, because both are slow.
func openBase(ctx context.Context, cfg Config) (*base, error) {
	g := &base{
		cfg: cfg, client: &client{clock: cfg.Clock, link: cfg.Link, self: cfg.Self.ID, members: cfg.Members, log: cfg.Log},
		standing: &standing{changed: newSignal()}, layers: &layers{self: cfg.Self.ID, members: cfg.Members, calls: cfg.Calls},
	}
	g.client.apiService = apiService(cfg.Self.Cluster().ServiceCIDR)
	neighbours := g.layers.open
	if cfg.Feeder != nil {
		g.client.guest = &guestClient{Feeder: cfg.Feeder, stream: cfg.Host, lastRead: openLastRead(filepath.Join(g.dir(), "objects.json"), cfg.Log)}
		neighbours = nil // otherwise a guest could get a private image by knowing only its layers' digests
	}
	smallReserve, err := datadir.Dir(cfg.DataDir).Has(datadir.SmallReserve)
	if err != nil {
		return nil, err
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() (err error) {
		g.engine, err = cfg.openRuntime(groupCtx, neighbours)
		return err
	})
	group.Go(func() (err error) {
		g.network, err = cfg.openNetwork(groupCtx)
		return err
	})
	if err = group.Wait(); err == nil {
		g.host, err = stats.OpenHost(stats.HostConfig{
			Engine: g.engine, NodeName: cfg.Self.Name, DataDir: cfg.DataDir, MaxPods: cfg.MaxPods, Proc: cfg.Platform.Proc, Logger: cfg.Log,
			Reserved: cfg.Reserved, SmallReserve: smallReserve, Thresholds: cfg.Thresholds,
		})
	}
	if err != nil {
		return nil, errors.Join(err, g.close())
	}
	g.logs = g.openLogArchive()
	g.disks = &disks{dataDir: cfg.DataDir, thresholds: g.host.Thresholds()}
	if g.logs != nil {
		g.disks.logDir = g.logs.Dir
	}
	g.disks.findImages(ctx, g.engine)
	return g, nil
}

// close leaves containers, network and rules in place for the next peer process. containerd is stopped only if the peer has left the cluster.
func (g *base) close() error {
	gone := g.standing.retired.Load()
	var err error
	if g.engine != nil {
		err = g.engine.Close(gone)
	}
	return errors.Join(err, g.network.close(gone))
}

// dir is the directory of the node's persistent state.
func (g *base) dir() string { return filepath.Join(g.cfg.DataDir, "node") }

// podResources are the host's resources that pods use, and their allocation.
type podResources struct {
	bindings    *bindings
	only        onlyHost
	reports     reports
	plugged     *plugged
	plugins     *plugins.Registry
	csi         *csi.Manager
	devices     *devices.Manager
	claims      *devices.Claims
	health      signal // the health of a claimed device has changed
	ledger      *capacity.Ledger
	pulls       *pods.Images
	provisioner *provisioner
	volumes     Volumes
	holds       volumes.Holds
}

func (g *base) openPodResources() (*podResources, error) {
	c := g.cfg
	local, err := volumes.NewLocal(filepath.Join(c.DataDir, "volumes"))
	if err != nil {
		return nil, err
	}
	credentials, err := g.credentials()
	if err != nil {
		return nil, err
	}
	s := &podResources{
		bindings: newBindings(c.Self.Name), plugins: plugins.New(c.KubeletDir, c.Log), health: newSignal(), ledger: capacity.NewLedger(),
		provisioner: &provisioner{
			node: c.Self.Name, host: c.Host, client: g.client, local: local, keep: c.Records.KeepDeleted, now: c.Clock.Now, log: c.Log,
		},
	}
	s.reports = reports{client: g.client, bindings: s.bindings, standing: g.standing}
	s.plugged = g.openPlugged(s.bindings)
	s.csi = g.openCSI(s.plugins)
	s.devices = devices.New(devices.Config{
		Dir: c.KubeletDir, File: filepath.Join(g.dir(), "devices.json"), Changed: g.standing.changed.give, Log: c.Log,
	})
	s.claims = devices.NewClaims(devices.ClaimsConfig{
		Plugins: s.plugins, File: filepath.Join(g.dir(), "claims.json"), Claim: g.client.deviceClaim, Changed: s.health.give, Log: c.Log,
		Withdraw: func(ctx context.Context, spared []string) error {
			return g.client.withdrawDevices(ctx, c.Self.Name, spared)
		},
	})
	s.ledger.DevicesOf = s.claims.DevicesOf
	s.pulls = pods.NewImages(pods.ImagesConfig{
		Engine: g.engine, Objects: g.client.objects(), Credentials: credentials.For, Event: s.reports.event, DataDir: g.dir(), Logger: c.Log,
		Registry: c.Registry, MakeSpace: g.makeSpaceForPull,
	})
	s.volumes, err = c.openVolumes(volumes.Config{
		Dir: filepath.Join(g.dir(), "volumes"), Objects: g.client.objects(), Allocatable: g.host.Allocatable, Provision: s.provisioner.provision,
		Image: s.pulls.Volume, TokensSince: func() time.Time { return time.Unix(0, g.standing.tokensSince.Load()) },
		KubeletDir: c.KubeletDir, CSI: s.csi, Resized: g.client.resized, Mounts: c.Mounts, Logger: c.Log, Event: g.client.event,
		Holds: &s.holds, NodeName: c.Self.Name,
	})
	return s, err
}

// podDevices gives containers the devices of plugins, and those of their pods' resource claims.
func (s *podResources) podDevices() engine.Devices {
	return engine.Devices{
		Allocate: func(ctx context.Context, pod *corev1.Pod, container *corev1.Container) (engine.Equipment, error) {
			equipment, err := s.devices.Allocate(ctx, pod, container)
			if err != nil {
				return equipment, err
			}
			claimed, err := s.claims.Equip(ctx, pod, container)
			equipment.CDI = append(equipment.CDI, claimed.CDI...)
			return equipment, err
		},
		Free: func(ctx context.Context, pod types.UID) {
			s.devices.Free(pod)
			s.claims.Free(ctx, pod)
		},
		Health: s.claims.Health,
	}
}

// newAgent creates the agent, which runs the pods.
func (g *base) newAgent(s *podResources, paused func(types.UID) string) (*pods.Agent, error) {
	c := g.cfg
	logs, links := c.podLogs()
	var frozen func(types.UID) bool
	var leaseDriver string
	if c.VolumeAgent != nil {
		frozen = c.VolumeAgent.Freezes
		if fence.CanFreeze() {
			leaseDriver = replvol.Driver
		}
	}
	var freezer engine.Freezer
	if (c.Platform.Simulated() || fence.CanFreeze()) && !bugs.On(bugs.KillToFence) {
		freezer = g.engine
	}
	config := pods.Config{
		Engine: g.engine, Volumes: s.volumes,
		Network: podNetwork{g.network.Pods, g.network.Policies, g.network.Proxy, g.network.loopback, s.plugged, g.client, g.network.Names},
		Devices: s.podDevices(), Objects: g.client.objects(), Reports: s.reports.all(), Images: s.pulls,
		NodeName: c.Self.Name, HostIPs: c.addresses(), DataDir: g.dir(), LogDir: logs, LinkDir: links, Archive: g.logs, NamespaceUID: g.namespaceUID,
		Ledger: s.ledger, Node: func(ctx context.Context) (*corev1.Node, error) { return g.client.node(ctx, c.Self.Name) },
		Allocatable: g.host.Allocatable, Frozen: frozen, LeaseDriver: leaseDriver, Exempt: g.engine.Exempt, Freezer: freezer, Alone: s.only.get,
		DNS: pods.DNS{Domain: c.Self.Cluster().Domain(), NodeIPs: c.addresses()}, Dial: c.Platform.DialPod, Logger: c.Log,
		ServedElsewhere: func(key types.NamespacedName) bool { return len(g.otherNodesOf(key)) > 0 }, Paused: paused,
	}
	if !c.Platform.Simulated() {
		config.Ulimits = ulimitRanges
		config.Listeners = listenersOf
		config.Serves = serves
		config.ListensElsewhere = g.listensElsewhere
	}
	return pods.New(config)
}

// newStatus creates the loop that keeps the Node object up to date.
func (g *base) newStatus(s *podResources) *status {
	c := g.cfg
	return &status{
		Config: c, client: g.client, host: g.host, devices: s.devices, csi: s.csi, ledger: s.ledger, cidr: g.network.CIDR, standing: g.standing,
		monitor: g.newNetworkMonitor(), vips: g.network.Proxy.Node,
		ports: &hostPorts{
			proc: c.Platform.Proc, addresses: c.addresses(), pods: g.network.Proxy.HostPorts,
			own: []string{portName("tcp", c.Port), portName("tcp", sshPort), portName("tcp", kubelet.Port), portName("udp", c.WireGuardPort)},
		},
	}
}

// build creates the agent and the components that depend on it.
func build(g *base, s *podResources) (*Node, error) {
	c, status := g.cfg, g.newStatus(s)
	var agent *pods.Agent
	guard := c.newGrowthGuard(g.disks, func() { agent.Look() }, func(pod *corev1.Pod, message string) {
		g.client.event(pod, corev1.EventTypeWarning, filleddisk.ReasonPaused, message)
	})
	agent, err := g.newAgent(s, guard.Paused)
	if err != nil {
		return nil, err
	}
	status.gauge = &gauge{host: g.host, ports: status.ports.taken, log: c.Log}
	status.health = g.newHealthMonitor(agent, status.gauge)
	s.ledger.OnGrant = func(reservation capacity.Reservation) {
		if reservation.Pod != nil && !c.needsBinding(reservation.Pod) {
			agent.Prepare(reservation.Pod)
		}
	}
	measured := stats.New(g.host, stats.Config{Pods: agent.Pods, VolumeUsage: s.volumes.Usage, Placed: s.volumes.Placed, LogDir: agent.LogDir})
	deliveries, _ := s.volumes.(kubelet.Deliveries) // a simulated machine has no files
	collectors := []prometheus.Collector{g.network.Names.Metrics()}
	if mounts, ok := s.volumes.(prometheus.Collector); ok {
		collectors = append(collectors, mounts)
	}
	served, err := kubelet.New(kubelet.Config{
		Agent: agent, Streams: g.engine, Stats: measured, Archive: g.logs, Deliveries: deliveries, HostLogs: "/var/log", Logger: c.Log,
		OwnLogs: map[string]string{"containerd": containerd.LogFile(c.DataDir)}, Collectors: collectors,
		// The peer port has authenticated the caller as a peer, and that peer's API server has authorized the user.
		Authorize: func(r *http.Request) error {
			if transport.Caller(r) == "" {
				return errors.New("only peers may call")
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	static := newStaticPods(&staticPods{
		node: c.Self.Name, client: g.client, bindings: s.bindings, agent: agent, ledger: s.ledger, standing: g.standing, log: c.Log,
	})
	bound := newDispatcher(s.bindings, agent, s.ledger, static)
	images := &images{engine: g.engine, pulls: s.pulls, bound: bound, ledger: s.ledger, changed: g.standing.changed.give, log: c.Log}
	follower := &follower{
		host: c.Host, name: c.Self.Name, bound: bound, agent: agent, lost: g.standing.changed, log: c.Log, queue: feed.NewQueue(),
		only: &s.only, renewed: newSignal(), fencing: make(chan struct{}, 1),
	}
	if c.Feeder == nil {
		follower.hosts = c.Records
	}
	limit := &podsLimit{host: g.host, log: c.Log}
	limit.runtime, _ = g.engine.(podsLimiter)
	n := &Node{
		base: g, podResources: s, watchdog: &watchdog{runtime: g.engine}, agent: agent, stats: measured, kubelet: served,
		static: static, bound: bound, status: status, images: images, follower: follower, limit: limit, growth: guard,
		evictor: &evictor{engine: g.engine, stats: measured, agent: agent, bound: bound, status: status, log: c.Log},
	}
	n.ownDisks()
	return n, nil
}
