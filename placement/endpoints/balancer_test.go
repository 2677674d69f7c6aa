package endpoints

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/visitors"
	"shoal/placement"
	"shoal/placement/internal/world"
	"shoal/placement/pool"
)

// outerNode is a ready node at 192.0.2.NUMBER whose host already uses these ports.
func outerNode(number int, ports string) *corev1.Node {
	n := makeNode(fmt.Sprint("n", number), corev1.ConditionTrue)
	n.Annotations = map[string]string{placement.HostPortsAnnotation: ports}
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: fmt.Sprint("192.0.2.", number)}}
	return n
}

func balancer(name string, port int32, edits ...func(*corev1.Service)) *corev1.Service {
	return makeService(append([]func(*corev1.Service){func(s *corev1.Service) {
		s.Name, s.Spec.Type, s.Spec.Ports[0].Port = name, corev1.ServiceTypeLoadBalancer, port
	}}, edits...)...)
}

// leader is a shard's leader that also knows the other shards' Services of type LoadBalancer.
type leader struct {
	*world.World
	elsewhere []*corev1.Service
	deaf      bool // knows nothing of other shards
}

// settle plans dirty Services until none is left, and returns how many Services were written.
func (l *leader) settle(t *testing.T) (written int) {
	t.Helper()
	for range 10 {
		if !l.deaf {
			all := slices.Clone(l.elsewhere)
			for _, svc := range l.View.Services.All() {
				if svc.Spec.Type == corev1.ServiceTypeLoadBalancer {
					all = append(all, svc)
				}
			}
			l.View.LearnBalancers(all)
		}
		refs := l.View.TakeDirty()
		if len(refs) == 0 {
			return written
		}
		for _, ref := range refs {
			if ref.Kind == placement.KindService {
				written += l.plan(t, ref.NamespacedName)
			}
		}
	}
	t.Fatal("the plans do not come to an end")
	return 0
}

func (l *leader) plan(t *testing.T, service types.NamespacedName) (written int) {
	t.Helper()
	p := Plan(l.View, service, l.Now)
	for _, change := range p.Changes {
		if _, ok := change.Object.(*corev1.Service); ok {
			written++
		}
	}
	if err := l.Apply(p); err != nil {
		t.Fatal(err)
	}
	return written
}

// has returns the addresses of a Service.
func (l *leader) has(t *testing.T, name string) string {
	t.Helper()
	svc, ok := l.View.Services.Get("default", name)
	if !ok {
		t.Fatalf("no Service %s", name)
	}
	return strings.Join(ingressOf(svc), " ")
}

// TestBalancerHasTheReadyNodes plays a sequence of changes and checks the addresses after each.
func TestBalancerHasTheReadyNodes(t *testing.T) {
	l := &leader{World: world.New(), deaf: true}
	put := func(objects ...placement.Object) func() {
		return func() {
			for _, o := range objects {
				l.Put(o)
			}
		}
	}
	unready, excluded, bare := outerNode(2, ""), outerNode(2, ""), outerNode(2, "")
	unready.Status.Conditions[0].Status = corev1.ConditionFalse
	excluded.Labels[corev1.LabelNodeExcludeBalancers] = ""
	bare.Annotations = nil
	for _, step := range []struct {
		what string
		do   func()
		want string
	}{
		{"nothing is known of other shards", put(outerNode(1, "tcp/22"), outerNode(2, ""), balancer("web", 80)), ""},
		{"now it is", func() { l.deaf = false }, "192.0.2.1 192.0.2.2"},
		{"a node is not ready", put(unready), "192.0.2.1"},
		{"it is back", put(outerNode(2, "")), "192.0.2.1 192.0.2.2"},
		{"its host takes the port", put(outerNode(2, "tcp/80,udp/53")), "192.0.2.1"},
		{"another protocol does not matter", put(outerNode(2, "udp/80")), "192.0.2.1 192.0.2.2"},
		{"it is left out", put(excluded), "192.0.2.1"},
		{"it has no annotations", put(bare), "192.0.2.1"},
		{"one joins", put(outerNode(3, "")), "192.0.2.1 192.0.2.3"},
		{"only nodes with ready endpoints", func() {
			l.Put(makePod(1, "n3", true))
			l.Put(makePod(2, "n1", false))
			svc, _ := l.View.Services.Get("default", "web")
			svc = svc.DeepCopy()
			svc.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
			l.Put(svc)
		}, "192.0.2.3"},
		{"the endpoint moves", func() {
			l.Remove(makePod(1, "n3", true))
			l.Put(makePod(2, "n1", true))
		}, "192.0.2.1"},
		{"all nodes are others", func() {
			for i := 1; i <= 3; i++ {
				l.Remove(outerNode(i, ""))
			}
			l.Put(outerNode(4, ""))
			l.Put(makePod(2, "n4", true))
		}, "192.0.2.4"},
	} {
		step.do()
		l.settle(t)
		if got := l.has(t, "web"); got != step.want {
			t.Errorf("%s: it has %q, want %q", step.what, got, step.want)
		}
		if again := l.plan(t, webKey); again != 0 {
			t.Errorf("%s: %d writes although nothing has changed", step.what, again)
		}
	}
	if !slices.Contains(l.Events, "EnsuredLoadBalancer: Ensured load balancer") {
		t.Errorf("events %q", l.Events)
	}
}

func TestBalancerHasPublicAddresses(t *testing.T) {
	l := &leader{World: world.New()}
	l.Put(outerNode(1, ""))
	l.Put(outerNode(2, ""))
	l.Put(balancer("web", 80))
	l.settle(t)
	translated := outerNode(2, "")
	translated.Status.Addresses = append(translated.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeExternalIP, Address: "203.0.113.7"})
	l.Put(translated)
	l.settle(t)
	if got, want := l.has(t, "web"), "192.0.2.1 203.0.113.7"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBalancerPortsAreRefused(t *testing.T) {
	elsewhere := balancer("shop", 80, func(s *corev1.Service) { s.Namespace = "other" })
	elsewhere.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1", IPMode: new(corev1.LoadBalancerIPModeProxy)}}
	for name, c := range map[string]struct {
		service *corev1.Service
		others  []*corev1.Service // in other shards
		event   string
	}{
		"SSH":                  {balancer("web", 22), nil, "port tcp/22 belongs to the nodes, for SSH"},
		"one of several":       {balancer("web", 80, func(s *corev1.Service) { s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Port: 22}) }), nil, "tcp/22"},
		"the peers' own":       {balancer("web", 7443), nil, "port tcp/7443 is in use on every node"},
		"a node port":          {balancer("web", 30080), nil, "port 30080 is one of the node ports, 30000-32767"},
		"of another's Service": {balancer("web", 80), []*corev1.Service{elsewhere}, "port tcp/80 is taken by Service other/shop"},
	} {
		t.Run(name, func(t *testing.T) {
			l := &leader{World: world.New(), elsewhere: c.others}
			for _, o := range []placement.Object{outerNode(1, "tcp/22,tcp/7443"), outerNode(2, "tcp/7443"), c.service} {
				l.Put(o)
			}
			l.settle(t)
			if got := l.has(t, "web"); got != "" {
				t.Errorf("it has %s", got)
			}
			if len(l.Events) == 0 || !strings.HasPrefix(l.Events[0], "SyncLoadBalancerFailed: Error syncing load balancer: ") || !strings.Contains(l.Events[0], c.event) {
				t.Errorf("events %q, want %q", l.Events, c.event)
			}
		})
	}
}

// Of two Services with the same port, the older one gets the addresses, and the other one gets them when the first is gone. An older
// Service never takes the port from one that already has it.
func TestBalancersShareNoPort(t *testing.T) {
	l := &leader{World: world.New()}
	l.Put(outerNode(1, ""))
	l.Put(balancer("b", 80))
	l.Put(balancer("a", 80, func(s *corev1.Service) { s.Spec.Type = corev1.ServiceTypeClusterIP }))
	l.Put(balancer("dns", 80, func(s *corev1.Service) { s.Spec.Ports[0].Protocol = corev1.ProtocolUDP }))
	l.settle(t)
	l.Put(balancer("a", 80)) // sorts before b, but claims the port later
	l.Put(balancer("c", 80))
	l.settle(t)
	expect := func(want map[string]string) {
		t.Helper()
		for name, address := range want {
			if got := l.has(t, name); got != address {
				t.Errorf("%s has %q, want %q", name, got, address)
			}
		}
	}
	expect(map[string]string{"b": "192.0.2.1", "dns": "192.0.2.1", "a": "", "c": ""})
	l.Remove(balancer("b", 80))
	l.settle(t)
	expect(map[string]string{"dns": "192.0.2.1", "a": "192.0.2.1", "c": ""})
}

func TestAddressesOfOthersStay(t *testing.T) {
	with := func(mode corev1.LoadBalancerIPMode, ip string) func(*corev1.Service) {
		return func(s *corev1.Service) {
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: ip, IPMode: &mode}}
		}
	}
	wish := func(s *corev1.Service) { s.Spec.LoadBalancerIP = "198.51.100.7" } //nolint:staticcheck // see wantsNodes
	for name, c := range map[string]struct {
		service *corev1.Service
		want    string
	}{
		"a class":                       {balancer("web", 80, func(s *corev1.Service) { s.Spec.LoadBalancerClass = new("example.com/lb") }), ""},
		"a wish":                        {balancer("web", 80, wish), ""},
		"another's address":             {balancer("web", 80, with(corev1.LoadBalancerIPModeVIP, "198.51.100.7")), "198.51.100.7"},
		"another's proxy":               {balancer("web", 80, with(corev1.LoadBalancerIPModeProxy, "198.51.100.7")), "198.51.100.7"},
		"a node's, given by another":    {balancer("web", 80, with(corev1.LoadBalancerIPModeVIP, "192.0.2.1")), "192.0.2.1"},
		"ours, without the annotation":  {balancer("web", 80, with(corev1.LoadBalancerIPModeProxy, "192.0.2.1")), "192.0.2.1 192.0.2.2"},
		"ours, and now there is a wish": {balancer("web", 80, with(corev1.LoadBalancerIPModeProxy, "192.0.2.1"), wish), ""},
	} {
		t.Run(name, func(t *testing.T) {
			l := &leader{World: world.New()}
			for _, o := range []placement.Object{outerNode(1, ""), outerNode(2, ""), c.service} {
				l.Put(o)
			}
			l.settle(t)
			if got := l.has(t, "web"); got != c.want {
				t.Errorf("it has %q, want %q", got, c.want)
			}
		})
	}
}

// TestBalancerHasItsIPVersions: a Service lists only the node addresses of its own IP families.
func TestBalancerHasItsIPVersions(t *testing.T) {
	four, six := corev1.IPv4Protocol, corev1.IPv6Protocol
	at := func(number int, addresses ...string) *corev1.Node {
		n := outerNode(number, "tcp/22")
		n.Status.Addresses = nil
		for _, address := range addresses {
			n.Status.Addresses = append(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: address})
		}
		return n
	}
	for _, c := range []struct {
		families []corev1.IPFamily
		nodes    []*corev1.Node
		want     string
		event    string
	}{
		{[]corev1.IPFamily{four}, []*corev1.Node{at(1, "192.0.2.1", "2001:db8::1"), at(2, "192.0.2.2")}, "192.0.2.1 192.0.2.2", ""},
		{[]corev1.IPFamily{six}, []*corev1.Node{at(1, "192.0.2.1", "2001:db8::1"), at(2, "192.0.2.2")}, "2001:db8::1", ""},
		{[]corev1.IPFamily{six, four}, []*corev1.Node{at(1, "192.0.2.1", "2001:db8::1"), at(2, "192.0.2.2")}, "192.0.2.1 192.0.2.2 2001:db8::1", ""},
		{[]corev1.IPFamily{four, six}, []*corev1.Node{at(1, "2001:db8::1")}, "2001:db8::1", ""},
		{[]corev1.IPFamily{four}, []*corev1.Node{at(1, "2001:db8::1")}, "", "the Service has IPv4 addresses only, and the nodes have none"},
	} {
		l := &leader{World: world.New()}
		l.Put(balancer("web", 80, func(s *corev1.Service) { s.Spec.IPFamilies = c.families }))
		for _, n := range c.nodes {
			l.Put(n)
		}
		l.settle(t)
		if got := l.has(t, "web"); got != c.want || !strings.Contains(strings.Join(l.Events, " "), c.event) {
			t.Errorf("%s: it has %q, want %q; events %q", c.families, got, c.want, l.Events)
		}
		if again := l.plan(t, webKey); again != 0 {
			t.Errorf("%s: %d writes although nothing has changed", c.families, again)
		}
	}
}

func TestManyNodesAreNotAllNamed(t *testing.T) {
	l := &leader{World: world.New()}
	for i := 1; i <= 2*maxNodeAddresses; i++ {
		l.Put(outerNode(i, ""))
	}
	l.Put(balancer("web", 80))
	l.settle(t)
	svc, _ := l.View.Services.Get("default", "web")
	if n := len(svc.Status.LoadBalancer.Ingress); n != maxNodeAddresses {
		t.Errorf("%d addresses, want %d", n, maxNodeAddresses)
	}
}

// TestAPoolGoesBeforeTheNodes plays a sequence of changes. With a pool, Services have only their allocated addresses, even
// if they use the same port.
func TestAPoolGoesBeforeTheNodes(t *testing.T) {
	l := &leader{World: world.New()}
	for _, o := range []placement.Object{outerNode(1, "tcp/22"), balancer("web", 80), balancer("shop", 80), balancer("ssh", 22)} {
		l.Put(o)
	}
	given := func(pooled bool, of ...string) func() {
		return func() {
			g := placement.Given{Pooled: pooled, Of: map[types.NamespacedName][]string{}}
			for i := 0; i < len(of); i += 2 {
				g.Of[types.NamespacedName{Namespace: "default", Name: of[i]}] = strings.Fields(of[i+1])
			}
			l.View.LearnGiven(g)
		}
	}
	for _, step := range []struct {
		what string
		do   func()
		want string // of web, shop and ssh
	}{
		{"no pool", func() {}, "|192.0.2.1|"},
		{"there is one", given(true), "||"},
		{"two are given", given(true, "web", "10.9.0.1", "ssh", "10.9.0.2"), "10.9.0.1||10.9.0.2"},
		{"a file replaces one", func() {
			l.Put(balancer("web", 80, func(s *corev1.Service) { s.Status.LoadBalancer.Ingress = ip("10.9.0.1") }))
		}, "10.9.0.1||10.9.0.2"},
		{"it gets another", given(true, "web", "10.9.0.7", "ssh", "10.9.0.2"), "10.9.0.7||10.9.0.2"},
		{"it gets one of IPv6, too", given(true, "web", "10.9.0.7 2001:db8::7", "ssh", "10.9.0.2"), "10.9.0.7 2001:db8::7||10.9.0.2"},
		{"the pool is taken away", given(false), "192.0.2.1||"}, // the port goes to the Service that had addresses
	} {
		step.do()
		l.settle(t)
		if got := l.has(t, "web") + "|" + l.has(t, "shop") + "|" + l.has(t, "ssh"); got != step.want {
			t.Errorf("%s: they have %q, want %q", step.what, got, step.want)
		}
		if again := l.plan(t, webKey); again != 0 {
			t.Errorf("%s: %d writes although nothing has changed", step.what, again)
		}
	}
}

func ip(text string) []corev1.LoadBalancerIngress {
	return []corev1.LoadBalancerIngress{{IP: text, IPMode: new(corev1.LoadBalancerIPModeVIP)}}
}

func TestClaims(t *testing.T) {
	node := map[netip.Addr]string{netip.MustParseAddr("192.0.2.1"): "n1"}
	for name, c := range map[string]struct {
		service *corev1.Service
		given   string
		want    string
	}{
		"new":               {balancer("web", 80), "", "any"},
		"a wish":            {balancer("web", 80, func(s *corev1.Service) { s.Spec.LoadBalancerIP = "10.9.0.4" }), "", "10.9.0.4"}, //nolint:staticcheck // see Claims
		"a class":           {balancer("web", 80, func(s *corev1.Service) { s.Spec.LoadBalancerClass = new("example.com/lb") }), "", "none"},
		"another type":      {makeService(), "", "none"},
		"another's address": {balancer("web", 80, func(s *corev1.Service) { s.Status.LoadBalancer.Ingress = ip("198.51.100.7") }), "", "none"},
		"the one it has":    {balancer("web", 80, func(s *corev1.Service) { s.Status.LoadBalancer.Ingress = ip("10.9.0.1") }), "10.9.0.1", "any"},
		"a node's, till now": {balancer("web", 80, func(s *corev1.Service) {
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1", IPMode: new(corev1.LoadBalancerIPModeProxy)}}
		}), "", "any"},
	} {
		got := "none"
		owner := pool.Owner{Kind: ServiceKind, Namespace: c.service.Namespace, Name: c.service.Name}
		for _, claim := range Claims([]*corev1.Service{c.service}, map[pool.Owner][]string{owner: strings.Fields(c.given)}, node) {
			got = cmp.Or(claim.Wish, "any")
			if claim.Owner != owner {
				t.Errorf("%s: it is %s's", name, claim.Owner)
			}
		}
		if got != c.want {
			t.Errorf("%s: it claims %s, want %s", name, got, c.want)
		}
	}
}

// The list of all shards' Services and the shard's own changes arrive separately, in either order.
func TestBalancerGetsAPortThatBecameFree(t *testing.T) {
	releases := map[string]func(*leader, *corev1.Service){
		"deleted": func(l *leader, holder *corev1.Service) { l.Remove(holder) },
		"another port": func(l *leader, holder *corev1.Service) {
			holder.Spec.Ports[0].Port = 81
			l.Put(holder)
		},
		"another type": func(l *leader, holder *corev1.Service) {
			holder.Spec.Type = corev1.ServiceTypeClusterIP
			l.Put(holder)
		},
	}
	for name, release := range releases {
		t.Run(name, func(t *testing.T) {
			l := &leader{World: world.New()}
			l.Put(outerNode(1, ""))
			l.Put(balancer("old", 80))
			l.settle(t)
			l.Put(balancer("new", 80))
			l.settle(t)
			holder, _ := l.View.Services.Get("default", "old")
			successor, _ := l.View.Services.Get("default", "new")
			l.deaf = true
			l.View.LearnBalancers([]*corev1.Service{successor})
			l.settle(t)
			if got := l.has(t, "new"); got != "" {
				t.Fatalf("the successor has %q while the port is taken", got)
			}
			release(l, holder.DeepCopy())
			l.settle(t)
			if got := l.has(t, "new"); got != "192.0.2.1" {
				t.Errorf("the successor has %q", got)
			}
		})
	}
}

func TestBalancerOmitsWithdrawnNodesUnlessThereAreNoOthers(t *testing.T) {
	l := &leader{World: world.New()}
	l.Put(balancer("web", 80))
	for number, want := range []string{"192.0.2.0", "192.0.2.1", "192.0.2.0 192.0.2.1"} {
		node := outerNode(min(number, 1), "")
		node.Spec.Unschedulable = true
		if number != 1 {
			node.Annotations[visitors.WithdrawnAnnotation] = ""
		}
		l.Put(node)
		l.settle(t)
		if got := l.has(t, "web"); got != want {
			t.Errorf("step %d: got %q, want %q", number, got, want)
		}
	}
}
