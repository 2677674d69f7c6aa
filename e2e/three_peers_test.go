package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestThreePeers proves what peers do for each other. The steps share one lab and build on one another, so the first failure ends it.
func TestThreePeers(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 3, Second: netip.MustParsePrefix("fd77::/64"), FounderArgs: []string{
		"--cluster-cidr", "10.32.0.0/12,fd32::/64", "--service-cidr", "10.96.0.0/16,fd96::/112",
	}}, faults.Config{})
	for _, step := range []struct {
		name string
		test func(t *testing.T, c *cluster)
	}{
		{"every shard has three voters", votersEverywhere},
		{"any peer answers", anyPeerAnswers},
		{"pods reach pods of other peers", podsReachPods},
		{"a Service answers everywhere", serviceAnswers},
		{"a Service with all ports answers everywhere", serviceWithAllPorts},
		{"IPv6 leads to pods and Services, too", secondVersionAnswers},
		{"a network policy holds on every peer", policyHolds},
		{"an Ingress and a Gateway are served at every node", namesServed},
		{"the gateway follows its cluster settings", gatewaySettings},
		{"the gateway keeps protected paths and other namespaces apart", gatewayTenants},
		{"the gateway logs requests and compresses responses", gatewayLogsAndCompresses},
		{"a LoadBalancer Service has the nodes' addresses", balancerHasNodes},
		{"a Service has an address of its own", ownAddress},
		{"a headless Service names its pods", headlessNames},
		{"a change of a Service reaches all peers", serviceChangeReaches},
		{"a DaemonSet has a pod per node", daemonSetEverywhere},
		{"three nodes fetch an image from its registry once", imageShared},
		{"logs outlive pods", logsOutlivePods},
		{"peers restart one after the other without a failed request", rollingRestart},
		{"pods keep IPv6 on links with MTU 1280", narrowLinks},
		{"a lost peer is replaced", lostPeerReplaced},
		{"keys are replaced while a peer is off", keysReplaced},
		{"the lost peer comes back", lostPeerReturns},
		{"the meta leader is lost", metaLeaderLost},
		{"a peer leaves", peerLeaves},
		{"a stolen peer is revoked", peerRevoked},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.test(t, c) }) {
			c.show(t)
			return
		}
	}
}

func votersEverywhere(t *testing.T, c *cluster) {
	for _, peer := range c.Peers {
		awaitShards(t, peer, 3, 0)
		polling.Until(t, often, soon, peer.Name+" sees no problem", func(context.Context) error {
			s, err := status(t, peer)
			if err == nil && (!s.Ready || len(s.Peers) != 3 || len(s.Problems) > 0) {
				err = fmt.Errorf("it sees %+v", s)
			}
			return err
		})
	}
	polling.Until(t, often, soon, "status prints a table and succeeds", func(context.Context) error {
		out, err := c.Peers[1].Command(t.Context(), "status")
		if err == nil && (!strings.Contains(out, "peer-1,peer-2,peer-3") || !strings.Contains(out, "alive")) {
			err = fmt.Errorf("it prints %s", out)
		}
		return err
	})
	wants(t, c.kubectl(t, "wait", "--for=condition=Ready", "nodes", "--all", "--timeout=60s"), "peer-1", "peer-2", "peer-3")
}

func anyPeerAnswers(t *testing.T, c *cluster) {
	ns := c.namespace(t, "anywhere")
	for n, peer := range c.Peers {
		name := fmt.Sprintf("from-%s", peer.Name)
		c.kubectl(t, "--server", peer.API, "-n", ns, "create", "configmap", name)
		// What one peer has confirmed, every other one shows at once.
		for m := range c.Peers {
			client, err := c.ClientOf((n + m) % 3)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := client.CoreV1().ConfigMaps(ns).Get(t.Context(), name, metav1.GetOptions{}); err != nil {
				t.Errorf("%s does not have what %s confirmed: %v", c.Peers[(n+m)%3].Name, peer.Name, err)
			}
		}
		out, err := peer.Command(t.Context(), "get", "nodes", "-o", "name")
		if err != nil {
			t.Fatal(err)
		}
		wants(t, out, "node/peer-1", "node/peer-2", "node/peer-3")
	}
	// Logs and exec go to the pod's node, whichever peer is asked.
	c.apply(t, ns, sh("talker", "echo spoken; exec e2e pause"))
	c.podIs(t, ns, "talker", "ready", ready)
	for _, peer := range c.Peers {
		wants(t, c.kubectl(t, "--server", peer.API, "-n", ns, "logs", "talker"), "spoken")
		wants(t, c.kubectl(t, "--server", peer.API, "-n", ns, "exec", "talker", "--", "echo", "from "+peer.Name), "from "+peer.Name)
	}
}

func rollingRestart(t *testing.T, c *cluster) {
	// On a busy machine a restart may take longer than the few seconds after which pods of a silent node are replaced by default; these
	// tolerate it for longer, as Kubernetes lets them.
	c.apply(t, mesh, patient(web("steady", 3, "steady")))
	before := identities(c.readyPods(t, soon, mesh, "app=steady", 3))
	reads := c.keepAsking(t, "peer get", func(ctx context.Context) error {
		_, err := c.try(ctx, "", tools.peer, "get", "configmaps", "-n", mesh)
		return err
	})
	n := 0
	writes := c.keepAsking(t, "peer create", func(ctx context.Context) error {
		n++
		_, err := c.try(ctx, "", tools.peer, "create", "configmap", fmt.Sprintf("written-%d", n), "-n", mesh)
		return err
	})
	for _, peer := range c.Peers {
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		if err := peer.Stop(ctx); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(peer.Start(), peer.Await(ctx)); err != nil {
			t.Fatal(err)
		}
		awaitShards(t, peer, 3, 0)
	}
	reads.end(t, "reads")
	writes.end(t, "writes")
	if after := identities(c.readyPods(t, soon, mesh, "app=steady", 3)); before != after {
		t.Errorf("pods before:\n%s\nafter:\n%s", before, after)
	}
	list, err := c.client.CoreV1().ConfigMaps(mesh).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if kept := len(list.Items) - 1; kept < writes.asked-len(writes.failure) {
		t.Error(safety.LostData.Errorf("%d writes were confirmed, %d are there", writes.asked-len(writes.failure), kept))
	}
	c.kubectl(t, "-n", mesh, "delete", "deployment", "steady")
	vip := c.serviceIP(t, mesh, "web")
	for _, peer := range c.Peers {
		c.answers(t, "the virtual IP through "+peer.Name, peer.Host, vip+":81", "first")
	}
}

// lost remembers between two steps what ran on the lost peer.
var lost struct {
	peer *lab.Peer
	uids sets.Set[string]
}

func lostPeerReplaced(t *testing.T, c *cluster) {
	victim, vip := c.Peers[2], c.serviceIP(t, mesh, "web")
	lost.peer, lost.uids = victim, c.uidsOn(t, victim.Name)
	stateful := ""
	for _, pod := range c.readyPods(t, soon, mesh, "app=db", 3) {
		if pod.Spec.NodeName == victim.Name {
			stateful = pod.Name
		}
	}
	if stateful == "" {
		t.Fatalf("no pod of the StatefulSet is on %s", victim.Name)
	}
	if err := c.Outside.RouteServices(c.Peers[0]); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	if err := c.Cut(victim); err != nil {
		t.Fatal(err)
	}
	moved := make(chan error)
	for _, address := range own.addresses {
		go func() {
			err := c.awaitAnswer(t.Context(), address)
			t.Logf("the Service's own address %s: answered %s after the kill", address, time.Since(killed).Round(10*time.Millisecond))
			moved <- err
		}()
	}
	defer func() {
		for range own.addresses {
			if err := <-moved; err != nil {
				t.Errorf("an address which the lost peer answered for: %v", err)
			}
		}
	}()
	// Calm: no request has failed for two seconds.
	lastFailure := time.Now()
	polling.Until(t, often, soon, "the virtual IP answers every request again", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		if _, err := c.Outside.Fetch(ctx, "http://"+vip+":81/"); err != nil {
			lastFailure = time.Now()
			return err
		}
		if time.Since(lastFailure) < 2*time.Second {
			return errNotYet
		}
		return nil
	})
	t.Logf("the virtual IP: calm %s after the kill", lastFailure.Sub(killed).Round(10*time.Millisecond))
	c.nodeIs(t, victim.Name, corev1.ConditionUnknown)
	alive := func(what string, limit time.Duration, label string) {
		polling.Until(t, often, limit, what, func(ctx context.Context) error {
			list, err := c.client.CoreV1().Pods(mesh).List(ctx, metav1.ListOptions{LabelSelector: label})
			if err != nil {
				return err
			}
			n := 0
			for _, pod := range list.Items {
				if ready(&pod) && pod.Spec.NodeName != victim.Name {
					n++
				}
			}
			if n < 3 {
				return fmt.Errorf("%d of 3", n)
			}
			return nil
		})
		t.Logf("%s: %s after the kill", what, time.Since(killed).Round(100*time.Millisecond))
	}
	alive("three web pods are ready on the other peers", soon, "app=web")
	alive(stateful+" heals on another peer", 2*soon, "app=db")
	// Everything goes on with two of three.
	c.kubectl(t, "-n", mesh, "create", "configmap", "with-two")
}

func lostPeerReturns(t *testing.T, c *cluster) {
	back := lost.peer
	if err := c.Reconnect(back); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if err := errors.Join(back.Start(), back.Await(ctx)); err != nil {
		t.Fatal(err)
	}
	c.nodeIs(t, back.Name, corev1.ConditionTrue)
	awaitShards(t, back, 3, 0)
	polling.Until(t, often, soon, "nothing of the replaced pods is left", func(context.Context) error {
		bound := c.uidsOn(t, back.Name)
		for uid := range lost.uids.Difference(bound) {
			if traces := tracesOf(uid); len(traces) > 0 {
				return fmt.Errorf("pod %s: %v", uid, traces)
			}
		}
		return nil
	})
	if out, err := back.Command(t.Context(), "get", "configmap", "with-two", "-n", mesh, "--server", "https://"+back.Address+":"+lab.APIPort); err != nil {
		t.Errorf("%v %s", err, out)
	}
	// It takes pods again.
	c.kubectl(t, "-n", mesh, "scale", "deployment", "web", "--replicas=6")
	polling.Until(t, often, soon, "new pods run on the peer that is back", func(ctx context.Context) error {
		for _, pod := range c.readyPods(t, soon, mesh, "app=web", 6) {
			if pod.Spec.NodeName == back.Name {
				return nil
			}
		}
		return errNotYet
	})
	vip := c.serviceIP(t, mesh, "web")
	c.answers(t, "the virtual IP through the peer that is back", back.Host, vip+":81", "first")
}

func metaLeaderLost(t *testing.T, c *cluster) {
	s, err := status(t, c.Peers[0])
	if err != nil {
		t.Fatal(err)
	}
	var leader *lab.Peer
	for _, member := range s.Peers {
		if member.PeerID != s.Shards[0].Leader {
			continue
		}
		for _, peer := range c.Peers {
			if peer.Name == member.Name {
				leader = peer
			}
		}
	}
	if s.Shards[0].Shard != 0 || leader == nil {
		t.Fatalf("no meta leader in %+v", s)
	}
	if err := c.Cut(leader); err != nil {
		t.Fatal(err)
	}
	for n, peer := range c.Peers {
		if peer == leader {
			continue
		}
		client, err := c.ClientOf(n)
		if err != nil {
			t.Fatal(err)
		}
		name := metav1.ObjectMeta{GenerateName: "after-"} // an attempt that is given up during an election may take effect all the same
		polling.Until(t, often, soon, "a namespace is made through "+peer.Name, func(ctx context.Context) error {
			_, err := client.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: name}, metav1.CreateOptions{})
			return err
		})
		c.client = client
	}
	c.nodeIs(t, leader.Name, corev1.ConditionUnknown)
	if err := c.Reconnect(leader); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if err := errors.Join(leader.Start(), leader.Await(ctx)); err != nil {
		t.Fatal(err)
	}
	c.nodeIs(t, leader.Name, corev1.ConditionTrue)
	awaitShards(t, leader, 3, 0)
}

func peerLeaves(t *testing.T, c *cluster) {
	leaver := c.Peers[2]
	listServices := peerCredentials(t, leaver, c.Peers[0])
	if status, err := listServices(t.Context()); status != http.StatusOK {
		t.Fatalf("a member's certificate: %d, %v", status, err)
	}
	out, err := leaver.Command(t.Context(), "leave")
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	wants(t, out, "handing over shard replicas", "removing the node", "left the cluster")
	polling.Until(t, often, soon, "the leaver's process ends", func(context.Context) error {
		if pid := leaver.Pid(); pid != 0 {
			return fmt.Errorf("process %d runs", pid)
		}
		return nil
	})
	if _, err := os.Stat(filepath.Join(leaver.Dir, "node", "log-archive")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the leaver keeps its log archive: %v", err)
	}
	awaitShards(t, c.Peers[0], 1, 1)
	polling.Until(t, often, soon, "the API refuses the leaver's certificate", func(ctx context.Context) error {
		if status, err := listServices(ctx); status != http.StatusUnauthorized {
			return fmt.Errorf("status %d, %v", status, err)
		}
		return nil
	})
	if c.client, err = c.ClientOf(0); err != nil {
		t.Fatal(err)
	}
	nodes := c.kubectl(t, "get", "nodes", "-o", "name")
	if strings.Contains(nodes, leaver.Name) || strings.Count(nodes, "node/") != 2 {
		t.Errorf("nodes: %s", nodes)
	}
	c.readyPods(t, soon, mesh, "app=web", 6)
	// What ran there is gone: nothing but the lab's own things is left in its cgroup.
	polling.Until(t, often, soon, "no container of the leaver is left", func(context.Context) error {
		if pids := processesIn(leaver.Cgroup + "/"); len(pids) > 0 {
			return fmt.Errorf("processes %v", pids)
		}
		return nil
	})
}
