package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/consensus/consensustest"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/daemon/config"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
	"shoal/peer/state/records"
	"shoal/peer/transport"
)

var quiet = slog.New(slog.DiscardHandler)

// No test waits for these timeouts, and the machine may be busy.
func init() { resumeTimeout, cloneTimeout, levelTimeout = time.Minute, time.Minute, time.Minute }

// cluster has a real store, and full peers that serve joining and returning over TLS on loopback.
type cluster struct {
	t       *testing.T
	records *records.Records
	api     *fake.Clientset
	guests  records.Guests
	revoked records.Revoked
	first   *trustedPeer
	ahead   atomic.Int64 // offset of the cluster's clock
	running sync.WaitGroup
	// listening has the addresses of the guests that have a port, by ID.
	listening sync.Map
}

type trustedPeer struct {
	self    *pki.Peer
	dir     string
	link    *transport.Link
	address netip.AddrPort
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, api: fake.NewClientset()}
	c.records, c.revoked.Guests = records.New(consensustest.NewHost(t, 1), c.Now), &c.guests
	c.run(func(ctx context.Context) error { return c.guests.Run(ctx, c.records) })
	pods, services := netip.MustParsePrefix(config.DefaultClusterCIDR), netip.MustParsePrefix(config.DefaultServiceCIDR)
	keys := must(pki.Found(time.Now().AddDate(-1, 0, 0), pods, services))
	c.first = c.trusted("alpha", keys)
	return c
}

func (c *cluster) Now() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }

func (c *cluster) run(loop func(context.Context) error) {
	c.running.Go(func() { _ = loop(c.t.Context()) }) // a loop that fails makes the test's requests fail
	c.t.Cleanup(c.running.Wait)
}

func (c *cluster) open(self *pki.Peer) *transport.Link {
	link := must(transport.Open(transport.Config{
		Identity: self, Listen: "127.0.0.1", Logger: quiet,
		Refuse: func(peer pki.PeerCertificate) error {
			if self.Guest() {
				return nil
			}
			return c.revoked.Refuse(peer)
		},
		Resolve: func(id string) (string, error) {
			if address, found := c.listening.Load(id); found {
				return address.(string), nil
			}
			return "", errors.New("not listening")
		},
	}))
	c.run(link.Run)
	return link
}

// serve starts a peer that has the keys, without a record.
func (c *cluster) serve(name string, keys *pki.Cluster) *trustedPeer {
	p := &trustedPeer{dir: c.t.TempDir()}
	p.self = must(must(pki.Prepare(p.dir)).Found(time.Now(), keys, name, nil))
	p.link = c.open(p.self)
	p.address = netip.MustParseAddrPort(p.link.Addr().String())
	members := must(membership.Open(membership.Config{
		PeerID: p.self.ID, Name: name, Advertise: p.address, Packets: must(net.ListenPacket("udp", "127.0.0.1:0")),
		Streams:    must(p.link.Listen("gossip")),
		DialStream: func(context.Context, netip.AddrPort) (net.Conn, error) { return nil, errors.ErrUnsupported },
		Keys:       keys.GossipKeys(), Logger: quiet, Tags: membership.Tags{Level: protocol.Current},
	}))
	c.t.Cleanup(func() { _ = members.Shutdown() })
	joins := &JoinServer{Self: p.self, Version: "new", Endpoint: p.address, Members: members, Records: c.records, Client: c.api, Clock: c, Log: quiet}
	known := Known{Records: c.records, Members: members, Link: p.link, Clock: c}
	returns := &pki.ReturnServer{Peer: p.self, Known: known, Guests: known, Caller: transport.Caller, Clock: c, Logger: quiet}
	joining, returning := must(p.link.ListenFor(pki.JoinService, transport.Anyone)), must(p.link.ListenFor(pki.ReturnService, transport.AnyKey))
	c.run(func(ctx context.Context) error { return joins.Serve(ctx, joining) })
	c.run(func(ctx context.Context) error { return transport.Serve(ctx, returning, returns.Handler(), quiet) })
	return p
}

func (c *cluster) trusted(name string, keys *pki.Cluster) *trustedPeer {
	p := c.serve(name, keys)
	c.register(pki.PeerRecord{
		PeerID: p.self.ID, Name: name, WireGuard: p.self.WireGuard.Public(), Addresses: []netip.Addr{p.address.Addr()}, Port: int(p.address.Port()),
	})
	return p
}

func (c *cluster) register(record pki.PeerRecord) {
	check(c.t, c.records.Register(c.t.Context(), func(string) bool { return false }, record))
}

// token creates a token with kube.TokenSecret or kube.GuestTokenSecret.
func (c *cluster) token(p *trustedPeer, secret func(pki.Token, time.Time, string) *corev1.Secret) string {
	token := must(pki.NewToken(p.self.Cluster().Pin()))
	must(c.api.CoreV1().Secrets(metav1.NamespaceSystem).Create(c.t.Context(), secret(token, time.Now().Add(time.Hour), ""), metav1.CreateOptions{}))
	return token.String()
}

// anyPort is the host's network, but binds a free port whichever is asked for.
type anyPort struct{ config.Network }

func (n anyPort) Listen(ctx context.Context, _ string) (net.Listener, error) {
	return n.Network.Listen(ctx, "127.0.0.1:0")
}

// host is the configuration of a host with an empty data directory and a guest token.
func (c *cluster) host(name string) config.Config {
	machine := config.Machine{Wire: anyPort{config.Machine{}.Network()}}
	machine.Runtime = struct{ node.Runtime }{}
	return must(config.Config{
		DataDir: c.t.TempDir(), Name: name, Advertise: "127.0.0.1", Version: "new", Addresses: []string{c.first.address.String()},
		Token: c.token(c.first, kube.GuestTokenSecret), Machine: machine, Logger: quiet,
	}.WithDefaults())
}

// start does what a peer does first. It does not wait for bound pods to go.
func (c *cluster) start(cfg config.Config) (*Entry, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Minute)
	defer cancel()
	return Enter(ctx, cfg, &Retrier{Log: slog.New(slog.NewTextHandler(onWrite(cancel), nil))})
}

type onWrite func()

func (f onWrite) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("still bound")) {
		f()
	}
	return len(b), nil
}

func (c *cluster) guest(name string) (*Entry, config.Config) {
	c.t.Helper()
	cfg := c.host(name)
	e, err := c.start(cfg)
	check(c.t, err)
	return e, cfg
}

// admitted waits until the full peers accept or refuse a guest's certificate, as want says.
func (c *cluster) admitted(e *Entry, want bool) {
	c.t.Helper()
	for deadline := time.After(30 * time.Second); ; {
		changed := c.guests.Changed()
		if err := c.revoked.Refuse(must(pki.ParsePeer(e.Self.Certificate().Leaf))); (err == nil) == want {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			c.t.Fatalf("guest %s is admitted: %t", e.Self.Name, !want)
		}
	}
}

// rotated replaces all keys as after a revocation, so the old CA does not vouch for the new one.
func rotated(keys *pki.Cluster) *pki.Cluster {
	keys = keys.Condemn()
	for now := time.Now().Add(-time.Hour); keys.Turning(); now = now.Add(time.Minute) {
		for _, kind := range pki.Kinds {
			if next := must(keys.Next(kind, now)); next != nil {
				keys = next
			}
		}
	}
	return keys
}
