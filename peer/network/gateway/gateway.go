// Package gateway is the ingress controller of one node. It watches Ingresses and Gateway API objects, compiles them into a routing table (package
// compile), and sends that to the reverse proxy peer-gateway, which outlives the peer. One peer writes the objects' status and events: see [Writer].
package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/visitors"
	"shoal/mesh/gateway/table"
	"shoal/mesh/services"
	"shoal/mesh/vip"
	"shoal/peer/network/gateway/acme"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/state/setting"
	"shoal/placement/pool"
)

// Config is what a gateway needs of its peer.
type Config struct {
	Host *consensus.Host
	// Node is this host's, as its virtual IPs know it. Its addresses are where clients come.
	Node vip.Node
	// Proxy leads the ports of the node's addresses to the program, and knows the Services.
	Proxy *vip.Proxy
	// Balancers are the Services of type LoadBalancer, which have ports of the same addresses.
	Balancers *feed.Latest[[]*corev1.Service]
	// Addresses are those that Gateways have for themselves, out of a pool.
	Addresses *feed.Latest[records.Addresses]
	// Client reads Secrets and ConfigMaps.
	Client kubernetes.Interface
	Peer   Peer
	// Program is what serves.
	Program Program
	// StateFile remembers the ports until the host is started anew.
	StateFile string
	// Domain is the cluster domain.
	Domain string
	Log    *slog.Logger
}

// Peer is the peer that a gateway belongs to.
type Peer interface {
	// ACME says whether certificates that are missing are ordered.
	ACME(ctx context.Context) (setting.ACMEConfig, error)
	// Adopted says which classes of Ingresses are served that another controller had.
	Adopted(ctx context.Context) (setting.IngressConfig, error)
	// GatewaySettings are the trusted proxies, the default certificate and the like.
	GatewaySettings(ctx context.Context) (setting.GatewayConfig, error)
	// HostSeniority is the order in which namespaces claimed hostnames.
	HostSeniority(ctx context.Context) (compile.Seniority, error)
	// PortsChanged is called when the ports that the node serves are others.
	PortsChanged()
	// Leaves reports whether the peer leaves its cluster for good. Then the program ends with it.
	Leaves() bool
}

// Program takes tables and serves them.
type Program interface {
	// Apply makes a table all that is served, and starts the program if need be. Faults are what it cannot carry out, each with its place.
	Apply(ctx context.Context, t table.Table) (faults []string, err error)
	// Idle says that there is nothing to serve: the program ends.
	Idle() error
	// Ended receives when the program has ended by itself.
	Ended() <-chan struct{}
	// KillIfHung kills the process whenever it stops responding, until ctx ends. Unresponsive is how long it has not responded.
	KillIfHung(ctx context.Context)
	Unresponsive() time.Duration
}

// Gateway is the loop of one host.
type Gateway struct {
	Config
	// Outcomes are what became of the objects, for the peer that writes it down.
	Outcomes feed.Latest[Outcomes]
	// Claims are what Gateways ask of the pool.
	Claims feed.Latest[[]pool.Claim]
	// Wanted are the certificates to order.
	Wanted feed.Latest[[]compile.Wanted]

	queue    *feed.Queue
	contents *contents
	ports    ports // the loop's, after Open
	// asked are the Services that the table depends on; nil while a table is compiled, when any Service may be one.
	asked atomic.Pointer[map[types.NamespacedName]bool]
	again atomic.Bool // something that no feed tells has changed
	// seniorityRead is false while seniority may be outdated. That record grows with the hostnames, so it is not read for every table.
	seniorityRead atomic.Bool

	// What follows belongs to the loop.
	known      known
	seniority  compile.Seniority
	namespaces func() // begins to follow them; nil once it has
	wanted     string // what Wanted was told
}

// Outcomes are what one peer knows about all objects that gateways serve.
type Outcomes struct {
	compile.Result
	// Cluster is what was compiled.
	Cluster compile.Cluster
}

// Open takes up the ports that a predecessor on this host has served, so that they are not closed for a moment. Call it before the first Sync of
// the virtual IPs.
func Open(ctx context.Context, config Config) *Gateway {
	g := &Gateway{
		Config: config, queue: feed.NewQueue(), known: newKnown(),
		ports: ports{inner: config.Node.Gateways(), file: config.StateFile, led: map[front]int{}, datagrams: map[front]bool{}},
	}
	g.ports.unused = g.unused
	g.ports.direct = g.directAddresses(config.Node)
	g.contents = newContents(config.Client, g.wake, config.Log)
	g.asked.Store(&map[types.NamespacedName]bool{})
	if err := g.ports.load(); err != nil {
		g.Log.Warn("cannot read the gateway's saved ports", "error", err)
	}
	if err := g.lead(ctx); err != nil {
		g.Log.Warn("cannot restore the gateway's ports yet", "error", err)
	}
	return g
}

func (g *Gateway) wake() {
	g.again.Store(true)
	g.queue.Wake()
}

// ServicesChanged tells of Services and endpoints that the data plane has taken in.
func (g *Gateway) ServicesChanged(batch services.Batch) {
	asked := g.asked.Load()
	needed := func(key types.NamespacedName) bool { return (*asked)[key] }
	if asked == nil || len(*asked) > 0 && (batch.Full || slices.ContainsFunc(batch.Touched(), needed)) {
		g.wake()
	}
}

// RoutesTo reports whether the table needs a Service of a namespace.
func (g *Gateway) RoutesTo(namespace string) bool {
	asked := g.asked.Load()
	if asked == nil {
		return true // a table is being compiled
	}
	for key := range *asked {
		if key.Namespace == namespace {
			return true
		}
	}
	return false
}

// SettingsChanged reports that a record that Peer reads may have changed, or the set of live nodes.
func (g *Gateway) SettingsChanged() {
	g.seniorityRead.Store(false)
	g.wake()
}

// ContentChanged tells of a Secret or ConfigMap that has changed or is gone.
func (g *Gateway) ContentChanged(kind, namespace, name string) {
	g.contents.forget(contentKey{kind, types.NamespacedName{Namespace: namespace, Name: name}})
}

// kinds are the prefixes of what gateways serve, in data shards and in the meta shard.
var (
	dataKinds = []string{feed.Ingresses, feed.Gateways}
	metaKinds = []string{feed.IngressClasses, feed.Gateways}
)

// Run serves until ctx ends. The program goes on afterwards.
func (g *Gateway) Run(ctx context.Context) error {
	defer g.Balancers.Follow(g.queue)()
	defer g.Addresses.Follow(g.queue)()
	shards, err := feed.AwaitDataShards(ctx, g.Host)
	if err != nil {
		return nil // the peer is being stopped
	}
	group, ctx := errgroup.WithContext(ctx)
	follow := func(shard uint64, prefixes []string) {
		for _, prefix := range prefixes {
			f := &feed.Feed{Host: g.Host, Shard: shard, Prefix: prefix, Log: g.Log, Apply: g.queue.From(shard, prefix)}
			if prefix == feed.Gateways {
				f.Filter = feed.Filter{Key: servedKind, Decode: decode}
			}
			group.Go(func() error { return f.Run(ctx) })
		}
	}
	follow(consensus.MetaShard, metaKinds)
	g.namespaces = func() { follow(consensus.MetaShard, []string{feed.Namespaces}) }
	for _, shard := range shards {
		follow(shard, dataKinds)
	}
	group.Go(func() error {
		return feed.NewDataShards(ctx, g.Host, shards, func(shard uint64) { follow(shard, dataKinds) })
	})
	group.Go(func() error { return g.contents.run(ctx) })
	group.Go(func() error { g.Program.KillIfHung(ctx); return nil })
	group.Go(func() error { return g.loop(ctx, len(metaKinds)+len(shards)*len(dataKinds)) })
	err = group.Wait()
	if g.Peer.Leaves() {
		return errors.Join(err, g.Program.Idle())
	}
	return err
}

// retryAfter is when something that did not work is tried again, longestPause when it never works.
const (
	retryAfter   = time.Second
	longestPause = 30 * time.Second
	// lookEvery is how often it is looked whether somebody else has come to want the ports of HTTP/3.
	lookEvery = 10 * time.Second
)

// loop changes nothing until all lists are there once: what a predecessor serves is better than half of the new table.
func (g *Gateway) loop(ctx context.Context, feeds int) error {
	changed, pause := false, retryAfter
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
			if g.ports.othersCame() {
				g.wake()
			}
			continue
		case <-g.Program.Ended():
			if len(g.ports.led) > 0 {
				g.Log.Warn("the gateway process exited, restarting it")
				g.wake()
			}
			continue
		case <-g.queue.Woken():
		}
		for _, c := range g.queue.Take() {
			g.known.take(c.Object, c.Gone)
			changed = changed || g.known.matters(c.Object)
		}
		if len(g.known.gateways)+len(g.known.ingresses) > 0 && g.namespaces != nil {
			// Listeners select namespaces by their labels, and access logs need their UIDs.
			g.namespaces()
			g.namespaces = nil
			feeds++
		}
		_, balancers := g.Balancers.Get()
		_, addresses := g.Addresses.Get()
		if g.queue.ListsTaken() < feeds || balancers == 0 || addresses == 0 {
			continue
		}
		if changed = g.again.Swap(false) || changed || balancers != g.ports.balancersAt || addresses != g.ports.addressesAt; !changed {
			continue
		}
		if err := g.sync(ctx); err != nil && ctx.Err() == nil {
			g.Log.Error("cannot update the gateway, retrying", "error", err, "in", pause)
			time.AfterFunc(pause, g.wake)
			pause = min(2*pause, longestPause)
			continue
		}
		changed, pause = false, retryAfter
	}
}

// sync compiles everything anew and has it served.
func (g *Gateway) sync(ctx context.Context) error {
	asked := map[types.NamespacedName]bool{}
	ask := g.contents.begin()
	cluster := g.known.cluster()
	cluster.Node, cluster.Taken, cluster.Objects = g.Proxy.Node(), g.taken(), needed{ask, g.Proxy, asked}
	cluster.Domain = g.Domain
	g.own(&cluster)
	certifying, err := g.Peer.ACME(ctx)
	if err != nil {
		return err
	}
	adopted, err := g.Peer.Adopted(ctx)
	if err != nil {
		return err
	}
	settings, err := g.Peer.GatewaySettings(ctx)
	if err != nil {
		return err
	}
	if !g.seniorityRead.Swap(true) {
		if g.seniority, err = g.Peer.HostSeniority(ctx); err != nil {
			g.seniorityRead.Store(false)
			return err
		}
	}
	cluster.Seniority = g.seniority
	cluster.Adopted, cluster.TrustedProxies = adopted.Classes, settings.TrustedProxies
	cluster.HSTS, cluster.ExternalNames = settings.HSTSHeader(), settings.ExternalNames
	cluster.DefaultCertificate.Namespace, cluster.DefaultCertificate.Name, _ = strings.Cut(settings.DefaultCertificate, "/")
	if cluster.Orders = certifying.Email != ""; cluster.Orders {
		if answers, err := ask.Secret(acme.ChallengesSecret); err == nil {
			cluster.Challenges = acme.Challenges(answers)
		}
		if names, err := ask.Secret(acme.DNSSecret); err == nil {
			cluster.Wildcards = acme.Namespaces(names)
		}
	}
	g.asked.Store(nil) // a Service that the new table is the first to need may change just after it was read
	result := compile.Compile(cluster)
	g.asked.Store(&asked)
	if ask.end() {
		return nil // until everything has been read, it stays as it is
	}
	g.ports.direct = g.directAddresses(cluster.Node)
	g.ports.choose(result.Table.Listeners)
	bound := g.ports.bind(result.Table)
	bound.ProxyProtocol = settings.ProxyProtocol
	faults, err := g.apply(ctx, bound)
	if rest := result.Note(&bound, faults); len(rest) > 0 {
		g.Log.Warn("the gateway rejected part of its routing table", "problems", rest)
	}
	g.claim(result, cluster)
	g.Outcomes.Set(Outcomes{Result: result, Cluster: cluster})
	if order := fmt.Sprint(certifying, wantedText(result.Wanted)); order != g.wanted {
		g.wanted = order
		g.Wanted.Set(result.Wanted)
	}
	return err
}

// needed is compile.Objects, and notes what a table needs.
type needed struct {
	*asking
	proxy    *vip.Proxy
	services map[types.NamespacedName]bool
}

// Service implements compile.Objects.
func (n needed) Service(key types.NamespacedName) (services.Service, bool) {
	n.services[key] = true
	return n.proxy.Service(key)
}

func wantedText(all []compile.Wanted) string {
	var text strings.Builder
	for _, w := range all {
		fmt.Fprintln(&text, w.Secret, w.Hosts, w.Missing, w.Contested, w.Retry)
	}
	return text.String()
}

// apply has the program serve a table, and leads clients there once it does.
func (g *Gateway) apply(ctx context.Context, t table.Table) (faults []string, err error) {
	if len(t.Listeners) == 0 {
		return nil, errors.Join(g.lead(ctx), g.Program.Idle())
	}
	faults, err = g.Program.Apply(ctx, t)
	if failed := (BindError{}); errors.As(err, &failed) {
		g.ports.avoid(failed)
	} else if err != nil {
		return faults, err
	} else {
		g.ports.unbound = nil
	}
	return faults, errors.Join(err, g.lead(ctx))
}

// directAddresses are the IPv6 addresses at which the gateway listens itself, because an IPv4 cluster has no rules for them.
func (g *Gateway) directAddresses(node vip.Node) []netip.Addr {
	if slices.ContainsFunc(g.ports.inner, netip.Addr.Is6) {
		return nil
	}
	return slices.DeleteFunc(node.Extra(), netip.Addr.Is4)
}

// owner is whose ports they are among the pods' host ports.
const owner = "gateway"

// lead leads the ports of the node's addresses to those of the program.
func (g *Gateway) lead(ctx context.Context) error {
	fronts := g.ports.fronts()
	if err := g.Proxy.SetHostPorts(ctx, owner, fronts); err != nil {
		return err
	}
	before := g.ports.reported
	g.ports.reported = fronts
	if g.ports.save() || !slices.Equal(before, fronts) {
		g.Peer.PortsChanged()
	}
	return nil
}

// unused reports whether neither a Service, nor a pod, nor a program of the host has a port of the node's addresses by UDP.
func (g *Gateway) unused(f front) bool {
	if f.At != "" {
		return true // it is the Gateway's alone
	}
	if g.Proxy.Taken(owner, vip.UDP, uint16(f.Port)) {
		return false
	}
	for _, address := range g.Node.Own() {
		socket, err := net.ListenPacket("udp", netip.AddrPortFrom(address, uint16(f.Port)).String())
		if errors.Is(err, syscall.EADDRINUSE) {
			return false
		}
		if err == nil {
			socket.Close()
		}
	}
	return true
}

// taken are the ports that are not for gateways, with who has them. What only this host uses is not among them: others may serve it (see records.GatewayPortsAnnotation).
func (g *Gateway) taken() map[int]string {
	taken := map[int]string{}
	var balancers []*corev1.Service
	balancers, g.ports.balancersAt = g.Balancers.Get()
	for _, service := range balancers {
		here := slices.ContainsFunc(service.Status.LoadBalancer.Ingress, func(in corev1.LoadBalancerIngress) bool {
			address, err := netip.ParseAddr(in.IP)
			return err == nil && (slices.Contains(g.Node.IPs, address) || address == g.Node.Public)
		})
		// A node that is withdrawn or unhealthy still serves the Service.
		here = here || visitors.IsOnNodes(service) && service.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal &&
			g.Proxy.Node().Entry.Open
		for _, port := range service.Spec.Ports {
			// What the gateway has it keeps: should both have taken a port at the same moment, the Service's leader gives way.
			if here && port.Protocol != corev1.ProtocolUDP && g.ports.led[front{Port: int(port.Port)}] == 0 {
				taken[int(port.Port)] = "it is taken by Service " + service.Namespace + "/" + service.Name
			}
		}
	}
	for _, port := range g.Node.Reserved {
		taken[int(port)] = "it is reserved for the nodes"
	}
	return taken
}
