package vip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// Host is another node. Its own traffic to pods, and the external traffic that it forwards, leaves the tunnel with a source in its pod CIDR that
// belongs to no pod: Node.Gateway or Node.ExternalSource.
type Host struct {
	Pods    netip.Prefix
	Address netip.Addr // the node's IP, in the family of Pods
}

// SetHosts sets the other nodes. Local pods then see the node's IP as the source of its connections, as Kubernetes users expect.
func (p *Proxy) SetHosts(ctx context.Context, hosts []Host) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var failed []error
	for _, f := range p.families {
		snat := hostSNAT(hosts, f.node)
		if err := f.syncHostSNAT(ctx, snat); err != nil {
			failed = append(failed, fmt.Errorf("install the source NAT for other nodes: %w", err))
			continue
		}
		f.hosts = snat
	}
	return errors.Join(failed...)
}

// AddHosts adds nodes to those of the last SetHosts. If it returns false, call SetHosts with all nodes.
func (p *Proxy) AddHosts(ctx context.Context, hosts []Host) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.families {
		more := hostSNAT(hosts, f.node)
		for from := range more {
			if _, known := f.hosts[from]; known {
				return false
			}
		}
		if f.hosts == nil || len(more) > 0 && f.ruleset.AddHostSNAT(ctx, more) != nil {
			return false
		}
		maps.Copy(f.hosts, more)
	}
	return true
}

// syncHostSNAT only adds entries if nodes have only joined, which costs the same in a cluster of any size. Otherwise it replaces the table.
func (f *familyProxy) syncHostSNAT(ctx context.Context, snat map[netip.Addr]netip.Addr) error {
	more := maps.Clone(snat)
	maps.DeleteFunc(more, func(from, to netip.Addr) bool { return f.hosts[from] == to })
	onlyAdded := f.hosts != nil && len(snat)-len(more) == len(f.hosts)
	if onlyAdded && (len(more) == 0 || f.ruleset.AddHostSNAT(ctx, more) == nil) {
		return nil
	}
	return f.ruleset.SetHostSNAT(ctx, f.node.PodCIDR, snat)
}

// hostSNAT maps the other nodes' sources in the tunnel to their IPs, in the IP family of node. It skips a node that has the same IP as this one,
// which is possible behind a NAT, because the pods' replies would go to this node.
func hostSNAT(hosts []Host, node Node) map[netip.Addr]netip.Addr {
	snat := map[netip.Addr]netip.Addr{}
	for _, h := range hosts {
		if node.inFamily(h.Address) && node.inFamily(h.Pods.Addr()) && !slices.Contains(node.IPs, h.Address) {
			other := Node{PodCIDR: h.Pods}
			snat[other.Gateway()], snat[other.ExternalSource()] = h.Address, h.Address
		}
	}
	return snat
}
