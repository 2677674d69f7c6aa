package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/httpproxy"
	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
	"shoal/sim/lab/labtest"
)

const (
	apiAddress    = "192.168.77.220"
	clusterDomain = "k8s.test"
	// outsideAddress is that of the lab's machine that is no peer.
	outsideAddress = "192.168.77.221"
)

// endpointLab has three peers behind an HTTP proxy, and a cluster domain of its own.
type endpointLab struct {
	*cluster
	internet internet
	// kubeconfig is what `peer kubeconfig` wrote once the API address was set.
	kubeconfig string
}

// TestEndpointDNSAndProxy shares one lab. The steps build on one another, so the first failure ends it.
func TestEndpointDNSAndProxy(t *testing.T) {
	t.Parallel()
	c := openEndpointLab(t)
	for _, step := range []struct {
		name string
		test func(t *testing.T)
	}{
		{"bad settings are refused", c.badSettingsRefused},
		{"API address and names are served", c.endpointServed},
		{"pods use the DNS settings", c.dnsSettingsApply},
		{"the proxy is used outside the cluster only", c.proxyOutsideOnly},
		{"kubectl works while each host is killed", func(t *testing.T) { c.killEachHolder(t, c.kubectlWrites) }},
		{"a partition leaves one holder", c.partitionLeavesOneHolder},
		{"the address leaves crashed peers, also without quorum", c.addressLeavesCrashedPeers},
	} {
		if !t.Run(step.name, step.test) {
			c.show(t)
			return
		}
	}
}

func openEndpointLab(t *testing.T) *endpointLab {
	c := &endpointLab{cluster: &cluster{Injector: faults.New(faults.Config{})}, internet: newInternet(t)}
	c.Lab = labtest.Open(t, lab.Config{
		Peers: 3, Binary: tools.peer, FounderArgs: []string{"--cluster-domain", clusterDomain},
		Equip: func(peer *lab.Peer) error {
			peer.Hooks.Start = func(command *exec.Cmd) error {
				command.Env = append(command.Env, c.internet.variables()...)
				return command.Start()
			}
			return c.Equip(peer)
		},
	})
	var err error
	c.client, err = c.Client()
	must(t, err)
	c.kubeconfig = filepath.Join(c.Dir, "stable.conf")
	_, err = c.on(t.Context(), c.Outside, "ip", "address", "add", outsideAddress+"/24", "dev", "eth0")
	must(t, err)
	for _, peer := range c.Peers {
		c.peer(t, peer, "image", "import", tools.image)
		awaitShards(t, peer, 3, 0)
	}
	return c
}

// on runs a program on a host of the lab, with the stable kubeconfig.
func (c *endpointLab) on(ctx context.Context, host *lab.Host, program string, args ...string) (string, error) {
	command := c.command(ctx, program, args...)
	command.Env = append(command.Env, "KUBECONFIG="+c.kubeconfig, "NO_PROXY=*")
	return runOn(host, command)
}

func runOn(host *lab.Host, command *exec.Cmd) (string, error) {
	var out strings.Builder
	command.Stdout, command.Stderr = &out, &out
	if err := host.Do(command.Start); err != nil {
		return "", err
	}
	if err := command.Wait(); err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s", command, err, &out)
	}
	return out.String(), nil
}

// daemonOutside runs a server from Debian on the lab's outside machine until the test ends.
func (c *endpointLab) daemonOutside(t *testing.T, listens, program string, args ...string) {
	t.Helper()
	command := exec.Command(program, args...)
	must(t, c.Outside.Do(command.Start))
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	polling.Until(t, often, soon, program+" listens", func(ctx context.Context) error {
		conn, err := c.Outside.Dial(ctx, "tcp", listens)
		if err == nil {
			conn.Close()
		}
		return err
	})
}

func (c *endpointLab) peer(t *testing.T, peer *lab.Peer, args ...string) string {
	t.Helper()
	out, err := peer.Command(t.Context(), args...)
	must(t, err)
	return out
}

func (c *endpointLab) settingRefused(t *testing.T, name, value, want string) {
	t.Helper()
	before := c.peer(t, c.Peers[0], "set", name)
	if _, err := c.Peers[0].Command(t.Context(), "set", name, value); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s %s: %v, want %q", name, value, err, want)
	}
	if after := c.peer(t, c.Peers[0], "set", name); after != before {
		t.Errorf("%s %s changed the setting: %s", name, value, after)
	}
}

func (c *endpointLab) badSettingsRefused(t *testing.T) {
	c.peer(t, c.Peers[0], "set", "address-pool", "192.168.77.240-192.168.77.242")
	wants(t, c.peer(t, c.Peers[0], "set", "api-address", apiAddress), "announces https://"+apiAddress+":7443")
	for value, want := range map[string]string{
		c.Peers[0].Address: "is the address of peer-1", c.Peers[1].Address: "is the address of peer-2", outsideAddress: "is in use by the machine",
		"192.168.77.241": "is in the address-pool", "192.168.78.5": "not on this node's network segment", "10.96.0.99": "not on this node's",
		"192.168.77.255": "broadcast", "fd77::9": "dual-stack",
	} {
		c.settingRefused(t, "api-address", value, want)
	}
	c.settingRefused(t, "address-pool", apiAddress, "is the api-address")
	c.settingRefused(t, "api-names", "good.example,https://k8s.example", "is not a DNS name")
	c.settingRefused(t, "dns", "upstreams: ["+outsideAddress+"]", "does not respond")
	c.settingRefused(t, "dns", "upstreams: ["+c.serviceIP(t, "kube-system", "kube-dns")+"]", "a loop")
}

func (c *endpointLab) restConfig(t *testing.T) *rest.Config {
	config, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig)
	must(t, err)
	config.Dial, config.Proxy, config.QPS = c.Outside.Dial, httpproxy.Direct, -1
	return config
}

// certified waits until a peer's certificate is, or is not, valid for a name.
func (c *endpointLab) certified(t *testing.T, peer *lab.Peer, name string, want bool) {
	t.Helper()
	config, err := rest.TLSConfigFor(c.restConfig(t))
	must(t, err)
	config.ServerName = name
	polling.Until(t, often, soon, fmt.Sprintf("%s serves %s: %t", peer.Name, name, want), func(ctx context.Context) error {
		conn, err := c.Outside.Dial(ctx, "tcp", net.JoinHostPort(peer.Address, lab.APIPort))
		if err != nil {
			return err
		}
		defer conn.Close()
		err = tls.Client(conn, config).HandshakeContext(ctx)
		if want && err == nil || !want && errors.As(err, new(*tls.CertificateVerificationError)) {
			return nil
		}
		return fmt.Errorf("the handshake: %v", err) //nolint:errorlint // it may be nil
	})
}

func (c *endpointLab) endpointServed(t *testing.T) {
	c.peer(t, c.Peers[1], "set", "api-names", "old.example")
	c.peer(t, c.Peers[1], "kubeconfig", "-o", c.kubeconfig)
	c.certified(t, c.Peers[2], "old.example", true)
	c.peer(t, c.Peers[1], "set", "api-names", "K8s.Example.com,203.0.113.7:443")
	wants(t, c.peer(t, c.Peers[1], "kubeconfig"), "https://k8s.example.com:7443", "https://203.0.113.7:443", `current-context: "`+apiAddress)
	for _, peer := range c.Peers {
		for _, name := range []string{"k8s.example.com", "203.0.113.7", apiAddress, "kubernetes.default.svc." + clusterDomain} {
			c.certified(t, peer, name, true)
		}
		c.certified(t, peer, "old.example", false)
	}
	for _, host := range []*lab.Host{c.Outside, c.Peers[0].Host, c.Peers[1].Host, c.Peers[2].Host} {
		polling.Until(t, often, soon, "kubectl is answered at the API address", func(ctx context.Context) error {
			_, err := c.on(ctx, host, tools.kubectl, "get", "nodes")
			return err
		})
	}
	wants(t, c.peer(t, c.Peers[1], "token", "create"), "peer join "+apiAddress+":7443 --token")

	witness, err := c.AddPeer()
	must(t, err)
	token := strings.TrimSpace(c.peer(t, c.Peers[1], "token", "create", "-q"))
	must(t, witness.Start("--witness", apiAddress, "--token", token))
	awaitStatus(t, witness, "a host has joined through the API address", func(s *adminapi.Status) error {
		if len(s.Peers) != 4 || !s.Ready {
			return fmt.Errorf("%+v", s.Peers)
		}
		return nil
	})
	c.peer(t, witness, "leave")
}

// holder waits until a peer sees one holder of the API address that is not among gone.
func (c *endpointLab) holder(t *testing.T, asked *lab.Peer, gone ...*lab.Peer) (holder *lab.Peer) {
	t.Helper()
	awaitStatus(t, asked, "one peer holds the API address", func(s *adminapi.Status) error {
		if len(s.APIHolders) != 1 {
			return fmt.Errorf("the holders are %v", s.APIHolders)
		}
		holder = c.peerNamed(s.APIHolders[0])
		for _, peer := range gone {
			if peer == holder {
				return fmt.Errorf("%s still holds it", peer.Name)
			}
		}
		return nil
	})
	return holder
}

// announces reports whether a host's kernel answers ARP requests for the API address.
func (c *endpointLab) announces(t *testing.T, peer *lab.Peer) bool {
	out, err := c.on(t.Context(), peer.Host, "ip", "neighbour", "show", "proxy")
	must(t, err)
	return strings.Contains(out, apiAddress+" ")
}

func (c *endpointLab) onlyAnnouncer(t *testing.T, holder *lab.Peer) {
	t.Helper()
	polling.Until(t, often, soon, "only "+holder.Name+" announces the API address", func(context.Context) error {
		for _, peer := range c.Peers[:3] {
			if c.announces(t, peer) != (peer == holder) {
				return fmt.Errorf("not so on %s", peer.Name)
			}
		}
		return nil
	})
}

func (c *endpointLab) others(peer *lab.Peer) (others []*lab.Peer) {
	for _, other := range c.Peers[:3] {
		if other != peer {
			others = append(others, other)
		}
	}
	return others
}

func (c *endpointLab) kubectlWrites(ctx context.Context, round int) error {
	_, err := c.on(ctx, c.Outside, tools.kubectl, "--request-timeout=2s", "label", "--overwrite", "namespace", "default", fmt.Sprint("round=", round))
	return err
}

// killEachHolder kills every host in turn, the holder first, and expects work to succeed with the one kubeconfig after each kill. An informer must
// see the writes of every round.
func (c *endpointLab) killEachHolder(t *testing.T, work func(ctx context.Context, round int) error) {
	var lists atomic.Int64
	config := c.restConfig(t)
	config.Wrap(lab.CountLists("configmaps", &lists))
	// The informer notices a failover at its next keep-alive probe, which would otherwise take up to 30 s each time.
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := c.Outside.Dial(ctx, network, address)
		if tcp, ok := conn.(*net.TCPConn); ok && err == nil {
			err = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 60})
		}
		return conn, err
	}
	factory := informers.NewSharedInformerFactoryWithOptions(kubernetes.NewForConfigOrDie(config), 0, informers.WithNamespace("default"))
	seen := factory.Core().V1().ConfigMaps().Lister().ConfigMaps("default")
	ctx, stop := context.WithCancel(t.Context())
	defer factory.Shutdown()
	defer stop()
	factory.Start(ctx.Done())
	cache.WaitForCacheSync(ctx.Done(), factory.Core().V1().ConfigMaps().Informer().HasSynced)
	client := kubernetes.NewForConfigOrDie(c.restConfig(t))
	informed := func() {
		var created *corev1.ConfigMap
		polling.Until(t, often, soon, "a write through the API address", func(ctx context.Context) (err error) {
			marker := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "marker-"}}
			created, err = client.CoreV1().ConfigMaps("default").Create(ctx, marker, metav1.CreateOptions{})
			return err
		})
		polling.Until(t, often, soon, "the informer sees the write", func(context.Context) error {
			_, err := seen.Get(created.Name)
			return err
		})
	}
	informed()
	killed := map[*lab.Peer]bool{}
	for round := range 3 {
		holder := c.holder(t, c.Peers[0])
		victim := holder
		for i := 0; killed[victim]; i++ {
			victim = c.Peers[i]
		}
		killed[victim] = true
		at := time.Now()
		must(t, c.Cut(victim))
		polling.Until(t, often, soon, "the client works without "+victim.Name, func(ctx context.Context) error { return work(ctx, round) })
		t.Logf("%s killed (holder: %t): the client succeeded after %s", victim.Name, victim == holder, time.Since(at).Round(10*time.Millisecond))
		informed()
		must(t, c.Reconnect(victim))
		// The arguments of the printed join command stay in a host's configuration.
		must(t, victim.Boot(t.Context(), apiAddress))
		awaitShards(t, victim, 3, 0)
		c.onlyAnnouncer(t, c.holder(t, victim))
	}
	t.Logf("the informer listed %d times", lists.Load()) // an aim of `just bench --only endpoint`
}

// partitionLeavesOneHolder cuts the holder off from the other peers, but not from the client.
func (c *endpointLab) partitionLeavesOneHolder(t *testing.T) {
	isolated := c.holder(t, c.Peers[0])
	var paths []faults.Path
	for _, other := range c.others(isolated) {
		paths = append(paths, faults.Path{From: isolated, To: other, Loss: 1}, faults.Path{From: other, To: isolated, Loss: 1})
	}
	must(t, c.SetLoss(paths...))
	c.onlyAnnouncer(t, c.holder(t, c.others(isolated)[0], isolated))
	polling.Until(t, often, soon, "kubectl writes during the partition", func(ctx context.Context) error { return c.kubectlWrites(ctx, 10) })
	must(t, c.SetLoss())
	awaitShards(t, isolated, 3, 0)
	c.onlyAnnouncer(t, c.holder(t, isolated))
	polling.Until(t, often, soon, "kubectl writes after the partition", func(ctx context.Context) error { return c.kubectlWrites(ctx, 11) })
}

// addressLeavesCrashedPeers ends only peer processes: their hosts stay on the segment.
func (c *endpointLab) addressLeavesCrashedPeers(t *testing.T) {
	first := c.holder(t, c.Peers[0])
	must(t, first.Stop(t.Context()))
	second := c.holder(t, c.others(first)[0], first)
	c.onlyAnnouncer(t, second)
	last := c.others(first)[0]
	if last == second {
		last = c.others(first)[1]
	}
	must(t, second.KillProcess())
	c.onlyAnnouncer(t, last)
	answered := func(what string) {
		polling.Until(t, often, soon, what, func(ctx context.Context) error {
			_, err := c.on(ctx, c.Outside, tools.kubectl, "--request-timeout=2s", "get", "--raw", "/version")
			return err
		})
	}
	answered("the last peer answers at the API address")
	wants(t, c.peer(t, first, "kubeconfig"), `current-context: "`+apiAddress)
	c.back(t, first, second)
	c.peer(t, last, "set", "api-address", "off")
	for _, peer := range c.Peers[:3] {
		c.certified(t, peer, apiAddress, false)
	}
	c.onlyAnnouncer(t, &lab.Peer{Name: "no host"})
}

func (c *endpointLab) dnsSettingsApply(t *testing.T) {
	c.daemonOutside(t, outsideAddress+":53", "/usr/sbin/dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
		"--bind-interfaces", "--listen-address="+outsideAddress, "--local=/#/", "--host-record=db.corp.example,10.1.0.1")
	ns := c.namespace(t, "names")
	c.apply(t, ns, sh("client", "exec e2e pause"))
	c.peer(t, c.Peers[2], "set", "dns", fmt.Sprintf(`
stubDomains: {corp.example: [%s]}
hosts: {"*.apps.example": 192.168.1.240}
rewrites: {api.example: kubernetes.default.svc.%s}`, outsideAddress, clusterDomain))
	node := c.peerNamed(c.podIs(t, ns, "client", "ready", ready).Spec.NodeName)
	wants(t, c.kubectl(t, "-n", ns, "exec", "client", "--", "cat", "/etc/resolv.conf"), "search names.svc."+clusterDomain+" svc."+clusterDomain)
	want := map[string]string{
		"db.corp.example.": "10.1.0.1", "a.apps.example.": "192.168.1.240", "api.example.": "10.96.0.1", "kubernetes.default.svc": "10.96.0.1",
	}
	for name, address := range want {
		polling.Until(t, often, soon, "the pod resolves "+name, func(ctx context.Context) error {
			out, err := c.try(ctx, "", tools.kubectl, "-n", ns, "exec", "client", "--", "e2e", "resolve", name)
			if err == nil && strings.TrimSpace(out) != address {
				err = errors.New(out)
			}
			return err
		})
	}
	must(t, node.Stop(t.Context()))
	for _, name := range []string{"db.corp.example.", "api.example."} {
		out, err := c.on(t.Context(), node.Host, "busybox", "nslookup", "-type=a", name, "169.254.20.10")
		if err != nil || !strings.Contains(out, want[name]) {
			t.Errorf("%s while the peer is down: %s, %v", name, out, err)
		}
	}
	c.back(t, node)
	awaitShards(t, node, 3, 0)

	c.kubectl(t, "-n", "kube-system", "create", "configmap", "coredns-custom", "--from-literal=corp.server=corp.example:53 {}")
	c.eventSays(t, "kube-system", "coredns-custom", "NotRead", "peer set dns")
}
