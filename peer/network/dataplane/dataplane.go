// Package dataplane programs this host's kernel from Services and Nodes in the store: virtual IPs, DNS and tunnels (package mesh). The installed
// state keeps working without this package and without quorum.
package dataplane

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus"
	"shoal/internal/rules/visitors"
	"shoal/mesh/dns"
	"shoal/mesh/dns/compile"
	"shoal/mesh/membership"
	"shoal/mesh/services"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
	"shoal/peer/pki"
	"shoal/peer/state/feed"
	"shoal/peer/state/projection"
	"shoal/peer/state/records"
)

// DataPlane is the loop of one host.
type DataPlane struct {
	Host  feed.Source
	Nodes *feed.Shared // see NodeFeed
	Node  string       // this host's
	// PeerID is this peer's. BehindNAT says that nobody can send it anything first.
	PeerID    string
	BehindNAT bool
	Guest     bool
	// SayTunnels announces the direct tunnels that work. It is nil unless this is a full peer behind NAT.
	SayTunnels func(membership.PeerSet)
	// Key and Port are the tunnel's, Source is this node's own address in the pod network.
	Key    pki.WireGuardKey
	Port   int
	Source netip.Addr
	// Second is the IPv6 range of all pods, in a cluster that has both IP versions.
	Second netip.Prefix
	// OwnAddresses are those on this host's interfaces; nil on a simulated machine.
	OwnAddresses func() ([]net.Addr, error)

	Proxy  *vip.Proxy
	Names  *dns.Server
	Tunnel *tunnel.Tunnel
	// Members is the roster. Records say which nodes were announced to be back in a moment.
	Members Members
	Records *records.Records
	Edge    Edge
	// SelfChanged is called when this node's own object changes: somebody may have judged it, and it knows better.
	SelfChanged func()
	// Balancers gets the Services of type LoadBalancer of all shards, for the leaders on this host, which know one shard each.
	Balancers *feed.Latest[[]*corev1.Service]
	// Excluded gets the nodes that are labelled to get no traffic from outside.
	Excluded *feed.Latest[map[string]bool]
	// Health is told how far the kernel is behind.
	Health *ProxyHealth
	Log    *slog.Logger

	queue *feed.Queue
	names *compile.Index
	nodes map[string]way
	// balancers are what Balancers is made of, untold says that it has not been told of a change.
	balancers map[types.NamespacedName]*corev1.Service
	untold    bool
	silent    map[string]bool // what Proxy was told last
	ways      ways            // that Tunnel was given last
	spokenTo  atomic.Pointer[[]netip.Addr]
	// mayServe is visitors.MayServe of this node. entryDue says that the setting serve-addresses may have changed.
	mayServe bool
	entryDue atomic.Bool
	// addressesAt is when the hosts' addresses were read last, and addressesDue wakes the loop for the next time.
	addressesAt  time.Time
	addressesDue *time.Timer

	// members are the changes of the roster that the loop has not taken yet, by peer ID.
	membersMu sync.Mutex
	members   map[string]membership.Member
	// notable is the roster without the live guests, by peer ID; nil if it has to be read again.
	notable map[string]membership.Member
	// joined are the nodes that the tunnel lacks, while nothing else has changed.
	joined []string
	// nodesChanged, waysDue and silentDue say what is left to do. nodesAt is when the nodes were compared last, and rested wakes the loop for the
	// next time.
	nodesChanged, waysDue, silentDue bool
	nodesErr                         error
	nodesAt, silentAt                time.Time
	rested                           *time.Timer
}

// Edge is where clients from outside come in on this host.
type Edge interface {
	// ServicesChanged is told what Proxy has taken in.
	ServicesChanged(batch services.Batch)
	// RoutingChanged is told that other nodes answer than before, or that this node serves at other addresses.
	RoutingChanged()
	// RoutesTo reports whether a route has a backend in a namespace.
	RoutesTo(namespace string) bool
}

// NodeFeed is the feed behind DataPlane.Nodes and Policies.Nodes. It delivers this host's Node whole, and of the others the projection.
func NodeFeed(host feed.Source, node string, log *slog.Logger) *feed.Feed {
	filter := projection.Node.Filter()
	filter.Remote.Except = feed.Nodes + node
	filter.Trim = func(o feed.Object) feed.Object {
		if o.GetName() == node {
			return o
		}
		return projection.Node.Trim(o)
	}
	return &feed.Feed{Host: host, Shard: consensus.MetaShard, Prefix: feed.Nodes, Filter: filter, Log: log}
}

// retryAfter is when something that the kernel refused is tried again.
const retryAfter = time.Second

// Run serves until ctx ends.
func (d *DataPlane) Run(ctx context.Context) error {
	d.queue, d.nodes, d.names = feed.NewQueue(), map[string]way{}, compile.NewIndex(d.Names.Domain())
	d.balancers, d.untold = map[types.NamespacedName]*corev1.Service{}, true
	shards, err := feed.AwaitDataShards(ctx, d.Host)
	if err != nil {
		return nil // the peer is being stopped
	}
	group, ctx := errgroup.WithContext(ctx)
	follow := func(shard uint64) {
		// Services stay whole: leaders read them through Balancers.
		for prefix, filter := range map[string]feed.Filter{feed.Services: {}, feed.EndpointSlices: projection.Slice.Filter()} {
			f := &feed.Feed{Host: d.Host, Shard: shard, Prefix: prefix, Filter: filter, Log: d.Log, Apply: d.queue.From(shard, prefix)}
			group.Go(func() error { return f.Run(ctx) })
		}
	}
	d.Nodes.Follow(d.queue.From(consensus.MetaShard, feed.Nodes))
	for _, shard := range shards {
		follow(shard)
	}
	group.Go(func() error {
		// What was empty when it was made cannot hold anything up: a new shard's feeds are not waited for.
		return feed.NewDataShards(ctx, d.Host, shards, follow)
	})
	group.Go(func() error {
		for event := range d.Members.Subscribe(ctx) {
			d.noteMember(event.Member)
			d.queue.Wake()
		}
		return nil
	})
	if !d.Guest {
		group.Go(func() error { return d.followEntry(ctx) })
	}
	if d.BehindNAT {
		group.Go(func() error { return d.speak(ctx) })
	}
	if d.SayTunnels != nil {
		group.Go(func() error { return d.proveTunnels(ctx) })
	}
	group.Go(func() error { return d.loop(ctx, 1+2*len(shards)) })
	return group.Wait()
}

// loop applies batch after batch. Until every feed has brought its list once it applies nothing: rules that a predecessor left are better
// than half of the new ones. A change of a Service costs the same however many nodes there are.
func (d *DataPlane) loop(ctx context.Context, feeds int) error {
	changed, full := map[string]feed.Change{}, true // Services and slices, by key
	d.nodesChanged, d.silentDue, d.rested = true, true, time.AfterFunc(0, d.queue.Wake)
	defer d.rested.Stop()
	d.addressesDue = time.AfterFunc(0, d.queue.Wake)
	defer d.addressesDue.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.queue.Woken():
		}
		for _, c := range d.queue.Take() {
			d.collect(c, changed)
		}
		d.collectMembers()
		d.syncEntry(ctx)
		behind := d.queue.ListTaken(consensus.MetaShard, feed.Nodes) && d.syncNodes(ctx) != nil
		if d.queue.ListsTaken() >= feeds {
			if d.untold {
				d.Balancers.Set(slices.Collect(maps.Values(d.balancers)))
				d.untold = false
			}
			if d.syncServices(ctx, batchOf(changed, full)) != nil {
				behind = true
			} else {
				changed, full = map[string]feed.Change{}, false
				d.recheckSilent(ctx)
			}
		}
		d.Health.setBehind(behind || d.nodesChanged && !d.queue.ListTaken(consensus.MetaShard, feed.Nodes))
		if behind {
			time.AfterFunc(retryAfter, d.queue.Wake)
		}
	}
}

// collect notes one change. The latest change of an object counts.
func (d *DataPlane) collect(c feed.Change, changed map[string]feed.Change) {
	switch o := c.Object.(type) {
	case *corev1.Node:
		if o.Name == d.Node {
			d.SelfChanged()
			d.Health.setNode(o, c.Gone)
			d.mayServe = visitors.MayServe(o)
		}
		d.collectNode(o, c.Gone)
	case *corev1.Service:
		changed[c.Key] = c
		d.collectBalancer(o, c.Gone)
	case *discoveryv1.EndpointSlice:
		changed[c.Key] = c
	}
}

// batchOf sorts the changes by key. PURE.
func batchOf(changed map[string]feed.Change, full bool) services.Batch {
	batch := services.Batch{Full: full}
	for _, key := range slices.Sorted(maps.Keys(changed)) {
		c := changed[key]
		name := types.NamespacedName{Namespace: c.Object.GetNamespace(), Name: c.Object.GetName()}
		switch o := c.Object.(type) {
		case *corev1.Service:
			if c.Gone {
				batch.RemovedServices = append(batch.RemovedServices, name)
			} else {
				batch.Services = append(batch.Services, o)
			}
		case *discoveryv1.EndpointSlice:
			if c.Gone {
				batch.RemovedSlices = append(batch.RemovedSlices, name)
			} else {
				batch.Slices = append(batch.Slices, o)
			}
		}
	}
	return batch
}

func (d *DataPlane) collectBalancer(svc *corev1.Service, gone bool) {
	key := types.NamespacedName{Namespace: svc.Namespace, Name: svc.Name}
	_, was := d.balancers[key]
	is := !gone && svc.Spec.Type == corev1.ServiceTypeLoadBalancer
	if is {
		d.balancers[key] = svc
	} else {
		delete(d.balancers, key)
	}
	d.untold = d.untold || was || is
}

func (d *DataPlane) syncServices(ctx context.Context, batch services.Batch) error {
	if batch.Empty() {
		return nil
	}
	if err := d.Proxy.Sync(ctx, batch); err != nil {
		d.Log.Error("the virtual IPs could not be brought up to date, trying again", "error", err)
		return err
	}
	d.Names.Change(d.names.Update(batch), batch.Full)
	d.Edge.ServicesChanged(batch)
	return nil
}
