package peer

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"

	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus"
	"shoal/internal/rules/nodehealth"
	"shoal/peer/api"
	"shoal/peer/api/keys"
	"shoal/peer/daemon/bootstrap"
	"shoal/peer/daemon/defaults"
	"shoal/peer/daemon/leadership"
	"shoal/peer/daemon/nodeclient"
	"shoal/peer/health/alerts"
	"shoal/peer/health/probes"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/state/keyring"
	"shoal/peer/state/storelimit"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/peer/volume/agent"
	"shoal/peer/volume/migrate"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/control"
	"shoal/runtime/stats"
)

// The configuration of the server's components.

// fullNodeConfig returns the node's configuration on a full peer.
func (s *server) fullNodeConfig() node.Config {
	config := s.nodeConfig()
	config.Members = s.members
	config.Calls = s.nodecalls
	config.Link = s.link
	config.Directory = s.directory
	config.ServiceListens = func(ctx context.Context, name string, service types.NamespacedName) (bool, error) {
		return s.nodes.ServiceListens(ctx, name, service) // s.nodes needs the node, so it is not set yet
	}
	if s.volumeAgent != nil {
		config.VolumeAgent = s.volumeAgent
		config.Helpers = map[nodehealth.Cause]probes.Helper{nodehealth.VolumesUnresponsive: s.volumeAgent, nodehealth.GatewayUnresponsive: &s.edge}
	}
	if s.blobs != nil {
		config.Registry = s.registryPuller()
	}
	return config
}

// volumeAgentConfig returns the configuration of this host's agent for replicated volumes.
func (s *server) volumeAgentConfig() agent.Config {
	dir := s.Config.Dir()
	return agent.Config{
		Place:  control.Place{Root: dir.Copies(), StateDir: containerd.StateDir(s.Config.DataDir), Cluster: s.Self.Cluster().ID},
		PeerID: s.Self.ID, Node: s.Self.Name, Programs: dir.Programs(), Cgroup: s.Config.Detached(),
		Store: s.host, Volumes: s.volumes, Members: s.members, Link: s.link, Space: &s.space, Now: s.clock.Now, Log: s.log,
	}
}

// volumeFiles gives migrations access to the files of claims, on this node and on others.
func (s *server) volumeFiles() *migrate.Files {
	files := s.localFiles()
	files.Host = s.volumeAgent
	files.PeerOf = s.nodes.PeerOf
	return files
}

// localFiles serves the files of this node's local volumes.
func (h *nodeHost) localFiles() *migrate.Files {
	dir := h.Config.Dir()
	return &migrate.Files{
		Node: h.Self.Name, Link: h.link, Programs: dir.Programs(), Holds: h.node.Holds(), LocalDir: dir.LocalVolumes(), Space: &h.space,
	}
}

// apiConfig returns the configuration of the Kubernetes API.
func (s *server) apiConfig(cluster *pki.Cluster, nodes nodeAccess) api.Config {
	return api.Config{
		Host:     s.host,
		PeerName: s.Self.Name, AdvertiseAddress: s.Endpoint(), ServiceCIDR: cluster.ServiceCIDR, SecondServiceCIDR: s.second.Services,
		PodCIDRs: []netip.Prefix{cluster.ClusterCIDR, s.second.Pods},
		Keys:     keys.Of(cluster),
		Nodes:    nodes, History: s.history, KeepDeleted: s.keepDeleted(), StoreLimit: storelimit.NewMeter(s.host, s.records),
		AuditLog: s.Config.AuditLog(), Logger: s.log,
		Access: clusterAccess{s}, Metrics: alerts.Collector(s.adminServices.state.Scraped), More: &s.edge, Profiling: s.Config.Profiling,
		BuiltinCRDs: s.builtinCRDs(), NodeDeletionWarnings: s.adminServices.maintenance.NodeDeletionWarnings,
	}
}

// builtinCRDs returns the CRDs that /readyz waits for. A simulated machine waits for none: it has no gateway, and so lacks some of them.
func (s *server) builtinCRDs() api.BuiltinCRDs {
	if s.Config.Machine.Simulated() {
		return api.BuiltinCRDs{}
	}
	return defaults.BuiltinCRDs(s.records, s.Start == bootstrap.Founding)
}

// nodeAccess implements api.Nodes: the API's access to the cluster's nodes.
type nodeAccess struct {
	*nodeclient.Nodes
	*heartbeat.Reader
	usages *noderpc.Usages
}

// Usage implements api.Nodes.
func (n nodeAccess) Usage(ctx context.Context, names []string) map[string]stats.Use {
	return n.usages.Of(ctx, names)
}

// clusterAccess implements access.Cluster: the cluster state that the API's authentication depends on.
type clusterAccess struct{ *server }

// Condemned implements access.Cluster.
func (s clusterAccess) Condemned() bool { return s.Self.Cluster().Condemned() }

// RefusePeer implements access.Cluster.
func (s clusterAccess) RefusePeer(peer pki.PeerCertificate) error { return s.revoked.Refuse(peer) }

// Revoked implements access.Cluster. The certificate in the administrator's kubeconfig may be among the revoked ones.
func (s clusterAccess) Revoked() { s.kubeconfig.Outdate() }

// serveKubeletPort serves the users of the kubelet API.
func (s *server) serveKubeletPort(ctx context.Context, listener net.Listener) error {
	own := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// This peer's API has authorized the user, so the request reaches the node with this peer's identity.
		s.node.Kubelet().ServeHTTP(w, r.WithContext(transport.WithCaller(r.Context(), s.Self.ID)))
	})
	return transport.Serve(ctx, tls.NewListener(listener, s.link.ForUsers()), s.api.GuardKubelet(s.Self.Name, own), s.log)
}

// dutyOf returns the work that this peer runs while it leads a shard.
func (s *server) dutyOf(keys *keyring.Keyring) func(shard uint64) leadership.Duty {
	meta := &leadership.Meta{
		Self: s.Self, Host: s.host, Members: s.members, Records: s.records, Leases: s.leases, API: s.api, Keys: keys, InUse: s.keysInUse,
		Backups: s.backups, Releases: s.releases, Edge: &s.edge, Volumes: s.volumes, Clock: s.clock, Events: s.events, Log: s.log,
		Guests: &s.guests, BackupRunner: s.backupRunner(), ResumeMigrations: s.adminServices.self.Volumes().ResumeMigrations,
	}
	data := &leadership.Data{
		Host: s.host, API: s.api, Nodes: s.nodes, Edge: &s.edge, Events: s.events, Leading: s.adminServices.placements.Leading, Log: s.log,
		Records: s.records,
	}
	return func(shard uint64) leadership.Duty {
		if shard == consensus.MetaShard {
			return meta.Lead
		}
		return func(ctx context.Context) error { return data.Lead(ctx, shard) }
	}
}

// joinServer creates the server that admits new hosts.
func (s *server) joinServer() *bootstrap.JoinServer {
	return &bootstrap.JoinServer{
		Self: s.Self, Version: s.Config.Version, Endpoint: s.Endpoint(), Members: s.members, Records: s.records, Client: s.client,
		Second: s.second, Clock: s.clock, Log: s.log,
	}
}
