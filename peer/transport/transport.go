// Package transport is a peer's single TCP port. Every connection is TLS 1.3, and ALPN selects the service. `h2` and `http/1.1` are the Kubernetes
// API, where a client certificate is optional. `shoal/<service>` are the services between peers, each of which declares its [Callers]. By default
// they require the certificate of a full peer of the same cluster.
//
// Other packages see a service as a plain net.Listener and a dial function. They dial a peer by its ID; the transport resolves its address and
// verifies that the server holds that peer's key.
package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"shoal/peer/pki"
)

const (
	servicePrefix = "shoal/"

	// TCP keepalive detects a dead host after about 20 s, even on an idle connection.
	keepAliveIdle     = 10 * time.Second
	keepAliveInterval = 3 * time.Second
	keepAliveCount    = 3
)

// Config configures a Link.
type Config struct {
	// Identity is this peer's key and certificate. The certificate may be renewed at any time.
	Identity *pki.Peer
	// Listen is the IP address to bind, empty for all.
	Listen string
	// Port is the port to bind. 0 picks a free one, for tests.
	Port int
	// OpenPort and Connect replace TCP in simulations; nil is TCP. Addresses are host:port.
	OpenPort func(ctx context.Context, address string) (net.Listener, error)
	Connect  func(ctx context.Context, address string) (net.Conn, error)
	// Keep parks an API client's connection, from which nothing was read, for the next peer process on this host. It is called once this process has
	// stopped serving the API. If Keep is nil or returns false, the connection is closed, which makes the client retry.
	Keep func(client *net.TCPConn) bool
	// Resolve returns a peer's last known address (host:port). Dial returns its error.
	Resolve func(peerID string) (string, error)
	// Refuse, if set, may reject a peer whose certificate is valid, for example because it was removed from the cluster.
	Refuse func(peer pki.PeerCertificate) error
	// RefuseService, if set, may reject one service of a peer, in both directions.
	RefuseService func(peerID, service string) error

	HandshakeTimeout time.Duration // default 10 s
	DialTimeout      time.Duration // for the TCP connection; default 5 s
	MaxHandshakes    int           // in flight at once; default 512
	// MaxHandshakesPerSource bounds those from one address. The default is 128.
	MaxHandshakesPerSource int
	// ComputingHandshakes bounds the handshakes that use the CPU at once. The default is one per core.
	ComputingHandshakes int
	// Reserved, if set, reports whether an address is a full peer's. Its handshakes proceed when others are queued or dropped.
	Reserved func(source netip.Addr) bool
	Logger   *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.HandshakeTimeout == 0 {
		c.HandshakeTimeout = 10 * time.Second
	}
	if c.DialTimeout == 0 {
		c.DialTimeout = 5 * time.Second
	}
	if c.MaxHandshakes == 0 {
		c.MaxHandshakes = 512
	}
	if c.MaxHandshakesPerSource == 0 {
		c.MaxHandshakesPerSource = 128
	}
	if c.ComputingHandshakes == 0 {
		c.ComputingHandshakes = runtime.GOMAXPROCS(0)
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Reserved == nil {
		c.Reserved = func(netip.Addr) bool { return false }
	}
	if c.RefuseService == nil {
		c.RefuseService = func(string, string) error { return nil }
	}
	if c.OpenPort == nil {
		c.OpenPort = OpenPort
	}
	if c.Connect == nil {
		c.Connect = Connect
	}
	return c
}

// Link is the open peer port. Connections wait in the kernel's backlog until Run serves them.
type Link struct {
	config    Config
	tcp       net.Listener
	api       *queue
	apiTLS    atomic.Pointer[apiTLS]
	slots     slots
	limiter   cpuLimiter
	closed    chan struct{}
	closeOnce sync.Once

	mu       sync.Mutex
	services map[string]*queue
	conns    map[*Conn]struct{} // the open connections between peers
	quotas   map[quotaKey]*quota
}

// Open binds the port. Its errors name the flag that changes the address.
func Open(config Config) (*Link, error) {
	config = config.withDefaults()
	address := net.JoinHostPort(config.Listen, strconv.Itoa(config.Port))
	listener, err := config.OpenPort(context.Background(), address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("TCP port %d is in use by another process: stop it, or choose another port with --listen", config.Port)
	}
	if err != nil {
		return nil, fmt.Errorf("bind TCP %s (change it with --listen): %w", address, err)
	}
	l := &Link{
		config: config, tcp: listener, closed: make(chan struct{}),
		slots: slots{
			max: config.MaxHandshakes, maxPerSource: config.MaxHandshakesPerSource, reserved: config.Reserved, taken: map[netip.Addr]int{},
		},
		limiter:  cpuLimiter{free: config.ComputingHandshakes},
		services: map[string]*queue{}, conns: map[*Conn]struct{}{}, quotas: map[quotaKey]*quota{},
	}
	l.api = newQueue(listener.Addr(), apiQueueLength, func() {})
	return l, nil
}

// OpenPort is the default of Config.OpenPort: it listens on TCP.
func OpenPort(ctx context.Context, address string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, "tcp", address)
}

// Connect is the default of Config.Connect: it dials TCP.
func Connect(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{KeepAliveConfig: keepAlive()}
	return dialer.DialContext(ctx, "tcp", address)
}

func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: keepAliveIdle, Interval: keepAliveInterval, Count: keepAliveCount}
}

// Addr returns the bound address.
func (l *Link) Addr() net.Addr { return l.tcp.Addr() }

// API returns the listener of the Kubernetes API. It yields *tls.Conn with a completed handshake, so that http.Server sees the protocol and the
// client certificate. That certificate, if present, is signed by the cluster's CA but may have expired. On a guest, the listener yields the
// connections before their handshake, for relaying.
func (l *Link) API() net.Listener { return l.api }

// canonical lets callers abbreviate "shoal/raft" as "raft".
func canonical(service string) string {
	return servicePrefix + strings.TrimPrefix(service, servicePrefix)
}

// Callers says who may call a service. The TLS handshake enforces it.
type Callers int

const (
	// Trusted callers are the full peers, which hold the cluster's keys.
	Trusted Callers = iota
	// TrustedAndGuests are all peers. The service must limit what a guest may do: see Conn.Guest and CallerIsGuest.
	TrustedAndGuests
	// AnyKey callers prove only that they hold a key. The service must look up the caller's ID in the cluster's records.
	AnyKey
	// Anyone needs no certificate, and has no peer ID.
	Anyone
)

// Listen offers a service to full peers only.
func (l *Link) Listen(service string) (net.Listener, error) { return l.ListenFor(service, Trusted) }

// ListenFor offers a service to the given callers. The listener yields *Conn, whose PeerID is the caller's verified ID. Closing the listener
// withdraws the service.
func (l *Link) ListenFor(service string, callers Callers) (net.Listener, error) {
	service = canonical(service)
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.closed:
		return nil, fmt.Errorf("listen %s: %w", service, net.ErrClosed)
	default:
	}
	if l.services[service] != nil {
		return nil, fmt.Errorf("listen %s: the service is offered already", service)
	}
	q := newQueue(l.tcp.Addr(), queueLength, func() { l.withdraw(service) })
	q.callers = callers
	l.services[service] = q
	return q, nil
}

func (l *Link) withdraw(service string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.services, service)
}

// Services returns the sorted names of the services that are currently offered.
func (l *Link) Services() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.services))
}

func (l *Link) service(name string) *queue {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.services[name]
}

// apiTLS caches the API's TLS configuration for one generation of the cluster's keys.
type apiTLS struct {
	generation uint64
	config     *tls.Config
}

// apiConfig returns the TLS configuration for API clients. It is re-created only when the cluster's keys change, because it holds the session ticket
// keys.
func (l *Link) apiConfig() *tls.Config {
	cluster := l.config.Identity.Cluster()
	if cached := l.apiTLS.Load(); cached != nil && cached.generation == cluster.Generation {
		return cached.config
	}
	authorities := cluster.CAPool()
	cached := &apiTLS{generation: cluster.Generation, config: &tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     []string{"h2", "http/1.1"},
		GetCertificate: l.config.Identity.GetAPICertificate,
		ClientAuth:     tls.RequestClientCert,
		ClientCAs:      authorities,
		VerifyConnection: func(state tls.ConnectionState) error {
			return verifyAPIClient(state.PeerCertificates, authorities, time.Now())
		},
	}}
	l.apiTLS.Store(cached)
	return cached.config
}

// verifyAPIClient accepts no certificate, or one from the cluster's CA. It also accepts a user's expired certificate, which the API then refuses with
// a 401 and the reason. In TLS 1.3 a client learns of a refused handshake only after it has begun to write, so most clients would report a broken
// connection.
func verifyAPIClient(chain []*x509.Certificate, authorities *x509.CertPool, now time.Time) error {
	if len(chain) == 0 {
		return nil
	}
	leaf := chain[0]
	options := x509.VerifyOptions{
		Roots: authorities, Intermediates: x509.NewCertPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, intermediate := range chain[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	if _, notPeer := pki.ParsePeer(leaf); notPeer != nil && now.After(leaf.NotAfter) {
		options.CurrentTime = leaf.NotAfter
	}
	_, err := leaf.Verify(options)
	return err
}

// ForUsers returns the TLS configuration for serving the API on another port.
func (l *Link) ForUsers() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, GetCertificate: l.config.Identity.GetCertificate,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return l.apiConfig(), nil },
	}
}

// ForRelayedUsers returns the TLS configuration for API clients that a guest relays, with a certificate for the guest's DNS names and addresses.
func (l *Link) ForRelayedUsers(hosts []string) *tls.Config {
	config := l.apiConfig().Clone()
	config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return l.config.Identity.RelayCertificate(hosts) }
	config.SessionTicketsDisabled = true // the configuration serves one connection
	return config
}

// serviceConfig returns the TLS configuration for one connection to a service between peers.
func (l *Link) serviceConfig(service string, callers Callers) *tls.Config {
	config := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{service},
		GetCertificate:         l.config.Identity.GetCertificate,
		SessionTicketsDisabled: true, // every connection must prove the caller's key
	}
	if callers == Anyone {
		return config
	}
	config.ClientAuth = tls.RequireAnyClientCert // VerifyConnection does the verification
	if callers == AnyKey {
		config.VerifyConnection = func(state tls.ConnectionState) error { return l.verifyClusterID(state.PeerCertificates) }
		return config
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		peer, err := l.verify(state.PeerCertificates, x509.ExtKeyUsageClientAuth)
		if err == nil && peer.Guest && callers != TrustedAndGuests {
			return fmt.Errorf("guest %s (%s) may not call %s", peer.Name, peer.PeerID, service)
		}
		return err
	}
	return config
}

// verify checks the other end's certificate, for both accepted and dialed connections. It must be a valid certificate of a peer of this cluster that
// was not removed.
//
// A certificate that is not yet valid is accepted. None is issued in advance, so this host's clock must be behind, and it can learn that only from
// other peers.
func (l *Link) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage) (pki.PeerCertificate, error) {
	now := time.Now()
	if len(chain) > 0 && now.Before(chain[0].NotBefore) {
		now = chain[0].NotBefore
	}
	peer, err := l.config.Identity.Cluster().VerifyPeer(now, chain, usage)
	if err != nil {
		return peer, err
	}
	return peer, l.refuse(peer)
}

func (l *Link) refuse(peer pki.PeerCertificate) error {
	if !l.config.Identity.Trusts(peer) {
		return fmt.Errorf("%s (%s) is not among the full peers that this guest knows", peer.Name, peer.PeerID)
	}
	if l.config.Refuse == nil {
		return nil
	}
	if err := l.config.Refuse(peer); err != nil {
		return fmt.Errorf("peer %s (%s): %w", peer.Name, peer.PeerID, err)
	}
	return nil
}

// verifyClusterID admits a returning peer even if its certificate has expired or its CA was replaced. TLS has proved the peer's key, from which its
// ID is derived. A removed peer is admitted too: the service only tells it that it was removed.
func (l *Link) verifyClusterID(chain []*x509.Certificate) error {
	peer, err := pki.ParsePeer(chain[0])
	if err != nil {
		return err
	}
	if own := l.config.Identity.Cluster().ID; peer.ClusterID != own {
		return fmt.Errorf("%w of this cluster: it is of cluster %s", pki.ErrNotPeer, peer.ClusterID)
	}
	return nil
}
