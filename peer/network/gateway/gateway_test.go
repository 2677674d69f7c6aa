package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
	"shoal/mesh/services"
	"shoal/mesh/vip"
	"shoal/peer/network/gateway/compile"
	"shoal/peer/state/feed"
	"shoal/peer/state/lastknown"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
)

// program is a fake Program that records the tables it gets.
type program struct {
	tables chan table.Table // an empty table stands for Idle
	ended  chan struct{}
}

func (p *program) Apply(_ context.Context, t table.Table) ([]string, error) {
	p.tables <- t
	return nil, nil
}
func (p *program) Idle() error            { p.tables <- table.Table{}; return nil }
func (p *program) Ended() <-chan struct{} { return p.ended }

func (*program) KillIfHung(context.Context) {}

func (*program) Unresponsive() time.Duration { return 0 }

func put(t *testing.T, host *consensus.Host, shard uint64, key string, object runtime.Object) {
	t.Helper()
	op := store.Op{Key: key, Delete: object == nil}
	if object != nil {
		value, err := runtime.Encode(scheme.Codecs.LegacyCodec(networkingv1.SchemeGroupVersion), object)
		if err != nil {
			t.Fatal(err)
		}
		op.Value = value
	}
	if _, err := host.Propose(t.Context(), shard, store.Transaction{Ops: []store.Op{op}}); err != nil {
		t.Fatal(err)
	}
}

// quietPeer orders no certificates, and never leaves its cluster.
type quietPeer struct{}

func (quietPeer) HostSeniority(context.Context) (compile.Seniority, error) { return nil, nil }
func (quietPeer) Adopted(context.Context) (setting.IngressConfig, error) {
	return setting.IngressConfig{}, nil
}

func (quietPeer) GatewaySettings(context.Context) (setting.GatewayConfig, error) {
	return setting.GatewayConfig{}, nil
}
func (quietPeer) ACME(context.Context) (setting.ACMEConfig, error) {
	return setting.ACMEConfig{}, nil
}
func (quietPeer) PortsChanged() {}
func (quietPeer) Leaves() bool  { return false }

// TestAnIngressOpensAndClosesPorts also restarts the peer in between, which clients must not notice.
func TestAnIngressOpensAndClosesPorts(t *testing.T) {
	host := consensustest.NewHost(t, 1)
	node := vip.Node{
		Name: "n1", IPs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, PodCIDR: netip.MustParsePrefix("127.77.0.0/24"),
		ClusterCIDR: netip.MustParsePrefix("127.77.0.0/16"), ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"),
	}
	put(t, host, consensus.MetaShard, feed.IngressClasses+"shoal", &networkingv1.IngressClass{
		ObjectMeta: metav1.ObjectMeta{Name: "shoal"}, Spec: networkingv1.IngressClassSpec{Controller: compile.Controller},
	})
	client := fake.NewSimpleClientset()
	served := &program{tables: make(chan table.Table, 100), ended: make(chan struct{}, 1)}
	var balancers feed.Latest[[]*corev1.Service]
	balancers.Set(nil)
	var addresses feed.Latest[records.Addresses]
	addresses.Set(records.Addresses{})
	file := filepath.Join(t.TempDir(), "gateway.json")
	start := func() (g *Gateway, proxy *vip.Proxy, stop func()) {
		proxy, err := vip.Open(t.Context(), vip.Config{Node: node, Ruleset: &vip.Memory{}})
		if err != nil {
			t.Fatal(err)
		}
		g = Open(t.Context(), Config{
			Host: host, Node: node, Proxy: proxy, Balancers: &balancers, Addresses: &addresses, Client: client, Program: served, StateFile: file,
			Cache:        lastknown.New(lastknown.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}),
			ContentsFile: filepath.Join(t.TempDir(), "contents"), Peer: quietPeer{}, Log: slog.New(slog.DiscardHandler),
		})
		if err := proxy.Sync(t.Context(), services.Batch{Full: true}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { defer close(ended); _ = g.Run(ctx) }()
		return g, proxy, func() { cancel(); <-ended }
	}
	ports := func(proxy *vip.Proxy) map[uint16]bool {
		open := map[uint16]bool{}
		for _, p := range proxy.HostPorts() {
			open[p.Port] = p.Shared && p.PodIP == node.Gateway()
		}
		return open
	}
	opens := func(proxy *vip.Proxy, want ...uint16) {
		t.Helper()
		polling.Soon(t, fmt.Sprint("ports ", want, " are open"), func(context.Context) error {
			if got := slices.Sorted(maps.Keys(ports(proxy))); !slices.Equal(got, want) {
				return fmt.Errorf("%v are", got)
			}
			return nil
		})
	}
	_, proxy, stop := start()
	web := &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop"},
		Spec: networkingv1.IngressSpec{
			IngressClassName: new("shoal"), TLS: []networkingv1.IngressTLS{{SecretName: "web"}},
			DefaultBackend: &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}},
		},
	}
	put(t, host, 1, feed.Ingresses+"shop/web", web)
	opens(proxy, 80, 443)
	stop()

	again, proxy, stop := start()
	if got := ports(proxy); !got[80] || !got[443] {
		t.Errorf("after a restart %v are open before anything was read", got)
	}
	last := table.Table{}
	for len(served.tables) > 0 {
		last = <-served.tables
	}
	http3 := func(want bool) error {
		for len(served.tables) > 0 {
			last = <-served.tables
		}
		led := slices.ContainsFunc(proxy.HostPorts(), func(p vip.HostPort) bool { return p.Shared && p.Protocol == corev1.ProtocolUDP && p.Port == 443 })
		announced := slices.ContainsFunc(last.Listeners, func(l table.Listener) bool { return l.HTTP3 && l.Port == 443 })
		if led != want || announced != want {
			return fmt.Errorf("HTTP/3 is led: %t, announced: %t, want %t", led, announced, want)
		}
		return nil
	}
	if err := http3(true); err != nil {
		t.Error(err)
	}
	if len(last.Listeners) != 2 || last.Listeners[0].Bind[0] == last.Listeners[1].Bind[0] || last.Validate() != nil {
		t.Errorf("the program got %+v: %v", last.Listeners, last.Validate())
	}
	// A Service that has a port already keeps it.
	taken := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "front", Namespace: "shop"}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 8080}}},
		Status: corev1.ServiceStatus{LoadBalancer: corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}}},
	}
	balancers.Set([]*corev1.Service{taken})
	polling.Soon(t, "the Service is seen", func(context.Context) error {
		outcomes, _ := again.Outcomes.Get()
		if outcomes.Cluster.Taken[8080] != "it is taken by Service shop/front" {
			return fmt.Errorf("taken are %v", outcomes.Cluster.Taken)
		}
		return nil
	})
	// So does a pod that has the port by UDP, and HTTP/3 is not announced any more.
	game := []vip.HostPort{{Port: 443, Protocol: corev1.ProtocolUDP, PodIP: netip.MustParseAddr("127.77.0.9"), PodPort: 443}}
	if err := proxy.SetHostPorts(t.Context(), "game", game); err != nil {
		t.Fatal(err)
	}
	again.SettingsChanged()
	polling.Soon(t, "HTTP/3 gives way", func(context.Context) error { return http3(false) })
	if err := proxy.SetHostPorts(t.Context(), "game", nil); err != nil {
		t.Fatal(err)
	}
	put(t, host, 1, feed.Ingresses+"shop/web", nil)
	opens(proxy)
	stop()
	for len(served.tables) > 0 {
		last = <-served.tables
	}
	if len(last.Listeners) != 0 {
		t.Errorf("in the end it serves %+v", last.Listeners)
	}
}
