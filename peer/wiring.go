package peer

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"shoal/consensus"
	"shoal/peer/api"
	"shoal/peer/api/keys"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/defaults"
	"shoal/peer/daemon/kubeletports"
	"shoal/peer/daemon/leadership"
	"shoal/peer/daemon/nodeclient"
	"shoal/peer/health/alerts"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/network/dataplane"
	"shoal/peer/node"
	"shoal/peer/ops/autodeploy"
	"shoal/peer/ops/autodeploy/charts"
	"shoal/peer/pki"
	"shoal/peer/state/keyring"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/peer/volume/agent"
	"shoal/peer/volume/migrate"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/registries"
	"shoal/runtime/replvol/control"
	"shoal/runtime/stats"
)

// What the rooms are made of.

// nodeConfig is that of this host's node.
func (s *server) nodeConfig() node.Config {
	c := s.Config
	config := node.Config{
		Self: s.Self, Address: s.Address, Second: s.second, SecondAddress: s.SecondAddress(s.second), Behind: s.BehindRouter(), Port: c.Port,
		WireGuardPort: wireGuardPort, Newcomer: s.Start == bootstrap.Joining, Zone: c.Zone, Labels: c.NodeLabels(), Spec: c.NodeSpec(),
		KubernetesVersion: api.GitVersion, MTU: dataplane.MTU(s.Address, s.LinkMTU(), s.roster.Members()),
		DataDir: c.DataDir, Containerd: c.Containerd, CgroupParent: c.CgroupParent, Images: c.Images, Platform: c.Machine.Platform,
		Registries: c.Registries, ProviderConfig: c.ProviderConfig, ProviderDir: c.ProviderDir,
		CRISocket: c.CRISocket, KubeletDir: c.KubeletDir, CNIConfDir: c.CNIConfDir, CNIBinDir: c.CNIBinDir, PodMaxPids: c.PodMaxPids,
		Members: s.members, Calls: s.nodecalls, Link: s.link, StandIn: s.standIn, Mounts: &s.mounts, MaxPods: c.MaxPods,
		PodRange: func(ctx context.Context) (netip.Prefix, error) { return s.PodRange(ctx, s.records) },
		Host:     s.host, Records: s.records, Clock: s.clock, Directory: s.directory, Log: s.log,
	}
	if s.copies != nil {
		config.Copies = s.copies
	}
	if s.blobs != nil {
		config.Registry = s.registryPuller()
	}
	return config
}

// copiesConfig is that of this host's part in replicated volumes.
func (s *server) copiesConfig() agent.Config {
	dir := s.Config.Dir()
	return agent.Config{
		Place:  control.Place{Root: dir.Copies(), StateDir: containerd.StateDir(s.Config.DataDir), Cluster: s.Self.Cluster().ID},
		PeerID: s.Self.ID, Node: s.Self.Name, Programs: dir.Programs(),
		Store: s.host, Volumes: s.volumes, Members: s.members, Link: s.link, Now: s.clock.Now, Log: s.log,
	}
}

// volumeFiles gives migrations access to the files of claims, on this node and on others.
func (s *server) volumeFiles() *migrate.Files {
	return &migrate.Files{Host: s.copies, LocalDir: s.Config.Dir().LocalVolumes()}
}

// apiConfig is that of the Kubernetes API.
func (s *server) apiConfig(cluster *pki.Cluster, nodes reachedNodes) api.Config {
	return api.Config{
		Host:     s.host,
		PeerName: s.Self.Name, AdvertiseAddress: s.Endpoint(), ServiceCIDR: cluster.ServiceCIDR, SecondServiceCIDR: s.second.Services,
		PodCIDRs: []netip.Prefix{cluster.ClusterCIDR, s.second.Pods},
		Keys:     keys.Of(cluster),
		Nodes:    nodes, Past: s.past, KeepDeleted: s.keepDeleted(),
		AuditLog: s.Config.AuditLog(), Logger: s.log,
		Access: clusterAccess{s}, Metrics: alerts.Collector(s.adminServices.state.Scraped), More: &s.edge, Profiling: s.Config.Profiling,
		BuiltinCRDs:      s.builtinCRDs(),
		WithoutPodGroups: func() []string { return bootstrap.WithoutPodGroups(s.members.Members()) },
	}
}

// builtinCRDs are what /readyz waits for. A simulated machine has no gateway, and so lacks some of them.
func (s *server) builtinCRDs() api.BuiltinCRDs {
	if s.Config.Machine.Simulated() {
		return api.BuiltinCRDs{}
	}
	return defaults.BuiltinCRDs(s.records, s.Start == bootstrap.Founding)
}

// reachedNodes are those of the cluster, as the API asks for them.
type reachedNodes struct {
	*nodeclient.Nodes
	leases *heartbeat.Reader
	usages *noderpc.Usages
}

// Leases implements api.Nodes.
func (n reachedNodes) Leases() []coordinationv1.Lease { return n.leases.Leases() }

// Usage implements api.Nodes.
func (n reachedNodes) Usage(ctx context.Context, names []string) map[string]stats.Use {
	return n.usages.Of(ctx, names)
}

// clusterAccess is what the cluster has to say to the API about who may come in.
type clusterAccess struct{ *server }

// HidesTokens implements access.Cluster.
func (s clusterAccess) HidesTokens() bool { return bootstrap.HashesSuffice(s.members.Members()) }

// Condemned implements access.Cluster.
func (s clusterAccess) Condemned() bool { return s.Self.Cluster().Condemned() }

// CheckGuestSupport implements access.Cluster.
func (s clusterAccess) CheckGuestSupport(ctx context.Context) error {
	return s.records.CheckGuestSupport(ctx)
}

// RefusePeer implements access.Cluster.
func (s clusterAccess) RefusePeer(peer pki.PeerCertificate) error { return s.revoked.Refuse(peer) }

// Revoked implements access.Cluster: the administrator's kubeconfig may have a certificate that is refused.
func (s clusterAccess) Revoked() { s.kubeconfig.Outdate() }

// dataPlane is what keeps this host's kernel in step with Services and Nodes.
func (s *server) dataPlane(health *dataplane.ProxyHealth) *dataplane.DataPlane {
	network := s.node.Network()
	var ownAddresses func() ([]net.Addr, error)
	if !s.Config.Machine.Simulated() {
		ownAddresses = net.InterfaceAddrs
	}
	return &dataplane.DataPlane{
		Host: s.host, Nodes: &s.nodeFeed, Node: s.Self.Name, PeerID: s.Self.ID, BehindNAT: s.Config.BehindNAT, Key: s.Self.WireGuard,
		Port: wireGuardPort, Source: network.Pods.Gateway(), Second: s.second.Pods,
		OwnAddresses: ownAddresses, Proxy: network.Proxy, Names: network.Names, Tunnel: network.Tunnel, SelfChanged: s.node.Changed,
		Members: s.roster, Records: s.records, Edge: &s.edge, Balancers: &s.edge.Balancers,
		Excluded: &s.edge.Excluded, Health: health, Log: s.log,
	}
}

// policies keeps what this host's pods may reach, and who may reach them, in step with the store.
func (s *server) policies() *dataplane.Policies {
	return &dataplane.Policies{Host: s.host, Nodes: &s.nodeFeed, Node: s.Self.Name, Enforcer: s.node.Network().Policies, Log: s.log}
}

// packets keeps packets between pods as large as the links between the hosts take them.
func (s *server) packets() *dataplane.Packets {
	network := s.node.Network()
	return &dataplane.Packets{
		Address: s.Address, Members: s.roster, Say: s.gossip.SetMTU, Lost: s.move, Tunnel: network.Tunnel, Pods: network.Pods, Log: s.log,
	}
}

// move starts this peer again when its host has another address, by which everything here goes.
func (s *server) move() {
	if now, moved := s.Moved(); moved {
		s.log.Warn("this host's address changed; restarting the peer", "before", s.Address, "now", now)
		s.end.Restart()
	}
}

// toolPorts are those at which tools look for a kubelet and a kube-proxy. They come as users, not as peers do.
func (s *server) toolPorts(health *dataplane.ProxyHealth) *kubeletports.Ports {
	own := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// This peer's API has authorised the user for whom it now asks its own node.
		s.node.Kubelet().ServeHTTP(w, r.WithContext(transport.WithCaller(r.Context(), s.Self.ID)))
	})
	return &kubeletports.Ports{
		Listen: s.Config.Listen, Name: s.Self.Name, Node: s.node, Kubelet: s.api.GuardKubelet(s.Self.Name, own), TLS: s.link.ForUsers(),
		Proxy: health, Log: s.log,
	}
}

// dutyOf is what this peer does as a leader.
func (s *server) dutyOf(keys *keyring.Keyring) func(shard uint64) leadership.Duty {
	meta := &leadership.Meta{
		Self: s.Self, Host: s.host, Members: s.members, Records: s.records, Leases: s.leases, API: s.api, Keys: keys, InUse: &s.keysInUse,
		Backups: s.backups, Releases: s.releases, Edge: &s.edge, Volumes: s.volumes, Clock: s.clock, Events: s.events, Log: s.log,
		Guests: &s.guests,
	}
	data := &leadership.Data{
		Host: s.host, API: s.api, Nodes: s.nodes, Edge: &s.edge, Events: s.events, Leading: s.adminServices.placements.Leading, Log: s.log,
	}
	return func(shard uint64) leadership.Duty {
		if shard == consensus.MetaShard {
			return meta.Lead
		}
		return func(ctx context.Context) error { return data.Lead(ctx, shard) }
	}
}

// door is where further hosts come in.
func (s *server) joinServer() *bootstrap.JoinServer {
	return &bootstrap.JoinServer{
		Self: s.Self, Version: s.Config.Version, Endpoint: s.Endpoint(), Members: s.members, Records: s.records, Client: s.client,
		Clock: s.clock, Log: s.log,
	}
}

// newDirs is what applies the directories of this host. They lie in the data directory unless the flags name another.
func (s *server) newDirs(events record.EventRecorder) *autodeploy.Folders {
	dir := s.Config.Dir()
	return &autodeploy.Folders{
		Root: cmp.Or(s.Config.Folder, s.Config.DataDir), Own: s.Config.Folder == "", Node: s.Self.Name, Peer: s.Self.ID, API: s.api.Loopback(),
		Ready: s.api.WaitReadyForUsers,
		Alive: s.names.IsAlive, Release: charts.Program(dir.Programs(), dir.Kubeconfig()),
		Images: autodeploy.Images{Node: s.node, Record: dir.ImportedImages()},
		Static: autodeploy.StaticPods{
			Folder: s.Config.StaticPods, Take: s.node.SetStaticPods,
			Decode: func(manifest []byte, file string) (*corev1.Pod, error) {
				return api.DecodeStaticPod(manifest, file, s.Self.Name)
			},
		},
		OtherProblems: func() []string {
			return registries.Dirs(s.Config.Registries).Problems(containerd.StateDir(s.Config.DataDir))
		},
		Failed: func(problem autodeploy.Problem) {
			events.Event(s.events.Reference(), corev1.EventTypeWarning, "FolderFailed", problem.String())
		},
		Log: s.log,
	}
}
