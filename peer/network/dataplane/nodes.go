package dataplane

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/mesh/dualstack"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
	"shoal/peer/state/records"
)

// A node that joins is added at once, without a look at the others. For any other change, the tunnel and the hosts' addresses are compared with all
// nodes. While many nodes change, that is done once per restPerNode for each node of the cluster, and at least once per maxRest, so its share of
// the CPU does not grow with the cluster.
const restPerNode, maxRest = time.Millisecond, time.Second

// noteMember may be called beside the loop.
func (d *DataPlane) noteMember(member membership.Member) {
	d.membersMu.Lock()
	defer d.membersMu.Unlock()
	if d.members == nil {
		d.members = map[string]membership.Member{}
	}
	d.members[member.PeerID] = member
}

// collectMembers notes what the changes of the roster require. A guest that others can dial matters only when it falls silent or returns.
func (d *DataPlane) collectMembers() {
	d.membersMu.Lock()
	members := d.members
	d.members = nil
	d.membersMu.Unlock()
	for _, m := range members {
		if !m.Guest || relay.Leads(m.Address) || d.ways.behind[m.PeerID] {
			d.waysDue, d.silentDue, d.notable = true, true, nil
			continue
		}
		if delete(d.notable, m.PeerID); d.notable != nil && isNotable(m) {
			d.notable[m.PeerID] = m
		}
		_, known := d.nodes[m.Name]
		d.silentDue = d.silentDue || d.silent[m.Name] != (known && m.Status == membership.Failed)
	}
}

// isNotable leaves out the guests that are not lost, which are most of a large cluster. PURE.
func isNotable(m membership.Member) bool { return !m.Guest || m.Status == membership.Failed }

// notableMembers are those that decide which nodes are silent.
func (d *DataPlane) notableMembers() []membership.Member {
	if d.notable == nil {
		d.notable = map[string]membership.Member{}
		for _, m := range d.Members.Members() {
			if isNotable(m) {
				d.notable[m.PeerID] = m
			}
		}
	}
	return slices.Collect(maps.Values(d.notable))
}

// collectNode notes whether there is another way to a node than before. A Node changes a dozen times while its host joins, and now and then later.
func (d *DataPlane) collectNode(node *corev1.Node, gone bool) {
	before, known := d.nodes[node.Name]
	if gone {
		delete(d.nodes, node.Name)
		d.nodesChanged = d.nodesChanged || known
		return
	}
	now := wayTo(node, d.Second)
	if known && reflect.DeepEqual(before, now) {
		return
	}
	if now.problem != nil && node.Name != d.Node {
		d.Log.Warn("a node cannot be reached through the tunnel", "node", node.Name, "error", now.problem)
	}
	d.nodes[node.Name] = now
	d.silentDue = d.silentDue || !known && d.notable[node.Annotations[records.PeerAnnotation]].Status == membership.Failed
	switch applied := known && before.problem == nil || len(before.shown) > 0 || before.excluded; {
	case applied || now.excluded || node.Name == d.Node || now.problem != nil && len(now.shown) > 0:
		d.nodesChanged = true
	case now.problem == nil:
		d.joined = append(d.joined, node.Name)
	}
}

// syncNodes applies the changes of Nodes and members, now or after the rest.
func (d *DataPlane) syncNodes(ctx context.Context) error {
	if len(d.joined) > 0 {
		d.nodesChanged = d.nodesChanged || !d.addJoined(ctx)
		d.joined = nil
	}
	if time.Since(d.addressesAt) >= d.addressInterval() && !d.nodesChanged {
		d.syncAddresses(ctx)
	}
	if !d.nodesChanged && !d.waysDue {
		return nil
	}
	if rest := min(time.Duration(len(d.nodes))*restPerNode, maxRest) - time.Since(d.nodesAt); rest > 0 {
		d.rested.Reset(rest)
		return d.nodesErr
	}
	d.nodesAt, d.waysDue = time.Now(), false
	if !d.nodesChanged && d.ways.same(waysOf(d.PeerID, d.Members.Members())) {
		return nil
	}
	d.syncAddresses(ctx)
	d.nodesErr = d.syncTunnel(ctx)
	d.nodesChanged = d.nodesErr != nil
	return d.nodesErr
}

// addJoined reports whether it could add the nodes that have joined. Behind NAT, a new node may change the entry of the peer that relays for it.
func (d *DataPlane) addJoined(ctx context.Context) bool {
	if d.BehindNAT || d.ways.behind[d.PeerID] {
		return false
	}
	var peers []tunnel.Peer
	var hosts []vip.Host
	shows := false
	for _, name := range d.joined {
		to := d.nodes[name]
		peers, hosts, shows = append(peers, to.peer), append(hosts, to.hosts...), shows || len(to.shown) > 0
	}
	if shows {
		d.syncAddresses(ctx)
	}
	return d.Tunnel.Add(d.ways.apply(peers)) && d.Proxy.AddHosts(ctx, hosts)
}

// syncTunnel makes the tunnel lead to every other node. A node that is down keeps its place: it may be back any moment, and nothing is
// sent to it as long as no endpoint there is ready.
func (d *DataPlane) syncTunnel(ctx context.Context) error {
	want, excluded := tunnel.Want{PrivateKey: tunnel.Key(d.Key), ListenPort: d.Port, Source: d.Source,
		Second: dualstack.Of(d.Second, d.Source)}, map[string]bool{}
	var hosts []vip.Host
	for name, to := range d.nodes {
		if to.excluded {
			excluded[name] = true
		}
		if name != d.Node && to.problem == nil {
			want.Peers, hosts = append(want.Peers, to.peer), append(hosts, to.hosts...)
		}
	}
	if before, told := d.Excluded.Get(); told == 0 || !maps.Equal(before, excluded) {
		d.Excluded.Set(excluded)
	}
	d.ways = waysOf(d.PeerID, d.Members.Members())
	want.Peers = d.ways.apply(want.Peers)
	d.spokenTo.Store(new(hostsOf(want.Peers)))
	err := errors.Join(d.Tunnel.Sync(ctx, want), d.Proxy.SetHosts(ctx, hosts))
	if err != nil {
		d.Log.Error("the tunnel could not be brought up to date, trying again", "error", err)
	}
	return err
}
