package vip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// Host is another node: what it sends to pods itself, or for clients from outside, comes out of the tunnel from addresses of its pod range, which are
// nobody's there.
type Host struct {
	Pods    netip.Prefix
	Address netip.Addr // its own, of the same IP version
}

// SetHosts says which other nodes there are. Pods here see connections of theirs from the nodes' own addresses, as Kubernetes has it.
func (p *Proxy) SetHosts(ctx context.Context, hosts []Host) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var failed []error
	for _, v := range p.versions {
		seen := seenAs(hosts, v.node)
		if err := v.showHosts(ctx, seen); err != nil {
			failed = append(failed, fmt.Errorf("show pods the addresses of other nodes: %w", err))
			continue
		}
		v.hosts = seen
	}
	return errors.Join(failed...)
}

// AddHosts adds nodes to those of the last SetHosts. If it returns false, call SetHosts with all nodes.
func (p *Proxy) AddHosts(ctx context.Context, hosts []Host) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.versions {
		more := seenAs(hosts, v.node)
		for from := range more {
			if _, known := v.hosts[from]; known {
				return false
			}
		}
		if v.hosts == nil || len(more) > 0 && v.ruleset.ShowMoreHosts(ctx, more) != nil {
			return false
		}
		maps.Copy(v.hosts, more)
	}
	return true
}

// showHosts adds those that have joined, which takes the kernel the same time however many there are. For anything else the table is replaced.
func (v *version) showHosts(ctx context.Context, seen map[netip.Addr]netip.Addr) error {
	more := maps.Clone(seen)
	maps.DeleteFunc(more, func(from, to netip.Addr) bool { return v.hosts[from] == to })
	allStay := v.hosts != nil && len(seen)-len(more) == len(v.hosts)
	if allStay && (len(more) == 0 || v.ruleset.ShowMoreHosts(ctx, more) == nil) {
		return nil
	}
	return v.ruleset.ShowHosts(ctx, v.node.PodCIDR, seen)
}

// seenAs leads from the addresses in the tunnel to those that pods are to see, of the IP version of node. Behind a NAT another node may have the same
// address as this one, which pods would then answer. PURE.
func seenAs(hosts []Host, node Node) map[netip.Addr]netip.Addr {
	seen := map[netip.Addr]netip.Addr{}
	for _, h := range hosts {
		if node.speaks(h.Address) && node.speaks(h.Pods.Addr()) && !slices.Contains(node.IPs, h.Address) {
			there := Node{PodCIDR: h.Pods}
			seen[there.Gateway()], seen[there.Stranger()] = h.Address, h.Address
		}
	}
	return seen
}
