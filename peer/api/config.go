package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"shoal/consensus"
	"shoal/internal/rules/deadlines"
	"shoal/peer/api/access"
	"shoal/peer/api/keys"
	"shoal/peer/api/storage"
	"shoal/peer/pki"
	"shoal/runtime/stats"
)

// GitVersion is the Kubernetes version the API reports when the build did not set one.
const GitVersion = "v1.37.3"

// DefaultTolerationSeconds is how long a replica stays bound to a lost node unless it says otherwise. Other pods get Kubernetes' 300 s.
const DefaultTolerationSeconds = int64(deadlines.Toleration / time.Second)

// Nodes is what the API needs from the cluster's nodes.
type Nodes interface {
	// DialKubelet opens a connection, already authenticated on both sides, to the kubelet HTTP API of a node; used for logs, exec, attach,
	// port-forward and nodes/proxy.
	DialKubelet(ctx context.Context, nodeName string) (net.Conn, error)
	// Renewals returns when the nodes last renewed their leases, by node name. The meta leader keeps that in memory.
	Renewals(ctx context.Context) (map[string]time.Time, error)
	// Usage returns the resource usage of nodes and their pods, for the metrics API. Unreachable nodes are left out.
	Usage(ctx context.Context, nodes []string) map[string]stats.Use
}

// Config is everything the API of one peer needs.
type Config struct {
	// Host stores the cluster's objects. It must have initialized or joined a cluster.
	Host *consensus.Host

	// PeerName is the name of this peer's Node.
	PeerName string
	// AdvertiseAddress is where other hosts reach this API.
	AdvertiseAddress netip.AddrPort
	// ServiceCIDR is the range of ClusterIPs; its first address is that of the kubernetes Service.
	ServiceCIDR netip.Prefix
	// SecondServiceCIDR is the range of the other IP family in a dual-stack cluster.
	SecondServiceCIDR netip.Prefix
	// PodCIDRs are the cluster's pod ranges, one per IP family. They are used only for warnings.
	PodCIDRs []netip.Prefix

	// Keys are the cluster's, the same on every peer. They may change while the API runs, see [Server.SetKeys].
	Keys keys.Set

	// Nodes gives access to the cluster's nodes. If it is nil, requests to nodes are refused, node Leases are kept in the store, and the
	// metrics API is not served.
	Nodes Nodes

	// History serves requests for a point in the history. If it is nil, they are refused.
	History History

	// NodeDeletionWarnings describes the data that exists only on a node. If it is nil, deleting a Node gives no warnings.
	NodeDeletionWarnings func(ctx context.Context, node string) []string

	// KeepDeleted returns how long the replaced version of a Secret is kept. If it is nil, none is kept.
	KeepDeleted func(context.Context) time.Duration

	// StoreLimit refuses writes while the store is full. If it is nil, the store has no limit.
	StoreLimit storage.Limit

	// Metrics, if set, are served at /metrics together with the API's own.
	Metrics prometheus.Collector
	// More adds the metrics of this host's other processes.
	More prometheus.Gatherer

	// Access provides the cluster state that authentication depends on. If it is nil, join tokens can be created at any time.
	Access access.Cluster

	// BuiltinCRDs delay readiness until they are served. The zero value waits for none.
	BuiltinCRDs BuiltinCRDs

	// AuditLog is the file that gets one JSON line per request, with metadata only. Empty writes none.
	AuditLog string

	// Profiling serves the process's Go profiles at /debug/pprof, to users whom RBAC allows that path.
	Profiling bool

	// WrapLoopback, if set, wraps the transport of [Server.Loopback]. Tests delay the informers with it.
	WrapLoopback func(http.RoundTripper) http.RoundTripper

	// Logger defaults to slog.Default().
	Logger *slog.Logger

	clientCA *keys.CA
	seals    *keys.Seals
}

func (c *Config) complete() error {
	switch {
	case c.Host == nil:
		return errors.New("api: no host to keep objects in")
	case !c.AdvertiseAddress.IsValid():
		return errors.New("api: no address to advertise")
	case !c.ServiceCIDR.IsValid():
		return errors.New("api: no range for ClusterIPs")
	case c.ServiceCIDR.Bits() > c.ServiceCIDR.Addr().BitLen()-3:
		return fmt.Errorf("api: range for ClusterIPs %s holds fewer than 8 addresses", c.ServiceCIDR)
	}
	if err := c.Keys.Check(); err != nil {
		return err
	}
	c.seals = &keys.Seals{}
	if err := c.seals.Use(c.Keys); err != nil {
		return err
	}
	var err error
	if c.clientCA, err = keys.NewCA("cluster", c.Keys.ClientCA); err != nil {
		return fmt.Errorf("CA of client certificates: %w", err)
	}
	c.ServiceCIDR = c.ServiceCIDR.Masked()
	if c.SecondServiceCIDR.IsValid() && c.SecondServiceCIDR.Addr().Is6() == c.ServiceCIDR.Addr().Is6() {
		return fmt.Errorf("api: ranges for ClusterIPs %s and %s are of one IP version", c.ServiceCIDR, c.SecondServiceCIDR)
	}
	if c.Access == nil {
		c.Access = plainAccess{}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return nil
}

// plainAccess is the default access.Cluster, which imposes no restrictions.
type plainAccess struct{}

// Condemned implements access.Cluster.
func (plainAccess) Condemned() bool { return false }

// Revoked implements access.Cluster.
func (plainAccess) Revoked() {}

// RefusePeer implements access.Cluster.
func (plainAccess) RefusePeer(pki.PeerCertificate) error { return nil }

// eventTTL is how long Events are kept.
const eventTTL = time.Hour

// serviceIP is the address of the kubernetes Service.
func (c *Config) serviceIP() netip.Addr { return c.ServiceCIDR.Addr().Next() }

// ipNet converts a prefix for upstream's packages. An invalid prefix becomes the zero value.
func ipNet(p netip.Prefix) net.IPNet {
	if !p.IsValid() {
		return net.IPNet{}
	}
	return net.IPNet{IP: p.Masked().Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
