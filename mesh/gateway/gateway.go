package gateway

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal/mesh/gateway/accesslog"
	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

const (
	retryBind  = 2 * time.Second
	sweepIdle  = 15 * time.Second
	retireTime = time.Hour // for requests of a listener that is gone
)

// Gateway listens and proxies according to the newest table.
type Gateway struct {
	log       *slog.Logger
	h2c       *http.Transport
	outside   *http.Transport           // for authentication services and OIDC issuers outside the cluster
	external  *net.Dialer               // for backends outside the cluster
	proxy     atomic.Pointer[proxyFunc] // for OIDC issuers
	mirroring chan struct{}

	writeSilence time.Duration // tests shorten the constant

	connections        *connLimit
	sessions           *connLimit // of UDP
	unreportedRefusals atomic.Uint64
	refused            chan struct{} // wakes AwaitOverload
	drainStarted       chan struct{}
	refusalWarning     oncePerMinute
	proxyErrors        atomic.Uint64 // connections without a valid PROXY header
	proxyWarning       oncePerMinute

	logs          *accesslog.Queue
	encoders      chan struct{} // has an element for each response that is being compressed
	loginFailures login.Failures
	failed        chan struct{} // an endpoint has failed
	ejections     atomic.Uint64

	mu       sync.Mutex // guards the fields below
	plane    *plane
	binds    map[string]*bind
	reported []table.ListenerReport // without bind errors
	problems []string
	pairs    map[table.Certificate]*tls.Certificate // cache of parsed certificates
	counts   map[place]*counts
	counted  map[place]*counts // the counts that the table under construction uses
	sampled  time.Time         // the last sample of the rates
	draining bool
}

// New returns a gateway that is idle until Apply is called. The caller must also start Run.
func New(log *slog.Logger) *Gateway {
	g := &Gateway{log: log, h2c: newTransport(), outside: outside(others), binds: map[string]*bind{}, counts: map[place]*counts{},
		mirroring: make(chan struct{}, mirrorMax), failed: make(chan struct{}, 1), sampled: time.Now()}
	g.logs = accesslog.NewQueue()
	g.encoders = make(chan struct{}, maxEncoders)
	g.external = outsideDialer(others)
	g.writeSilence = writeSilence
	g.connections = newConnLimit(g.noteRefusal)
	g.sessions = newConnLimit(g.noteRefusal)
	g.refused = make(chan struct{}, 1)
	g.drainStarted = make(chan struct{})
	g.h2c.Protocols = new(http.Protocols)
	g.h2c.Protocols.SetUnencryptedHTTP2(true)
	return g
}

// Apply replaces the current table. Invalid entries are skipped and reported. Only a table of a newer version is refused as a whole.
func (g *Gateway) Apply(t *table.Table) (*table.Report, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	pairs := map[table.Certificate]*tls.Certificate{}
	sound, problems, err := t.Sound(func(c *table.Certificate) error {
		pair, err := g.pairs[*c], error(nil)
		if pair == nil {
			var made tls.Certificate
			made, err = tls.X509KeyPair([]byte(c.Chain), []byte(c.Key))
			pair = &made
		}
		if err == nil {
			pairs[*c] = pair
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	g.pairs = pairs
	g.setProxy(t.Proxy)
	g.logs.Configure(sound)
	g.counted = map[place]*counts{}
	last := g.plane
	g.plane = g.ready(sound, last)
	g.counts = g.counted
	g.problems = nil
	for _, problem := range problems {
		g.problems = append(g.problems, problem.Error())
	}
	g.reported = nil
	for i := range t.Listeners {
		l := table.ListenerReport{Name: t.Listeners[i].Name}
		for _, address := range t.Listeners[i].Bind {
			l.Binds = append(l.Binds, table.BindReport{Address: address})
		}
		g.reported = append(g.reported, l)
	}
	if !g.draining {
		g.bind()
	}
	if last != nil {
		g.plane.sweep(last)
	}
	return g.report(), nil
}

// bind opens and retires listening addresses to match the plane.
func (g *Gateway) bind() {
	for address, b := range g.binds {
		if s := g.plane.sites[address]; s == nil || s.kind != b.kind {
			b.retire(after(retireTime))
			delete(g.binds, address)
		}
	}
	for address, s := range g.plane.sites {
		b := g.binds[address]
		if b == nil {
			b = &bind{gateway: g, address: address, kind: s.kind}
			g.binds[address] = b
		}
		b.site.Store(s)
		b.open()
	}
}

// after returns a context that is cancelled after d.
func after(d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(d, cancel)
	return ctx
}

// sweep closes the idle connections to endpoints and transports that only the previous plane had.
func (p *plane) sweep(last *plane) {
	for address, e := range last.endpoints {
		if p.endpoints[address] == nil {
			e.pool.Close()
		}
	}
	for key, transport := range last.encrypted {
		if p.encrypted[key] == nil {
			transport.CloseIdleConnections()
		}
	}
}

// Run retries failed binds and failing endpoints, closes idle connections and samples the request rates, until the context ends.
func (g *Gateway) Run(ctx context.Context) {
	binding, sweeping := time.NewTicker(retryBind), time.NewTicker(sweepIdle)
	defer binding.Stop()
	defer sweeping.Stop()
	sampling := time.NewTimer(untilNextMinute())
	defer sampling.Stop()
	go g.recheckFailures(ctx)
	for {
		select {
		case <-ctx.Done():
			return
		case <-sampling.C:
			g.sampleRates(time.Now())
			sampling.Reset(untilNextMinute())
		case <-binding.C:
			g.mu.Lock()
			if !g.draining {
				for _, b := range g.binds {
					b.open()
				}
			}
			g.mu.Unlock()
		case now := <-sweeping.C:
			g.mu.Lock()
			endpoints := map[string]*endpoint{}
			if g.plane != nil {
				endpoints = g.plane.endpoints
			}
			g.mu.Unlock()
			for _, e := range endpoints {
				e.pool.CloseIdle(now.Add(-idleFor))
			}
		}
	}
}

// Report returns the status of the newest table.
func (g *Gateway) Report() *table.Report {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.report()
}

func (g *Gateway) report() *table.Report {
	r := &table.Report{Reads: table.Version, PID: os.Getpid(), Connections: g.openConnections(), Draining: g.draining}
	r.Problems = slices.Clone(g.problems)
	if program, err := os.Executable(); err == nil {
		r.Program = filepath.Base(program)
	}
	if g.plane != nil {
		r.Revision = g.plane.revision
	}
	for _, l := range g.reported {
		l.Binds = slices.Clone(l.Binds)
		for i := range l.Binds {
			l.Binds[i].Error = g.failure(l.Name, l.Binds[i].Address)
		}
		r.Listeners = append(r.Listeners, l)
	}
	return r
}

// failure returns why an address accepts no connections for a listener, or "".
func (g *Gateway) failure(listener, address string) string {
	b := g.binds[address]
	switch {
	case g.draining:
		return "the gateway is shutting down"
	case b == nil || !slices.Contains(b.site.Load().names, listener):
		return "the listener is not valid: see problems"
	case b.err != nil:
		return b.err.Error()
	case b.quicErr != nil:
		return "HTTP/3: " + b.quicErr.Error()
	}
	return ""
}

// Drain releases all addresses, and returns when the last connection has closed or the context has ended.
func (g *Gateway) Drain(ctx context.Context) {
	g.mu.Lock()
	if !g.draining {
		close(g.drainStarted)
	}
	g.draining = true
	for _, b := range g.binds {
		b.retire(ctx)
	}
	g.mu.Unlock()
	for ticker := time.NewTicker(100 * time.Millisecond); g.openConnections() > 0; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

func portOf(address string) int {
	port, _ := strconv.Atoi(address[strings.LastIndexByte(address, ':')+1:]) // validated by package table
	return port
}

func altSvc(port int) string {
	return `h3=":` + strconv.Itoa(port) + `"; ma=86400`
}
