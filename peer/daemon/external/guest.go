package external

import (
	"context"
	"log/slog"

	"shoal/mesh/services"
	"shoal/peer/network/dataplane"
	"shoal/peer/node"
	"shoal/peer/state/records"
)

// GuestEdge is the edge of a guest: node ports on loopback, health check ports and the DNS settings. It has no gateway and announces no address.
type GuestEdge struct {
	config     Config
	health     *dataplane.HealthChecks // nil on a simulated machine, as is localPorts
	localPorts *dataplane.LocalPorts
}

// NewGuestEdge returns the edge of a guest's node.
func NewGuestEdge(n *node.Node, r *records.Records, simulated bool, log *slog.Logger) *GuestEdge {
	e := &GuestEdge{config: Config{Node: n, Records: r, Log: log}}
	if !simulated {
		proxy := n.Network().Proxy
		own := proxy.Node()
		e.health = &dataplane.HealthChecks{Node: own.Name, Addresses: own.Own(), Service: proxy.Service, Log: log}
		e.localPorts = &dataplane.LocalPorts{Addresses: own.Own(), Service: proxy.Service, Log: log}
	}
	return e
}

// Run serves until ctx ends.
func (e *GuestEdge) Run(ctx context.Context) error {
	if e.health != nil {
		defer e.health.Close()
		defer e.localPorts.Close()
		c := &e.config
		followRecord(ctx, c, "the DNS settings", c.Records.FollowDNS, c.Records.DNS, c.Node.Network().Names.Configure)
	}
	return nil
}

// ServicesChanged implements dataplane.Edge.
func (e *GuestEdge) ServicesChanged(batch services.Batch) {
	if e.health != nil {
		e.health.ServicesChanged(batch)
		e.localPorts.ServicesChanged(batch)
	}
}

// RoutingChanged implements dataplane.Edge.
func (*GuestEdge) RoutingChanged() {}

// RoutesTo implements dataplane.Edge. A guest has no gateway.
func (*GuestEdge) RoutesTo(string) bool { return false }
