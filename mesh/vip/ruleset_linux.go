package vip

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/mesh/drift"
	"shoal/mesh/nft"
)

// kernelRuleset is the nftables table of the network namespace in which hostRuleset was called.
type kernelRuleset struct {
	mu    sync.Mutex
	conn  *nftables.Conn
	links *netlink.Handle // routes and conntrack
	udp   udpFlows
	node  Node
	// family, reg and maps are those of the one IP version that it is for.
	family nft.Family
	reg    registers
	maps   mapSets
	idle   []Chain // to which nothing leads any more; deleted with the next batch
	// sockets says that the kernel can ask whether a program of the host has a port. Without that, shared fronts are the host's alone.
	sockets bool
	// marks says that the kernel has conntrack marks. Without them, Reset only probes.
	marks bool
	// installed says that the table is this process' own, and shown that this is so of that of hosts.
	installed, shown bool

	rules map[string]int // counts the rules of each chain that are added, if it is not nil
}

// hostRuleset is for the IP version of an address.
func hostRuleset(of netip.Addr) (Ruleset, error) {
	conn, err := nft.Dial()
	if err != nil {
		return nil, err
	}
	links, err := netlink.NewHandle(unix.NETLINK_ROUTE, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open rtnetlink: %w", err), conn.CloseLasting())
	}
	family := nft.FamilyOf(of)
	k := &kernelRuleset{conn: conn, links: links, family: family, reg: registersOf(family), maps: newMaps(family)}
	if k.udp, err = openUDPFlows(family); err != nil {
		links.Close()
		return nil, errors.Join(err, conn.CloseLasting())
	}
	k.sockets = k.supports(k.hasSocket())
	k.marks = k.supports(isMarkedLost())
	return k, nil
}

// supports reports whether the kernel has the expressions, by a rule that is gone when the transaction ends.
func (k *kernelRuleset) supports(exprs []expr.Any) bool {
	conn, err := nftables.New()
	if err != nil {
		return false
	}
	table := conn.AddTable(&nftables.Table{Name: tableName + "-probe", Family: k.family.Table})
	chain := conn.AddChain(&nftables.Chain{
		Table: table, Name: "probe", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityNATDest,
	})
	conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: exprs})
	conn.DelTable(table)
	return conn.Flush() == nil
}

// Replace makes the table what s says. A predecessor's table with the same rules is adopted: only the elements that
// differ are changed. Otherwise the whole table is replaced in one transaction, but for where clients were sent before.
func (k *kernelRuleset) Replace(_ context.Context, node Node, s State) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.routeServices(node); err != nil {
		return err
	}
	k.node = node
	if !k.installed {
		if have, rules, err := k.read(); err == nil && maps.Equal(rules, k.rulesOf(node, have.Chains)) {
			if c := Diff(have, s); k.apply(c) == nil {
				k.installed = true
				return errors.Join(k.forgetOverruled(c), k.forgetStale(s))
			}
		}
	}
	if err := k.install(node, s); err != nil {
		return err
	}
	k.installed = true
	return k.forgetStale(s)
}

// rulesOf counts the rules of each chain in a table that is as it should be: some may have been taken away while no peer ran.
func (k *kernelRuleset) rulesOf(node Node, shapes map[Chain]struct{}) map[string]int {
	dry := &kernelRuleset{
		conn: new(nftables.Conn), family: k.family, reg: k.reg, maps: newMaps(k.family), sockets: k.sockets, marks: k.marks,
		rules: map[string]int{k.layoutName(node): 0},
	}
	dry.addBaseChains(node)
	for chain := range shapes {
		dry.addChain(chain)
	}
	return dry.rules
}

func (k *kernelRuleset) install(node Node, s State) error {
	k.idle = nil
	table, clients := k.maps.table, k.clients()
	k.conn.AddTable(table)
	k.conn.DelTable(table)
	k.conn.AddTable(table)
	if err := k.addMaps(); err != nil {
		return err
	}
	k.addBaseChains(node)
	k.conn.AddChain(&nftables.Chain{Table: table, Name: k.layoutName(node)})
	for chain := range s.Chains {
		k.addChain(chain)
	}
	if err := k.stageElements(Diff(NewState(), s).Add, k.conn.SetAddElements); err != nil {
		return err
	}
	err := errors.Join(k.addHairpin(node),
		nft.InChunks(k.conn.SetAddElements, k.maps.affinity, clients, func(e nftables.SetElement) nftables.SetElement {
			return e
		}))
	if err != nil {
		return err
	}
	if err := nft.Flush(k.conn); err != nil {
		return fmt.Errorf("install nftables table %s with %d endpoints: %w", tableName, len(s.Endpoints), err)
	}
	return nil
}

// clients are those that come back to where they were sent before, for as long as that still holds. Without a table there are none.
func (k *kernelRuleset) clients() []nftables.SetElement {
	elements, err := k.conn.GetSetElements(k.maps.affinity)
	if err != nil {
		return nil
	}
	clients := make([]nftables.SetElement, 0, len(elements))
	for _, e := range elements {
		if e.Expires > time.Millisecond {
			clients = append(clients, nftables.SetElement{Key: e.Key, Val: e.Val, Timeout: e.Expires})
		}
	}
	return clients
}

// Look implements Ruleset.
func (k *kernelRuleset) Look(_ context.Context, node Node, rules bool) ([]string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	route, err := k.serviceRoute(node)
	if err != nil {
		return nil, err
	}
	gone, err := drift.Routes(k.links, []netlink.Route{*route})
	failed := []error{err}
	if !rules || !k.installed {
		return gone, err
	}
	lacks := func(table *nftables.Table) {
		gone = append(gone, drift.Table{Name: table.Name, IPv6: table.Family == nftables.TableFamilyIPv6}.String())
	}
	shapes, count, err := k.readRules()
	if failed = append(failed, err); err == nil && !maps.Equal(count, k.rulesOf(node, shapes)) {
		lacks(k.maps.table)
	}
	if k.shown {
		count, err := nft.Rules(k.hostsTable())
		if failed = append(failed, err); err == nil && len(count) == 0 {
			lacks(k.hostsTable())
		}
	}
	return gone, errors.Join(failed...)
}

// Apply changes elements in one transaction, then makes UDP clients let go of targets that are gone.
func (k *kernelRuleset) Apply(_ context.Context, c Changes) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.apply(c); err != nil {
		return err
	}
	return k.forgetOverruled(c)
}

// apply makes new chains in a transaction before the one that leads packets there, and deletes unused ones after it,
// with the next batch. A packet on its way during a commit may see maps as they are after it and chains as they were
// before: such a chain would be empty for it.
func (k *kernelRuleset) apply(c Changes) error {
	idle := k.idle
	k.idle = nil
	for _, chain := range idle {
		if !slices.Contains(c.AddChains, chain) {
			// A chain cannot be deleted while it has rules.
			k.conn.FlushChain(k.chain(chain))
			k.conn.DelChain(k.chain(chain))
		}
	}
	for _, chain := range c.AddChains {
		if !slices.Contains(idle, chain) {
			k.addChain(chain)
		}
	}
	if err := nft.Flush(k.conn); err != nil {
		return fmt.Errorf("change chains of nftables table %s: %w", tableName, err)
	}
	k.idle = c.DeleteChains
	if err := k.stageElements(c.Delete, k.conn.SetDeleteElements); err != nil {
		return err
	}
	if err := k.stageElements(c.Add, k.conn.SetAddElements); err != nil {
		return err
	}
	if err := nft.Flush(k.conn); err != nil {
		return fmt.Errorf("change nftables table %s: %w", tableName, err)
	}
	return nil
}

func (k *kernelRuleset) stageElements(e Elements, do func(*nftables.Set, []nftables.SetElement) error) error {
	return errors.Join(
		nft.InChunks(do, k.maps.vips, e.Vips, encodeVerdict),
		nft.InChunks(do, k.maps.outside, e.Outside, encodeVerdict),
		nft.InChunks(do, k.maps.memory, e.Memory, encodeMemory),
		nft.InChunks(do, k.maps.refused, e.Refused, encodeKey),
		nft.InChunks(do, k.maps.endpoints, e.Endpoints, encodeEndpoint),
		nft.InChunks(do, k.maps.sticky, e.Sticky, encodeSticky),
		nft.InChunks(do, k.maps.shared, e.Shared, encodeKey),
		nft.InChunks(do, k.maps.guarded, e.Guarded, encodeKey),
		nft.InChunks(do, k.maps.sources, e.Sources, encodeSource),
	)
}

// Remove deletes the tables and the route.
func (k *kernelRuleset) Remove(context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, table := range []*nftables.Table{k.maps.table, k.hostsTable()} {
		k.conn.AddTable(table) // so that deleting it cannot fail
		k.conn.DelTable(table)
	}
	if err := nft.Flush(k.conn); err != nil {
		return fmt.Errorf("remove nftables table %s: %w", tableName, err)
	}
	if !k.node.ServiceCIDR.IsValid() {
		return nil
	}
	route, err := k.serviceRoute(k.node)
	if err != nil {
		return err
	}
	if err := k.links.RouteDel(route); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("remove route to %s: %w", k.node.ServiceCIDR, err)
	}
	return nil
}

// routeServices gives the node's own processes a way to cluster IPs, which exist on no interface: without a route the
// kernel would refuse before the rules are asked. The source is the node's address in the pod network, so that answers
// from pods on other nodes find back through the tunnel.
func (k *kernelRuleset) routeServices(node Node) error {
	route, err := k.serviceRoute(node)
	if err != nil {
		return err
	}
	if err := k.links.RouteReplace(route); err != nil {
		return fmt.Errorf("add route to %s from %s (is the pod network set up?): %w", node.ServiceCIDR, node.Gateway(), err)
	}
	return nil
}

func (k *kernelRuleset) serviceRoute(node Node) (*netlink.Route, error) {
	lo, err := k.links.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("find loopback: %w", err)
	}
	if err := k.links.LinkSetUp(lo); err != nil {
		return nil, fmt.Errorf("bring loopback up: %w", err)
	}
	return &netlink.Route{
		LinkIndex: lo.Attrs().Index, Dst: ipNet(node.ServiceCIDR), Src: node.Gateway().AsSlice(),
		Scope: netlink.SCOPE_LINK, Protocol: unix.RTPROT_STATIC,
	}, nil
}

var _ Ruleset = (*kernelRuleset)(nil)
