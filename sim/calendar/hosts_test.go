package calendar

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"shoal/mesh/membership"
	"shoal/peer/pki"
	"shoal/peer/pki/kubeconfig"
	"shoal/peer/transport"
)

var (
	quiet = slog.New(slog.DiscardHandler)
	// founderAddress is the only port of the cluster: all hosts call the founder.
	founderAddress = netip.MustParseAddrPort("192.0.2.1:7443")
	guestPods      = netip.MustParsePrefix("10.32.9.0/24")
)

// service represents all services between peers.
const service = "calendar"

// cluster is a founder that never stops, a second full peer and a guest. It stands in for the store and for gossip.
type cluster struct {
	t                      *testing.T
	founder, second, guest *host
	port                   *bufconn.Listener
}

// host is a data directory, and the parts of a peer that hold its credentials.
type host struct {
	name, dir string
	address   netip.Addr

	self       *pki.Peer // nil while the host is off
	link       *transport.Link
	kubeconfig *kubeconfig.File // nil on a guest
	cancel     context.CancelFunc
	running    sync.WaitGroup
}

// listener and conn report a deadline as a socket does. TLS treats the error of bufconn as permanent, so no connection would be reused.
type (
	listener struct{ net.Listener }
	conn     struct{ net.Conn }
)

func (l listener) Accept() (net.Conn, error) {
	accepted, err := l.Listener.Accept()
	return conn{accepted}, err
}

func (c conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if os.IsTimeout(err) {
		err = os.ErrDeadlineExceeded
	}
	return n, err
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// newCluster starts a cluster whose CA has the given age.
func newCluster(t *testing.T, age time.Duration) *cluster {
	now := time.Now()
	keys := must(pki.Found(now.Add(-age), netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16")))
	newHost := func(name, address string) *host {
		return &host{name: name, dir: t.TempDir(), address: netip.MustParseAddr(address)}
	}
	c := &cluster{
		t: t, port: bufconn.Listen(64 << 10),
		founder: newHost("founder", "192.0.2.1"), second: newHost("second", "192.0.2.2"), guest: newHost("guest", "192.0.2.3"),
	}
	for _, h := range []*host{c.founder, c.second} {
		must(must(pki.Prepare(h.dir)).Found(now, keys, h.name, []netip.Addr{h.address}))
		c.start(h)
	}
	pending := must(pki.Prepare(c.guest.dir))
	leaf := must(keys.SignGuest(now, must(x509.ParseCertificateRequest(must(pending.Request()))), c.guest.name))
	must(pending.CompleteGuest(now, keys.StateFor(leaf, guestPods, must(c.Contacts(t.Context()))), c.guest.name))
	c.start(c.guest)
	return c
}

// up returns the running hosts.
func (c *cluster) up() (hosts []*host) {
	for _, h := range []*host{c.founder, c.second, c.guest} {
		if h.self != nil {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// start performs the steps of a peer's start that concern credentials, in the same order.
func (c *cluster) start(h *host) {
	var ctx context.Context
	ctx, h.cancel = context.WithCancel(c.t.Context())
	h.self = must(pki.Load(h.dir, time.Now()))
	h.link = must(transport.Open(transport.Config{
		Identity: h.self, Connect: c.dial, Logger: quiet,
		Resolve: func(string) (string, error) { return founderAddress.String(), nil },
		OpenPort: func(context.Context, string) (net.Listener, error) {
			if h == c.founder {
				return listener{c.port}, nil
			}
			return bufconn.Listen(1), nil
		},
	}))
	h.running.Go(func() { _ = h.link.Run(ctx) })
	switch h {
	case c.guest:
		c.refreshGuest()
		return
	case c.second:
		told := must(h.self.Returned(ctx, c.dial, founderAddress.String(), pki.Token{}))
		must(h.self.Adopt(time.Now(), told.Cluster))
	default:
		c.serve(ctx)
	}
	must(h.self.Ensure(time.Now(), []netip.Addr{h.address}))
	h.kubeconfig = kubeconfig.New(h.kubeconfigPath(), h.self, netip.AddrPortFrom(h.address, 7443), c, quiet)
	must(0, h.kubeconfig.Write())
	h.running.Go(func() { _ = h.self.Run(ctx, time.Now, quiet) })
	h.running.Go(func() { _ = h.kubeconfig.Keep(ctx) })
}

func (h *host) kubeconfigPath() string { return filepath.Join(h.dir, "kubeconfig") }

func (h *host) stop() {
	h.cancel()
	h.running.Wait()
	h.self = nil
}

// serve offers the founder's services.
func (c *cluster) serve(ctx context.Context) {
	h := c.founder
	returning := &pki.ReturnServer{Peer: h.self, Known: c, Guests: c, Caller: transport.Caller, Clock: c, Logger: quiet}
	returns := must(h.link.ListenFor(pki.ReturnService, transport.AnyKey))
	h.running.Go(func() { _ = transport.Serve(ctx, returns, returning.Handler(), quiet) })
	calls := must(h.link.ListenFor(service, transport.TrustedAndGuests))
	h.running.Go(func() {
		for conn, err := calls.Accept(); err == nil; conn, err = calls.Accept() {
			_, _ = conn.Write([]byte{1})
			_ = conn.Close()
		}
	})
}

// call returns an error unless the founder and a host accept each other's certificates.
func (c *cluster) call(h *host) error {
	conn, err := h.link.Dial(c.t.Context(), c.founder.self.ID, service)
	if err == nil {
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1))
	}
	if err != nil {
		return fmt.Errorf("%s cannot call the founder: %w", h.name, err)
	}
	return nil
}

// refreshGuest is one round of a guest's refresh.
func (c *cluster) refreshGuest() {
	self := c.guest.self
	reported := pki.Joiner{Addresses: []netip.Addr{c.guest.address}, Port: 7443, Dial: c.dial}
	must(0, self.AdoptGuest(must(self.GuestReturned(c.t.Context(), reported, founderAddress.String())).Guest))
}

// adopt gives new keys to the running hosts, as the keyring does.
func (c *cluster) adopt(keys *pki.Cluster) {
	for _, h := range c.up() {
		if h == c.guest {
			c.refreshGuest()
			continue
		}
		must(h.self.Adopt(time.Now(), keys))
		h.kubeconfig.Outdate()
	}
}

func (c *cluster) dial(ctx context.Context, _ string) (net.Conn, error) {
	return c.port.DialContext(ctx)
}

func (*cluster) Now() time.Time                                            { return time.Now() }
func (*cluster) Members() []membership.Member                              { return nil }
func (*cluster) Subscribe(context.Context) <-chan membership.Event         { return nil }
func (*cluster) OnRecord(context.Context, string) error                    { return nil }
func (*cluster) Standing(context.Context, string, netip.Addr) pki.Standing { return pki.Standing{} }

func (c *cluster) Contacts(context.Context) ([]pki.Contact, error) {
	return []pki.Contact{{ID: c.founder.self.ID, Address: founderAddress}}, nil
}

func (*cluster) UpdateGuest(_ context.Context, reported pki.PeerRecord, _ netip.Addr) (pki.PeerRecord, pki.Standing, error) {
	reported.PodRange = guestPods
	return reported, pki.Standing{}, nil
}
