package endpoints

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/visitors"
	"shoal/placement/internal/world"
	"shoal/placement/pool"
)

var shortAnnotations = map[string]string{
	"ip": "metallb.io/loadBalancerIPs", "key": "metallb.io/allow-shared-ip", "vip": "kube-vip.io/loadbalancerIPs",
	"cilium": "lbipam.cilium.io/sharing-key", "across": "lbipam.cilium.io/sharing-cross-namespace",
}

// parseBalancer reads "NAMESPACE/NAME PORT[/udp] OPTION...". An option is spec=ADDRESS, local=APP, dual, or an annotation with its value.
func parseBalancer(t *testing.T, line string) *corev1.Service {
	t.Helper()
	words := strings.Fields(line)
	number, udp := strings.CutSuffix(words[1], "/udp")
	port, err := strconv.ParseInt(number, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	svc := balancer("", int32(port))
	svc.Namespace, svc.Name, _ = strings.Cut(words[0], "/")
	svc.Annotations = map[string]string{}
	if udp {
		svc.Spec.Ports[0].Protocol = corev1.ProtocolUDP
	}
	for _, option := range words[2:] {
		switch name, value, _ := strings.Cut(option, "="); {
		case name == "spec":
			svc.Spec.LoadBalancerIP = value //nolint:staticcheck // see pool.Requests
		case name == "local":
			svc.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
			svc.Spec.Selector = map[string]string{"app": value}
		case name == "dual":
			svc.Spec.IPFamilies = []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}
		case shortAnnotations[name] != "":
			svc.Annotations[shortAnnotations[name]] = value
		default:
			svc.Annotations[name] = value
		}
	}
	return svc
}

// settleClaims applies plans until nothing changes. It returns the allocations, followed by the messages.
func settleClaims(t *testing.T, s pool.State) string {
	t.Helper()
	for range 4 {
		plan := pool.Assign(s)
		maps.Copy(s.Taken, plan.Give)
		maps.Copy(s.Taken, plan.LetGo)
		maps.DeleteFunc(s.Taken, func(_ netip.Addr, a pool.Allocation) bool { return len(a.Owners()) == 0 })
		if len(plan.Give)+len(plan.LetGo) > 0 {
			continue
		}
		var has, messages []string
		for address, allocation := range s.Taken {
			for _, owner := range allocation.Owners() {
				has = append(has, owner.Name+"="+address.String())
			}
		}
		for _, reasons := range []map[pool.Owner]string{plan.Refused, plan.Kept} {
			for owner, reason := range reasons {
				messages = append(messages, "| "+owner.Name+": "+reason)
			}
		}
		slices.Sort(has)
		slices.Sort(messages)
		return strings.Join(append(has, messages...), " ")
	}
	t.Fatal("the plans do not come to an end")
	return ""
}

// TestRequestsAndSharing plays steps of the form "SERVICE; SERVICE => RESULT". Each step lists all Services, the oldest first. A result that
// has a message is a prefix. "ingress" stands for the ingress-address 10.9.0.1.
func TestRequestsAndSharing(t *testing.T) {
	for name, c := range map[string]struct {
		steps []string
		of06  string // the owner of 10.9.0.1 in a record of 0.6
	}{
		"the annotations": {steps: []string{
			"a/m 80 metallb.universe.tf/loadBalancerIPs=10.9.0.5; a/k 80 vip=10.9.0.4; a/c 80 lbipam.cilium.io/ips=10.9.0.3; " +
				"a/d 80 io.cilium/lb-ipam-ips=10.9.0.2 => c=10.9.0.3 d=10.9.0.2 k=10.9.0.4 m=10.9.0.5",
		}},
		"dual-stack": {steps: []string{"a/web 80 dual ip=2001:DB8::3,10.9.0.3 => web=10.9.0.3 web=2001:db8::3"}},
		"a switch-over": {steps: []string{
			"a/any 80; a/admin 80 ip=10.9.0.5; a/tcp 53 ip=10.9.0.2 key=dns; a/udp 53/udp ip=10.9.0.2 key=dns; ingress => " +
				"admin=10.9.0.5 any=10.9.0.3 ingress-address=10.9.0.1 tcp=10.9.0.2 udp=10.9.0.2",
		}},
		"a request that cannot be granted": {steps: []string{
			"a/web 80 ip=192.0.2.1 => | web: 192.0.2.1 is not in the pool",
			`a/web 80 ip=10.9.0.x => | web: "10.9.0.x" is no address`,
			"a/web 80 ip=2001:db8::3 => | web: 2001:db8::3 is no IPv4 address",
			"a/web 80 vip=0.0.0.0 => | web: 0.0.0.0 requests an address by DHCP",
		}},
		"a late request waits, and is served first": {steps: []string{
			"a/any 80 => any=10.9.0.1",
			"a/any 80; b/web 80 ip=10.9.0.1 => any=10.9.0.1 | web: 10.9.0.1 is taken by Service a/any, which got it first",
			"a/next 80; b/web 80 ip=10.9.0.1 => next=10.9.0.2 web=10.9.0.1",
		}},
		"an edited annotation moves a Service if it can": {steps: []string{
			"a/web 80 => web=10.9.0.1",
			"a/web 80 ip=192.0.2.1 => web=10.9.0.1 | web: The Service requests 192.0.2.1, but keeps 10.9.0.1: 192.0.2.1 is not in the pool",
			"a/web 80 ip=10.9.0.4 => web=10.9.0.4",
			"a/web 80 ip=10.9.0.2 => web=10.9.0.2",
		}},
		"Services exchange their addresses": {steps: []string{
			"a/a 80 ip=10.9.0.1; a/b 80 ip=10.9.0.2; a/c 80 ip=10.9.0.3 => a=10.9.0.1 b=10.9.0.2 c=10.9.0.3",
			"a/a 80 ip=10.9.0.2; a/b 80 ip=10.9.0.2; a/c 80 ip=10.9.0.3 => a=10.9.0.1 b=10.9.0.2 c=10.9.0.3 | a: The Service requests",
			"a/a 80 ip=10.9.0.2; a/b 80 ip=10.9.0.1; a/c 80 ip=10.9.0.3; a/any 80 => a=10.9.0.2 any=10.9.0.4 b=10.9.0.1 c=10.9.0.3",
			"a/a 80 ip=10.9.0.3; a/b 80 ip=10.9.0.2; a/c 80 ip=10.9.0.1 => a=10.9.0.3 b=10.9.0.2 c=10.9.0.1",
		}},
		"an address from 0.6 stays": {of06: "web", steps: []string{
			"a/web 80 ip=10.9.0.2; a/any 80 => any=10.9.0.3 web=10.9.0.1 | web: The Service requests 10.9.0.2, but keeps 10.9.0.1: it got its address before",
			"a/web 80 ip=10.9.0.2 spec=10.9.0.2 => web=10.9.0.2",
		}},
		"an address from 0.6 yields to a new annotation": {of06: "web", steps: []string{
			"a/web 80 ip=10.9.0.2 => web=10.9.0.1 | web: The Service requests",
			"a/web 80 ip=10.9.0.3 => web=10.9.0.3",
		}},
		// https://github.com/kube-vip/kube-vip/issues/600
		"the address outlives its first Service": {steps: []string{
			"a/one 80 vip=10.9.0.2; b/two 81 vip=10.9.0.2 => one=10.9.0.2 two=10.9.0.2",
			"b/two 81 vip=10.9.0.2 => two=10.9.0.2",
		}},
		// https://github.com/kube-vip/kube-vip/issues/1006
		"the same port": {steps: []string{
			"a/one 80 vip=10.9.0.2; a/two 81 vip=10.9.0.2 => one=10.9.0.2 two=10.9.0.2",
			"a/one 80 vip=10.9.0.2; a/two 80 vip=10.9.0.2 => one=10.9.0.2 | two: 10.9.0.2 is taken by Service a/one: both use port tcp/80",
		}},
		// https://github.com/metallb/metallb/issues/788
		"keys": {steps: []string{
			"a/one 80 ip=10.9.0.2; b/two 81 ip=10.9.0.2 key=k => one=10.9.0.2 | two: 10.9.0.2 is taken by Service a/one: sharing needs the same key",
			"a/one 80 ip=10.9.0.2 key=x; b/two 81 ip=10.9.0.2 key=k => one=10.9.0.2 | two: 10.9.0.2 is taken by Service a/one: their sharing keys differ",
			"a/one 80 ip=10.9.0.2 metallb.universe.tf/allow-shared-ip=k; b/two 81 ip=10.9.0.2 key=k => one=10.9.0.2 two=10.9.0.2",
		}},
		"a key without a request": {steps: []string{"a/one 80 key=k; a/two 81 key=k; a/same 80 key=k => one=10.9.0.1 same=10.9.0.2 two=10.9.0.1"}},
		// https://github.com/metallb/metallb/issues/1696
		"the policy Local": {steps: []string{
			"a/one 80 ip=10.9.0.2 key=k local=x; a/two 81 ip=10.9.0.2 key=k local=y => one=10.9.0.2 | two: 10.9.0.2 is taken by Service a/one: both have ext",
			"a/one 80 ip=10.9.0.2 key=k local=x; a/two 81 ip=10.9.0.2 key=k local=x; a/z 82 key=k => one=10.9.0.2 two=10.9.0.2 z=10.9.0.2",
		}},
		"Cilium's namespaces": {steps: []string{
			"a/one 80 spec=10.9.0.2 cilium=k; b/two 81 spec=10.9.0.2 cilium=k across=* => one=10.9.0.2 | two: 10.9.0.2 is taken by Service a/one: each must list",
			"a/one 80 spec=10.9.0.2 cilium=k across=c,b; b/two 81 spec=10.9.0.2 cilium=k across=* => one=10.9.0.2 two=10.9.0.2",
		}},
		"the ingress address": {steps: []string{
			"a/ssh 22 ip=10.9.0.1 key=k => ssh=10.9.0.1",
			"a/ssh 22 ip=10.9.0.1 key=k; ingress; a/z 23 key=k => ingress-address=10.9.0.1 ssh=10.9.0.1 z=10.9.0.2",
			"a/ssh 80 ip=10.9.0.1 key=k; ingress => ingress-address=10.9.0.1 | ssh: 10.9.0.1 is taken by the setting ingress-address: both use port tcp/80",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			ranges, err := pool.Parse("10.9.0.1-10.9.0.5,2001:db8::/126")
			if err != nil {
				t.Fatal(err)
			}
			first := ranges[0].First
			s := pool.State{Pool: ranges, Taken: map[netip.Addr]pool.Allocation{}}
			if c.of06 != "" {
				s.Taken[first] = pool.Allocation{Owner: pool.Owner{Kind: ServiceKind, Namespace: "a", Name: c.of06}}
			}
			for _, step := range c.steps {
				lines, want, _ := strings.Cut(step, " => ")
				s.Claim = nil
				for age, line := range strings.Split(lines, "; ") {
					if line == "ingress" {
						s.Claim = append(s.Claim, pool.Claim{Owner: pool.Ingresses, Family: corev1.IPv4Protocol, Wish: first.String()})
						continue
					}
					svc := parseBalancer(t, line)
					svc.CreationTimestamp = metav1.Unix(int64(age), 0)
					s.Claim = append(s.Claim, ClaimsOf(svc)...)
				}
				got := settleClaims(t, s)
				matches := got == want || strings.Contains(want, "|") && strings.HasPrefix(got, want)
				if !matches {
					t.Fatalf("%s\n got %s\nwant %s", lines, got, want)
				}
			}
		})
	}
}

func TestServiceWithoutRequestWaitsForTheRestOfItsManifest(t *testing.T) {
	created := time.Unix(1000, 0)
	early := parseBalancer(t, "a/any 80")
	early.CreationTimestamp.Time = created
	s := pool.State{
		Pool: pool.Pool{pool.RangeOf(netip.MustParsePrefix("10.9.0.0/29"))}, Taken: map[netip.Addr]pool.Allocation{}, Claim: ClaimsOf(early),
		Now: created.Add(time.Second),
	}
	if plan := pool.Assign(s); len(plan.Give) > 0 || !plan.HeldBack {
		t.Errorf("a second after its creation, the plan is %+v", plan)
	}
	s.Claim = append(s.Claim, ClaimsOf(parseBalancer(t, "a/web 80 ip=10.9.0.1"))...)
	s.Now = created.Add(3 * time.Second)
	if got := settleClaims(t, s); got != "any=10.9.0.2 web=10.9.0.1" {
		t.Error(got)
	}
}

func TestSurplusRequestIsReported(t *testing.T) {
	for line, want := range map[string]string{
		"a/web 80 spec=10.9.0.1 ip=10.9.0.1":    "",
		"a/web 80 spec=10.9.0.1 ip=10.9.0.2":    "requests 10.9.0.2 with metallb.io/loadBalancerIPs, but spec.loadBalancerIP overrides that",
		"a/web 80 ip=2001:db8::1,10.9.0.1":      "requests 2001:db8::1 with metallb.io/loadBalancerIPs, but gets only one address",
		"a/web 80 ip=2001:db8::1,10.9.0.1 dual": "",
	} {
		if got := Surplus(parseBalancer(t, line)); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
}

func TestRequestWithoutAPool(t *testing.T) {
	l := &leader{World: world.New()}
	check := func(name, addresses, event string) {
		t.Helper()
		l.Events = nil
		l.settle(t)
		if got := l.has(t, name); got != addresses || !strings.Contains(fmt.Sprint(l.Events), event) {
			t.Fatalf("%s has %q and the events %q, want %q and %q", name, got, l.Events, addresses, event)
		}
	}
	l.Put(outerNode(1, ""))
	l.Put(parseBalancer(t, "default/new 80 ip=10.9.0.1"))
	check("new", "", "RequestedAddressNotAssigned: The Service requests 10.9.0.1 with metallb.io/loadBalancerIPs, but there is no IP pool. It waits")

	old := parseBalancer(t, "default/old 81 ip=10.9.0.2 "+addressesAnnotation+"=192.0.2.1")
	old.Status.LoadBalancer.Ingress = ip("192.0.2.1")
	l.Put(old)
	check("old", "192.0.2.1", "It keeps the nodes' addresses")

	busy := outerNode(1, "tcp/81")
	busy.Annotations[visitors.GatewayPortsAnnotation] = "81"
	l.Put(busy)
	check("old", "", "port tcp/81 is in use by the built-in gateway")
	l.Put(outerNode(1, ""))
	check("old", "192.0.2.1", "It keeps the nodes' addresses")
}
