package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/internal/testkit/polling"
	"shoal/mesh/announce"
)

// mesh is the namespace that the network's tests share, with the Deployment web: one pod on each peer.
const mesh = "mesh"

func podsReachPods(t *testing.T, c *cluster) {
	c.kubectl(t, "create", "namespace", mesh)
	c.apply(t, mesh, web("web", 3, "first"))
	pods := c.readyPods(t, soon, mesh, "app=web", 3)
	nodes := sets.New[string]()
	for _, pod := range pods {
		nodes.Insert(pod.Spec.NodeName)
	}
	if len(nodes) != 3 {
		t.Fatalf("the pods were spread over %v", nodes)
	}
	for _, from := range pods {
		for _, to := range pods {
			out := c.kubectl(t, "-n", mesh, "exec", from.Name, "--", "e2e", "get", "http://"+to.Status.PodIP+":8080/")
			wants(t, out, to.Name+" first")
		}
	}
	// Large packets too: the tunnel's MTU must be right.
	for _, to := range pods[1:] {
		out := c.kubectl(t, "-n", mesh, "exec", pods[0].Name, "--", "sh", "-c", "e2e get 'http://"+to.Status.PodIP+":8080/bytes?n=3000000' | wc -c")
		if strings.TrimSpace(out) != "3000000" {
			t.Errorf("%s bytes of 3000000 came from %s", strings.TrimSpace(out), to.Spec.NodeName)
		}
	}
}

func serviceAnswers(t *testing.T, c *cluster) {
	c.apply(t, mesh, "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}}")
	vip := c.serviceIP(t, mesh, "web")
	port := c.kubectl(t, "-n", mesh, "get", "service", "web", "-o", "jsonpath={.spec.ports[0].nodePort}")
	pods := c.readyPods(t, soon, mesh, "app=web", 3)
	for n, peer := range c.Peers {
		c.answers(t, "the virtual IP from "+peer.Name, peer.Host, vip+":80", "first")
		c.answers(t, "the node port of "+peer.Name+" from a client", c.Outside, net.JoinHostPort(peer.Address, port), "first")
		if err := c.Outside.RouteServices(peer); err != nil {
			t.Fatal(err)
		}
		c.answers(t, "the virtual IP from a client by way of "+peer.Name, c.Outside, vip+":80", "first")
		wants(t, c.kubectl(t, "-n", mesh, "exec", pods[n].Name, "--", "e2e", "get", "http://web/"), "first")
		wants(t, c.kubectl(t, "-n", mesh, "exec", pods[n].Name, "--", "e2e", "get", "http://web.mesh.svc.cluster.local/"), "first")
	}
	// Every pod gets its share, also of those on other peers.
	answered := sets.New[string]()
	polling.Until(t, often, soon, "all three pods have answered", func(ctx context.Context) error {
		body, err := c.Peers[0].Host.Fetch(ctx, "http://"+vip+"/")
		if err != nil {
			return err
		}
		answered.Insert(strings.Fields(body)[0])
		if len(answered) < 3 {
			return fmt.Errorf("so far %v", sets.List(answered))
		}
		return nil
	})
}

// secondVersionAnswers asks pods and their Service on other peers at their IPv6 addresses.
func secondVersionAnswers(t *testing.T, c *cluster) {
	c.kubectl(t, "-n", mesh, "patch", "service", "web", "-p", `{"spec": {"ipFamilyPolicy": "RequireDualStack"}}`)
	vip := c.kubectl(t, "-n", mesh, "get", "service", "web", "-o", "jsonpath={.spec.clusterIPs[1]}")
	pods := c.readyPods(t, soon, mesh, "app=web", 3)
	for i, from := range pods {
		to := pods[(i+1)%len(pods)]
		if len(to.Status.PodIPs) != 2 {
			t.Fatalf("%s has %v", to.Name, to.Status.PodIPs)
		}
		wants(t, c.kubectl(t, "-n", mesh, "exec", from.Name, "--", "e2e", "get", "http://["+to.Status.PodIPs[1].IP+"]:8080/"), to.Name+" first")
	}
	for _, peer := range c.Peers {
		c.answers(t, "the IPv6 address of a Service from "+peer.Name, peer.Host, net.JoinHostPort(vip, "80"), "first")
	}
}

// policyHolds isolates the pods of the Deployment web, which are on all peers, and admits those with a label.
func policyHolds(t *testing.T, c *cluster) {
	c.apply(t, mesh, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: friends},
		spec: {podSelector: {matchLabels: {app: web}}, ingress: [{from: [{podSelector: {matchLabels: {role: friend}}}], ports: [{port: 8080}]}]}}`)
	pods := c.readyPods(t, soon, mesh, "app=web", 3)
	reaches := func(from, to int) bool {
		out, err := c.try(t.Context(), "", tools.kubectl, "-n", mesh, "exec", pods[from].Name, "--",
			"sh", "-c", "timeout 1 e2e get http://"+pods[to].Status.PodIP+":8080/ || echo silence")
		if err != nil {
			t.Fatal(err)
		}
		return !strings.Contains(out, "silence")
	}
	become := func(what string, want bool, from int) {
		t.Helper()
		polling.Until(t, often, soon, what, func(context.Context) error {
			for to := range pods {
				if to != from && reaches(from, to) != want {
					return fmt.Errorf("%s reaches %s: %t", pods[from].Name, pods[to].Name, !want)
				}
			}
			return nil
		})
	}
	become("pods are cut off", false, 0)
	c.kubectl(t, "-n", mesh, "label", "pod", pods[0].Name, "role=friend")
	become("a friend is admitted", true, 0)
	become("others are not", false, 1)
	c.readyPods(t, soon, mesh, "app=web", 3) // probes come from the node
	c.kubectl(t, "-n", mesh, "delete", "networkpolicy", "friends")
	become("without a policy all are admitted", true, 1)
}

// balancerHasNodes: the addresses are those of the IP versions that a Service has, a port goes to the first Service that asks for it, in whichever namespace, and those of the hosts to none.
func balancerHasNodes(t *testing.T, c *cluster) {
	balancer := func(name string, port int) string {
		return fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, selector: {app: web}, ports: [{port: %d, targetPort: 8080}]}}\n", name, port)
	}
	c.apply(t, mesh, balancer("front", 80))
	for _, peer := range c.Peers {
		for _, address := range []string{peer.Address, peer.Second.String()} {
			at := net.JoinHostPort(address, "80")
			c.answers(t, peer.Name+" to a client at "+at, c.Outside, at, "first")
			c.answers(t, peer.Name+" to itself at "+at, peer.Host, at, "first")
			wants(t, c.kubectl(t, "-n", mesh, "get", "service", "front", "-o", "yaml"), "ip: "+address)
		}
	}
	other := c.namespace(t, "other-front")
	c.apply(t, other, balancer("late", 80)+balancer("ssh", 22)+balancer("api", 7443))
	polling.Until(t, often, soon, "refusals are told", func(context.Context) error {
		out, err := c.try(t.Context(), "", tools.kubectl, "-n", other, "get", "events")
		for _, want := range []string{"port tcp/80 is taken by Service mesh/front", "port tcp/22 belongs to the nodes", "port tcp/7443 is in use"} {
			if err == nil && !strings.Contains(out, want) {
				err = fmt.Errorf("no %q in %s", want, out)
			}
		}
		return err
	})
	c.kubectl(t, "-n", mesh, "delete", "service", "front")
	polling.Until(t, often, soon, "the port is free again, and given on", func(context.Context) error {
		out, err := c.try(t.Context(), "", tools.kubectl, "-n", other, "get", "service", "late")
		if err == nil && !strings.Contains(out, c.Peers[0].Address) {
			err = errors.New(out)
		}
		return err
	})
}

// own remembers the addresses that a Service has for itself, and that the peer which is lost later answers for, as a URL has them.
var own struct{ addresses []string }

// ownAddress sets addresses aside, and has a Service get those that fall to the last peer. Services that ask for what they cannot have are told so.
func ownAddress(t *testing.T, c *cluster) {
	s, err := status(t, c.Peers[0])
	if err != nil {
		t.Fatal(err)
	}
	names, ids := map[string]string{}, []string(nil)
	for _, peer := range s.Peers {
		names[peer.PeerID] = peer.Name
		ids = append(ids, peer.PeerID)
	}
	var addresses []string
	for _, first := range []string{"192.168.77.200", "fd77::c8"} {
		address := netip.MustParseAddr(first)
		for names[announce.Holder(address, "", ids)] != c.Peers[2].Name {
			address = address.Next()
		}
		addresses = append(addresses, address.String())
	}
	own.addresses = []string{addresses[0], "[" + addresses[1] + "]"}
	for value, want := range map[string]string{"192.168.77.0/24": "is the address of peer-", "10.96.0.1-10.96.0.9": "overlaps", "fd32::/80": "overlaps", "some": "no address"} {
		if out, err := c.Peers[1].Command(t.Context(), "set", "address-pool", value); err == nil || !strings.Contains(out+err.Error(), want) {
			t.Errorf("the pool %s: %v %s, want %q", value, err, out, want)
		}
	}
	if out, err := c.Peers[1].Command(t.Context(), "set", "address-pool", strings.Join(addresses, ",")+",192.168.77.240-192.168.77.242"); err != nil {
		t.Fatal(err, out)
	}
	balancer := "---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, loadBalancerIP: %s, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}\n"
	c.apply(t, mesh, fmt.Sprintf(balancer, "own", addresses[0])+fmt.Sprintf(balancer, "astray", "192.0.2.1"))
	for _, address := range own.addresses {
		c.answers(t, "the Service at its own address "+address, c.Outside, address+":80", "first")
		for _, peer := range c.Peers {
			c.answers(t, "the Service at its own address "+address+" to "+peer.Name, peer.Host, address+":80", "first")
		}
	}
	polling.Until(t, often, soon, "the other is told why it has none", func(context.Context) error {
		out, err := c.try(t.Context(), "", tools.kubectl, "-n", mesh, "get", "events")
		if err == nil && !strings.Contains(out, "192.0.2.1 is not in the pool") {
			err = errors.New(out)
		}
		return err
	})
}

// awaitAnswer waits until a client outside is answered at an address.
func (c *cluster) awaitAnswer(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, soon)
	defer cancel()
	for {
		once, end := context.WithTimeout(ctx, 300*time.Millisecond)
		_, err := c.Outside.Fetch(once, "http://"+address+"/")
		end()
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}

func headlessNames(t *testing.T, c *cluster) {
	c.apply(t, mesh, statefulSet("db", 3))
	pods := c.readyPods(t, soon, mesh, "app=db", 3)
	from := c.readyPods(t, soon, mesh, "app=web", 3)[0].Name
	polling.Until(t, often, soon, "the headless Service has all addresses", func(context.Context) error {
		out, err := c.try(t.Context(), "", tools.kubectl, "-n", mesh, "exec", from, "--", "e2e", "resolve", "db.mesh.svc.cluster.local")
		if err != nil {
			return err
		}
		for _, pod := range pods {
			if !strings.Contains(out, pod.Status.PodIP) {
				return fmt.Errorf("%s (%s) is missing in: %s", pod.Name, pod.Status.PodIP, out)
			}
		}
		return nil
	})
	for _, pod := range pods {
		wants(t, c.kubectl(t, "-n", mesh, "exec", from, "--", "e2e", "resolve", pod.Name+".db.mesh.svc.cluster.local"), pod.Status.PodIP)
	}
}

func serviceChangeReaches(t *testing.T, c *cluster) {
	vip := c.serviceIP(t, mesh, "web")
	c.apply(t, mesh, web("other", 1, "second"))
	c.readyPods(t, soon, mesh, "app=other", 1)
	c.kubectl(t, "-n", mesh, "patch", "service", "web", "-p", `{"spec":{"selector":{"app":"other"}}}`)
	for _, peer := range c.Peers {
		c.answers(t, "the other pod through "+peer.Name, peer.Host, vip+":80", "second")
	}
	c.kubectl(t, "-n", mesh, "patch", "service", "web", "-p", `{"spec":{"selector":{"app":"web"},"ports":[{"name":"http","port":80,"$patch":"delete"},{"name":"http","port":81,"targetPort":8080}]}}`)
	for _, peer := range c.Peers {
		c.answers(t, "the new port through "+peer.Name, peer.Host, vip+":81", "first")
		polling.Until(t, often, soon, "the old port is closed on "+peer.Name, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			defer cancel()
			if _, err := peer.Host.Fetch(ctx, "http://"+vip+":80/"); err == nil {
				return errors.New("it answers")
			}
			return nil
		})
	}
	c.kubectl(t, "-n", mesh, "delete", "deployment", "other")
}
