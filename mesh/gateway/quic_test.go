package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

func isRefusedQUIC(err error) bool {
	refused, ok := errors.AsType[*quic.TransportError](err)
	return ok && refused.ErrorCode == quic.ConnectionRefused
}

func drainInBackground(t *testing.T, g *Gateway) (wait func()) {
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		g.Drain(t.Context())
	}()
	polling.Soon(t, "the drain begins", func(context.Context) error {
		if !g.Report().Draining {
			return errors.New("not yet")
		}
		return nil
	})
	return func() {
		select {
		case <-drained:
		case <-time.After(polling.Timeout()):
			t.Fatalf("the drain still waits for %d connections", g.Report().Connections)
		}
	}
}

// TestReplacementCutsNoRequest replaces a gateway as the peer does: the successor gets the table, and then the predecessor drains.
//
// https://github.com/caddyserver/caddy/issues/4348
func TestReplacementCutsNoRequest(t *testing.T) {
	release := make(chan struct{})
	f := newFronts(t, backendOf(t, twoParts(release)), table.Rule{})
	old := start(t, f.Table)
	protocols := append([]string{overHTTP3, overHTTP3, overHTTP3, overHTTP3}, allProtocols...) // the kernel would give some to a second socket
	var responses []*http.Response
	for _, protocol := range protocols {
		client, url := f.client(t, protocol)
		responses = append(responses, begin(t, client, url+"/slow"))
	}
	awaitMetric(t, old, fmt.Sprint("shoal_gateway_connections ", len(protocols)))

	successor := start(t, f.Table)
	wait := drainInBackground(t, old)
	client, url := f.client(t, overHTTP2)
	get(t, client, url)
	client, url = f.client(t, overHTTP3)
	if _, err := client.Get(url); !isRefusedQUIC(err) {
		t.Errorf("a new QUIC connection during the drain: %v", err)
	}
	close(release)
	for i, response := range responses {
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != "first,second" {
			t.Errorf("%s: %q, %v", protocols[i], body, err)
		}
	}
	wait()
	polling.Soon(t, "the successor has the UDP port", func(context.Context) error {
		apply(t, successor, f.Table)
		successor.mu.Lock()
		defer successor.mu.Unlock()
		if successor.binds[f.secure].quic == nil {
			return errors.New("not yet")
		}
		return nil
	})
	client, url = f.client(t, overHTTP3)
	get(t, client, url)
}

func TestDrainClosesQUICConnectionsThatIgnoreGoAway(t *testing.T) {
	f := newFronts(t, backendOf(t, said("ok")), table.Rule{})
	g := start(t, f.Table)
	f.tls.NextProtos = []string{http3.NextProtoH3}
	conn, err := quic.DialAddr(t.Context(), f.secure, f.tls, &quic.Config{KeepAlivePeriod: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer closeQUICConn(conn)
	if _, err := conn.AcceptUniStream(t.Context()); err != nil { // the server's control stream
		t.Fatal(err)
	}
	drainInBackground(t, g)()
}

// TestQUICPortDuringUpgrades: a gateway recognizes its predecessor by SO_REUSEPORT, and reports only another process on its UDP port.
func TestQUICPortDuringUpgrades(t *testing.T) {
	f := newFronts(t, backendOf(t, said("ok")), table.Rule{})
	f.Version = table.Version
	foreign, err := net.ListenPacket("udp", f.secure)
	if err != nil {
		t.Fatal(err)
	}
	g := start(t, &table.Table{})
	report, err := g.Apply(f.Table)
	foreign.Close()
	if err != nil || report.Listeners[1].Binds[0].Error == "" {
		t.Errorf("while another process has the port: %+v, %v", report, err)
	}
	predecessor, err := sharing.ListenPacket(t.Context(), "udp", f.secure)
	if err != nil {
		t.Fatal(err)
	}
	apply(t, g, f.Table) // no error while the predecessor drains
	predecessor.Close()
	apply(t, g, f.Table)
	client, url := f.client(t, overHTTP3)
	get(t, client, url)
	if !isShared(f.secure) {
		t.Error("a successor cannot recognize the gateway")
	}
}
