package peer

import (
	"context"
	"net/http"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/mesh/drift"
	"shoal/peer/admin/adminserver"
	"shoal/peer/api"
	"shoal/peer/api/guestlimit"
	"shoal/peer/api/keys"
	"shoal/peer/apps/autodeploy/charts"
	"shoal/peer/apps/release"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/scheduler"
	"shoal/peer/console"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/config"
	"shoal/peer/daemon/external"
	"shoal/peer/daemon/leadership"
	"shoal/peer/daemon/nodeclient"
	"shoal/peer/host/datadir"
	"shoal/peer/maintenance"
	"shoal/peer/network/dataplane"
	"shoal/peer/network/lostpods"
	"shoal/peer/node"
	"shoal/peer/node/events"
	"shoal/peer/pki"
	"shoal/peer/pki/kubeconfig"
	"shoal/peer/registry"
	"shoal/peer/registry/replicas"
	"shoal/peer/state/history"
	"shoal/peer/state/keyring"
	"shoal/peer/transport"
	"shoal/peer/volume/agent"
	"shoal/peer/volume/migrate"
	"shoal/peer/wire/levelcheck"
	"shoal/placement/replvol"
)

// server is the node and the API of a peer.
type server struct {
	nodeHost
	adminServices *adminServices
	nodes         *nodeclient.Nodes
	kubeconfig    *kubeconfig.File
	api           *api.Server
	history       *history.Reader
	releases      *release.Service
	console       *console.Console
	keysInUse     *keyring.InUse
	client        *kubernetes.Clientset // of this peer's own API
	guestEvents   record.EventRecorder
	podAddresses  *lostpods.Directory
	localAPI      *dataplane.LocalAPI
	backups       *scheduler.Scheduler
	edge          external.Edge
	volumeAgent   *agent.Host        // nil on a simulated machine
	files         *migrate.Files     // nil on a simulated machine
	uploader      *localvol.Uploader // nil on a simulated machine
	blobs         *replicas.Set      // nil on a simulated machine
	registry      *registry.Registry // nil on a simulated machine
}

// openServer opens the node and then the API.
func (p *Peer) openServer(ctx context.Context, group *errgroup.Group) (*server, error) {
	s := &server{
		nodeHost:      nodeHost{base: p.base, lifecycle: &p.lifecycle, source: p.host, peers: p.roster},
		adminServices: &p.adminServices,
		keysInUse:     &p.keysInUse,
		podAddresses:  lostpods.NewDirectory(p.host),
	}
	err := s.prepareNetwork(ctx, s.adminServices.firewall)
	if err != nil {
		return nil, err
	}
	if s.volumes != nil {
		s.volumeAgent = agent.Open(ctx, s.volumeAgentConfig())
	}
	if err := s.openBlobs(ctx); err != nil {
		return nil, err
	}
	if s.node, err = node.Open(ctx, s.fullNodeConfig()); err != nil {
		return nil, err
	}
	s.nodes = &nodeclient.Nodes{
		Self: s.Self, Own: s.node, Members: s.members, Guests: &s.guests, Link: s.link, Calls: s.nodecalls, Gateway: &s.edge, Log: s.log,
	}
	if observe := s.Config.Machine.Observe; observe != nil {
		observe(config.Inside{PeerID: s.Self.ID, Store: s.host, Members: s.members, Node: s.node, ClockAhead: s.clock.Ahead, Root: s})
	}
	s.kubeconfig = kubeconfig.New(s.Config.Dir().Kubeconfig(), s.Self, s.Endpoint(), s.members, s.log)
	if err := s.kubeconfig.Write(); err != nil {
		return nil, err
	}
	if err := s.openAPI(ctx, group); err != nil {
		return nil, err
	}
	s.localAPI = s.newLocalAPI()
	if err := s.openEdge(ctx); err != nil {
		return nil, err
	}
	if !s.Config.Machine.Simulated() {
		s.drift = s.newDriftReconciler(drift.Part{
			Name: "addresses of the pool", Network: true, Unannounced: true, Restore: restoreFunc(s.edge.Restore),
		})
	}
	return s, nil
}

// openAPI builds the Kubernetes API, serves it on the peer's port, and connects the node and the other local clients to it.
func (s *server) openAPI(ctx context.Context, group *errgroup.Group) error {
	cluster := s.Self.Cluster() // read once, because a key rotation may replace it at any time
	var err error
	nodes := s.newNodeAccess()
	s.history = s.newHistory()
	if s.api, err = api.New(ctx, s.apiConfig(cluster, nodes)); err != nil {
		return err
	}
	if err := s.serveReleases(); err != nil {
		return err
	}
	handler, err := s.withRegistry(s.withConsole(ctx, nodes))
	if err != nil {
		return err
	}
	if s.client, err = kubernetes.NewForConfig(s.api.Loopback()); err != nil {
		return err
	}
	s.serveLogs()
	s.events = events.Source{Client: s.client, Node: s.Self.Name, Write: s.api.Write, Quorum: s.api.Quorum}
	recorders, stopRecorders := s.events.Recorders(ctx)
	s.node.Connect(s.client, recorders("kubelet"), s.api.PodToken, s.api.Write)
	if err := s.keysInUse.Begin(cluster, s.useKeys); err != nil {
		stopRecorders()
		return err
	}
	s.guestEvents = recorders("node-controller")
	s.backups = s.adminServices.backups.NewScheduler(s.client, recorders("backup"), s.events.Reference())
	if !s.Config.Machine.Simulated() {
		dir := s.Config.Dir()
		s.dirs = s.newDirs(recorders("folders"))
		s.dirs.API = s.api.Loopback()
		s.dirs.Ready = s.api.WaitReadyForUsers
		s.dirs.Alive = s.names.IsAlive
		s.dirs.Release = charts.Program(dir.Programs(), dir.Kubeconfig())
		s.volumeAgent.Client = s.client
		s.files = s.volumeFiles()
		s.uploader = s.newUploader(ctx)
	}
	handler = guestlimit.Handler(levelcheck.Before(handler))
	group.Go(func() error { return s.serveRelayed(ctx, handler) })
	// The API server outlives its listener, whose clients get a short time to finish: a stopped API server refuses all requests.
	serving, served := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error {
		defer stopRecorders()
		return s.api.Run(serving)
	})
	group.Go(func() error {
		defer served()
		s.api.WaitToServe(ctx)
		return transport.Serve(ctx, s.link.API(), handler, s.log)
	})
	return nil
}

// newLocalAPI creates the loop that routes the API requests of this node's pods to this peer.
func (s *server) newLocalAPI() *dataplane.LocalAPI {
	proxy := s.node.Network().Proxy
	address := proxy.Node().Own()[0]
	if bound, err := netip.ParseAddr(s.Config.Listen); err == nil && !bound.IsUnspecified() {
		address = bound
	}
	return &dataplane.LocalAPI{
		Proxy: proxy, Target: netip.AddrPortFrom(address, uint16(s.Config.Port)), AwaitReady: s.api.WaitReadyForUsers, Log: s.log,
		Problem: func() string {
			switch {
			case !address.Is4() || address.IsLoopback():
				return "pods cannot reach this peer's address through the Service"
			case !s.node.HasLease():
				return "this node cannot renew its lease"
			}
			return s.clock.Problem()
		},
	}
}

func (s *server) openEdge(ctx context.Context) error {
	if s.SecondAddress(s.second).IsValid() { // gossip started before the peer knew whether the cluster is dual-stack
		if err := s.gossip.SetBoth(); err != nil {
			return err
		}
	}
	return s.edge.Open(ctx, external.Config{
		Self: s.Self, Dir: s.Config.Dir(), Host: s.host, Members: s.members, Records: s.records, Node: s.node, API: s.api, Events: s.events,
		Listen: s.Config.Listen, Port: s.Endpoint().Port(), BehindNAT: s.Config.BehindNAT, SavedAPI: s.API, PublishAPIClaim: s.gossip.SetAPIClaim,
		Cgroup: s.Config.Detached(), Leaves: s.releasesEdge, Simulated: s.Config.Machine.Simulated(), Log: s.log,
	})
}

// releasesEdge reports whether the next process on this host, if there is one, serves no gateway and announces no address.
func (s *server) releasesEdge() bool {
	demoted, _ := s.Config.Dir().Has(datadir.Demoted)
	return demoted || s.lifecycle.left.Load()
}

// start starts the loops that run until ctx is done.
func (s *server) start(ctx context.Context, group *errgroup.Group, keys *keyring.Keyring) error {
	calls := http.NewServeMux()
	s.nodes.Handle(ctx, calls)
	s.adminServices.placements.Handle(calls)
	s.adminServices.programs.Handle(calls)
	s.adminServices.state.Handle(calls)
	s.history.Archive.Handle(calls)
	if s.registry != nil {
		s.registry.Handle(calls)
		s.uploader.Handle(calls)
		s.uploader.Nodes.Own.Handle(calls)
	}
	maintenance.Departure{Service: s.adminServices.maintenance}.Handle(calls, s.Config.NodeLabels())
	adminserver.Vouched{Peer: s.adminServices.self}.Handle(calls)
	if err := s.serveGuests(ctx, group); err != nil {
		return err
	}
	own := leaseSubject{node: s.node, report: s.node.Health().Report, healthy: s.checkDisk, noVisitors: s.proxyHealth.SetNoVisitors}
	if err := s.startLeases(ctx, group, own, calls); err != nil {
		return err
	}
	joins := s.joinServer()
	joining, err := s.link.ListenFor(pki.JoinService, transport.Anyone)
	if err != nil {
		return err
	}
	group.Go(func() error { return joins.Serve(ctx, joining) })
	plane := s.dataPlane(&s.edge)
	plane.Balancers = &s.edge.Balancers
	plane.Excluded = &s.edge.Excluded
	s.runNode(ctx, group, nodeParts{
		nodes: s.nodes, plane: plane, edge: s.edge.Run, contentChanged: s.edge.ContentChanged, unassigned: s.podAddresses.Unassigned,
		kubeletPort: s.serveKubeletPort, publishMTU: s.gossip.SetMTU, overloaded: s.gossip.Overloaded,
	})
	group.Go(func() error { return s.localAPI.Run(ctx) })
	group.Go(func() error { return s.feedGuests(ctx) })
	group.Go(func() error { return leadership.Follow(ctx, s.host, s.dutyOf(keys), s.log) })
	group.Go(func() error { return s.kubeconfig.Keep(ctx) })
	s.startMaintenance(ctx, group, s.node.RelieveDisk)
	if s.Config.Machine.Simulated() {
		return nil
	}
	group.Go(func() error { return s.volumes.Run(ctx, s.log) })
	group.Go(func() error { return s.files.Run(ctx) })
	group.Go(func() error { return s.registry.Run(ctx) })
	group.Go(func() error {
		recorders, stopRecorders := s.events.Recorders(ctx)
		defer stopRecorders()
		return s.volumeAgent.Run(ctx, agent.API{
			Events: recorders(replvol.Driver), Backups: s.backups, Changed: s.node.Changed, Grown: s.node.RefreshVolumes,
		})
	})
	s.startHistory(ctx, group)
	return nil
}

// useKeys applies the cluster's keys to the API, the pods' tokens and the kubeconfig.
func (s *server) useKeys(cluster *pki.Cluster) error {
	if err := s.api.SetKeys(keys.Of(cluster)); err != nil {
		return err
	}
	tokens, others := s.keysInUse.Change(cluster)
	if tokens {
		s.node.RenewTokens()
	}
	if tokens || others {
		s.kubeconfig.Outdate() // it contains the CAs
	}
	return nil
}

// announceReady waits until the API is ready and logs that. A founder also prints the command that adds the next host.
func (s *server) announceReady(ctx context.Context, started time.Time) error {
	if err := s.api.WaitReadyForUsers(ctx); err != nil {
		return nil // the peer is being stopped
	}
	s.log.Info("ready", "name", s.Self.Name, "address", s.Endpoint(), "after", time.Since(started).Round(time.Millisecond))
	if s.Start != bootstrap.Founding {
		return nil
	}
	return s.joinServer().Invite(ctx, s.Config.Output)
}
