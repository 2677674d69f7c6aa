package podnet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/mesh/drift"
	"shoal/mesh/dualstack"
	"shoal/mesh/nft"
)

// Restore implements Links.
func (k *kernelLinks) Restore(_ context.Context, change drift.Change) ([]string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	gone, err := k.ensureNode(k.node)
	if err != nil {
		return gone, err
	}
	lost, err := k.changedTables(change)
	if err != nil || len(lost) == 0 {
		return gone, err
	}
	for _, table := range lost {
		gone = append(gone, table.String())
	}
	if err := k.install(k.node); err != nil {
		return gone, err
	}
	return gone, k.deleteUnmasqueradedFlows()
}

// install installs the nftables rules, and records their number per chain for changedTables.
func (k *kernelLinks) install(n Node) error {
	if err := installRules(k.rules, n); err != nil {
		return err
	}
	k.ruleCounts = map[drift.Table]map[string]int{}
	families := []nft.Family{nft.IPv4}
	if n.Second.IsValid() {
		families = append(families, nft.IPv6)
	}
	for _, family := range families {
		rules, err := nft.Rules(podsTable(family))
		if err != nil {
			return err
		}
		k.ruleCounts[drift.Table{Name: TableName, IPv6: family == nft.IPv6}] = rules
	}
	return nil
}

// changedTables returns the tables that change names. If change.All is set, the changed tables are unknown, so it also returns each
// table whose rule counts differ from those installed.
func (k *kernelLinks) changedTables(change drift.Change) ([]drift.Table, error) {
	var lost []drift.Table
	for table, rules := range k.ruleCounts {
		changed := change.Has(table)
		if change.All && !changed {
			family := nft.IPv4
			if table.IPv6 {
				family = nft.IPv6
			}
			now, err := nft.Rules(podsTable(family))
			if err != nil {
				return nil, err
			}
			changed = !maps.Equal(now, rules)
		}
		if changed {
			lost = append(lost, table)
		}
	}
	return lost, nil
}

// deleteUnmasqueradedFlows deletes the conntrack entries of connections that started while the masquerade rule was missing. The
// kernel decides on NAT once per connection, so these connections would get no response for as long as they retransmit.
func (k *kernelLinks) deleteUnmasqueradedFlows() error {
	links, err := netlink.NewHandle(unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer links.Close()
	for family, ranges := range map[netlink.InetFamily][2]netip.Prefix{
		unix.AF_INET: {k.node.PodCIDR, k.node.ClusterCIDR}, unix.AF_INET6: {dualstack.Range(k.node.Second, k.node.PodCIDR), k.node.Second},
	} {
		if !ranges[0].IsValid() {
			continue
		}
		if _, err := links.ConntrackDeleteFilters(netlink.ConntrackTable, family, unmasqueradedFlows{ranges[0], ranges[1]}); err != nil &&
			!errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("delete conntrack entries of connections that leave the cluster with pods' addresses: %w", err)
		}
	}
	return nil
}

// unmasqueradedFlows matches connections from pods to outside the cluster whose replies are addressed to the pod's own IP.
type unmasqueradedFlows struct{ pods, cluster netip.Prefix }

// MatchConntrackFlow implements netlink's filter.
func (u unmasqueradedFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	to, _ := netip.AddrFromSlice(flow.Reverse.SrcIP)
	back, _ := netip.AddrFromSlice(flow.Reverse.DstIP)
	return u.pods.Contains(back.Unmap()) && !u.cluster.Contains(to.Unmap())
}

// Damaged implements Links.
func (k *kernelLinks) Damaged(_ context.Context, of []Attachment) ([]Attachment, error) {
	if len(of) == 0 {
		return nil, nil
	}
	ends, err := k.hostEnds()
	if err != nil {
		return nil, err
	}
	up := map[string]int{} // link index by name
	for _, end := range ends {
		if end.Attrs().RawFlags&unix.IFF_UP != 0 {
			up[end.Attrs().Name] = end.Attrs().Index
		}
	}
	routes, err := k.links.RouteList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	through := make(map[netip.Addr]int, len(routes))
	for _, r := range routes {
		if r.Dst == nil {
			continue
		}
		if ones, bits := r.Dst.Mask.Size(); ones == bits {
			address, _ := netip.AddrFromSlice(r.Dst.IP)
			through[address.Unmap()] = r.LinkIndex
		}
	}
	var damaged []Attachment
	for _, a := range of {
		index, intact := up[HostLink(a.PodUID)]
		for _, ip := range a.addresses() {
			intact = intact && through[ip] == index
		}
		if !intact {
			damaged = append(damaged, a)
		}
	}
	return damaged, nil
}

// Repair implements Links. The pod's connections resume once its address is reachable again.
func (k *kernelLinks) Repair(ctx context.Context, a Attachment) (string, error) {
	name := HostLink(a.PodUID)
	link, err := k.links.LinkByName(name)
	if err == nil {
		switch {
		case !a.Second.IsValid() || link.Attrs().MTU >= dualstack.MinMTU:
			err = k.restoreHost(link, a)
		case a.NetNS == "":
			return "", nil // Adopt raises the MTU
		default:
			_, err = k.SetMTU(ctx, a)
		}
		return "connection " + name + " of a pod", err
	}
	if _, gone := errors.AsType[netlink.LinkNotFoundError](err); !gone {
		return "", err
	}
	if _, err := os.Stat(a.NetNS); a.NetNS == "" || err != nil {
		return "", nil // the pod's namespace is gone, and its veth pair with it
	}
	if err := k.Attach(ctx, a); err != nil {
		_ = k.Detach(ctx, a.PodUID) // clean up the partial attachment; the next Restore retries
		if errors.Is(err, unix.EINVAL) {
			return "", nil // the file exists, but is no longer a network namespace
		}
		return "interface " + name + " of a pod", err
	}
	return "interface " + name + " of a pod", nil
}
