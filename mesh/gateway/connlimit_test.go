package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/sockio"
	"shoal/mesh/gateway/table"
)

// limitAtOnce sets a limit under which a connection can be evicted as soon as it is idle.
func limitAtOnce(g *Gateway, limit int) {
	g.LimitConnections(limit)
	for _, l := range []*connLimit{g.connections, g.sessions} {
		l.mu.Lock()
		l.minIdle = 0
		l.mu.Unlock()
	}
}

func awaitIdle(t *testing.T, l *connLimit, want int) {
	t.Helper()
	polling.Soon(t, "connections are idle", func(context.Context) error {
		l.mu.Lock()
		defer l.mu.Unlock()
		idle := 0
		for s := l.idle.next; s != &l.idle; s = s.next {
			idle++
		}
		if idle != want {
			return fmt.Errorf("%d, want %d", idle, want)
		}
		return nil
	})
}

// TestConnLimitKeepsItsCounts applies random operations, also to connections that were evicted or closed meanwhile.
func TestConnLimitKeepsItsCounts(t *testing.T) {
	const limit = 8
	random := rand.New(rand.NewPCG(1, 2))
	l := newConnLimit(func() {})
	l.setLimit(limit)
	l.minIdle = 0
	var slots, requests []*slot
	for range 5000 {
		switch operation := random.IntN(5); {
		case operation == 0 || len(slots) == 0:
			if s := l.acquire(); s != nil {
				slots = append(slots[max(len(slots)-2*limit, 0):], s)
				s.evictWith(func() {
					if slices.Contains(requests, s) {
						t.Fatal("a connection with a request was evicted")
					}
				})
			}
		case operation == 1:
			if s := slots[random.IntN(len(slots))]; s.begin() {
				requests = append(requests, s)
			}
		case operation == 2:
			slots[random.IntN(len(slots))].release()
		case len(requests) > 0:
			requests[0].end()
			requests = requests[1:]
		}
		if usage := l.snapshot(); usage.used() > limit || usage.open < 0 || usage.extra < 0 {
			t.Fatalf("%+v", usage)
		}
	}
	for _, s := range requests {
		s.end()
	}
	for l.idle.next != &l.idle {
		l.idle.next.release()
	}
	if usage := l.snapshot(); usage.used() != 0 || usage.evicted == 0 {
		t.Errorf("in the end: %+v", usage)
	}
}

func TestNewConnectionsAreNotEvicted(t *testing.T) {
	l := newConnLimit(func() {})
	l.setLimit(1)
	l.minIdle = time.Hour
	l.acquire().evictWith(func() { t.Error("evicted") })
	if l.acquire() != nil {
		t.Error("the limit is exceeded")
	}
}

func TestIdleConnectionsGoFirst(t *testing.T) {
	for _, protocol := range allProtocols {
		t.Run(protocol, func(t *testing.T) {
			release := make(chan struct{})
			f := newFronts(t, backendOf(t, twoParts(release)), table.Rule{})
			g := start(t, f.Table)
			limitAtOnce(g, 3)
			client, url := f.client(t, protocol)
			longPoll := begin(t, client, url+"/slow")
			client, url = f.client(t, protocol)
			get(t, client, url)
			awaitIdle(t, g.connections, 1)
			younger := dial(t, f.plain)
			awaitIdle(t, g.connections, 2)

			wantStatus(t, f.plain, 1, http.StatusOK)
			awaitMetric(t, g, "shoal_gateway_connections_evicted_total 1")
			fmt.Fprint(younger, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
			if _, err := http.ReadResponse(bufio.NewReader(younger), nil); err != nil {
				t.Errorf("the younger idle connection: %v", err)
			}
			close(release)
			if body, err := io.ReadAll(longPoll.Body); err != nil || string(body) != "first,second" {
				t.Errorf("the long poll: %q, %v", body, err)
			}
		})
	}
}

func TestEvictionClosesTheConnection(t *testing.T) {
	routes, address := single(t, backendOf(t, said("ok")), table.Rule{})
	g := start(t, routes)
	limitAtOnce(g, 1)
	idle := dial(t, address)
	if got := sendPieces(idle, shortRequest); got != "200 ok" { // without a request, the time-out for headers would close it too
		t.Fatal(got)
	}
	awaitIdle(t, g.connections, 1)
	wantStatus(t, address, 1, http.StatusOK)
	if _, err := idle.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the evicted connection: %v", err)
	}
}

func TestConnectionsBeyondTheLimitAreRefused(t *testing.T) {
	release := make(chan struct{})
	f := newFronts(t, backendOf(t, twoParts(release)), table.Rule{})
	streams := freeAddress(t)
	f.Backends["echo"] = streamBackend(t, echoStream)
	f.Rules["echo"] = table.Rule{Backends: []table.BackendRef{{Backend: "echo", Weight: 1}}}
	f.Listeners = append(f.Listeners, table.Listener{Name: "tcp", Bind: []string{streams}, Protocol: table.TCP,
		Routes: []table.Route{{Rule: "echo"}}})
	g := start(t, f.Table)
	limitAtOnce(g, 3)
	stream := dial(t, streams)
	wantEchoes(t, stream, 1)
	multiplexed, url := f.client(t, overHTTP2)
	first := begin(t, multiplexed, url+"/slow")
	second := begin(t, multiplexed, url+"/slow")
	awaitMetric(t, g, "shoal_gateway_connection_limit_used 3")

	if response, _ := get(t, multiplexed, url); response.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a further request: %s", response.Status)
	}
	for _, address := range []string{f.plain, f.secure, streams} {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
			_, err = conn.Read(make([]byte, 1))
			conn.Close()
		}
		if !sockio.IsReset(err) {
			t.Errorf("a further connection: %v", err)
		}
	}
	client, url := f.client(t, overHTTP3)
	if _, err := client.Get(url); !isRefusedQUIC(err) {
		t.Errorf("a further QUIC connection: %v", err)
	}
	if overload := g.AwaitOverload(t.Context()); overload.Refused < 5 || overload.Limit != 3 {
		t.Errorf("%+v", overload)
	}

	close(release)
	wantEchoes(t, stream, 1)
	for _, response := range []*http.Response{first, second} {
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != "first,second" {
			t.Errorf("%q, %v", body, err)
		}
	}
	awaitMetric(t, g, "shoal_gateway_connection_limit_used 2")
	wantStatus(t, f.plain, 1, http.StatusOK)
}

func TestUDPSessionsHaveTheirOwnLimit(t *testing.T) {
	backend, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	_ = backend.SetDeadline(time.Now().Add(polling.Timeout()))
	f := newFronts(t, table.Backend{Endpoints: []string{backend.LocalAddr().String()}}, table.Rule{})
	f.Listeners[1] = table.Listener{Name: "udp", Bind: []string{f.secure}, Protocol: table.UDP, Routes: f.Listeners[0].Routes}
	g := start(t, f.Table)
	limitAtOnce(g, 4)
	dial(t, f.plain)
	awaitIdle(t, g.connections, 1)
	for range 10 {
		client, err := net.Dial("udp", f.secure)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		fmt.Fprint(client, "x")
		if _, _, err := backend.ReadFrom(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if sessions := g.sessions.snapshot(); sessions.open != 2 || sessions.evicted != 8 || g.connections.snapshot().evicted > 0 {
		t.Errorf("sessions %+v, connections %+v", sessions, g.connections.snapshot())
	}
}

// TestSlowHTTP2ClientsAreNotEvicted: the handler has returned, but the end of its response still waits for the client.
func TestSlowHTTP2ClientsAreNotEvicted(t *testing.T) {
	l := newConnLimit(func() {})
	l.setLimit(1)
	l.minIdle = 0
	near, far := socketPair(t)
	_ = near.SetWriteBuffer(sockio.LargeBuffer)
	_ = far.SetReadBuffer(sockio.LargeBuffer)
	c := newClientConn(near, l.acquire())
	c.slot.evictWith(func() { c.Close() })
	c.out.useBackground()
	const size = 4 << 20 // more than the socket buffers take
	go func() { _, _ = c.Write(make([]byte, size)) }()
	polling.Soon(t, "the client's window is closed", func(context.Context) error {
		var info *unix.TCPInfo
		var err error
		_ = c.raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
		if err != nil || info.Backoff == 0 || info.Notsent_bytes == 0 { // the backoff counts probes of the window
			return fmt.Errorf("%+v, %v", info, err)
		}
		return nil
	})
	if l.acquire() != nil {
		t.Fatal("the connection was evicted with its response")
	}
	if _, err := io.CopyN(io.Discard, far, size); err != nil {
		t.Fatal(err)
	}
	if l.acquire() == nil {
		t.Error("the connection is not evicted after its response")
	}
}
