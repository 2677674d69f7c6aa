package gateway

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

// resetting returns endpoints that reset each connection when its first byte arrives.
func resetting(t *testing.T, count int) (addresses []string) {
	for range count {
		addresses = append(addresses, streamBackend(t, func(conn *net.TCPConn) {
			_, _ = conn.Read(make([]byte, 1))
			_ = conn.SetLinger(0)
		}).Endpoints[0])
	}
	return addresses
}

// holdEjections keeps the current ejections from expiring on a slow machine, or ends them.
func holdEjections(g *Gateway, until time.Time) (ejected int) {
	for _, e := range g.currentPlane().endpoints {
		e.mu.Lock()
		if f := e.failures["b"]; !f.ejectedUntil.IsZero() {
			f.ejectedUntil = until
			e.failures["b"] = f
			ejected++
		}
		e.mu.Unlock()
	}
	return ejected
}

func awaitEjection(t *testing.T, g *Gateway, attempt func()) {
	t.Helper()
	polling.Soon(t, "an endpoint is ejected", func(context.Context) error {
		attempt()
		if ejected := holdEjections(g, time.Now().Add(time.Hour)); ejected != 1 {
			return fmt.Errorf("%d are ejected", ejected)
		}
		return nil
	})
}

func TestEndpointsThatResetAreEjected(t *testing.T) {
	for _, protocol := range []table.BackendProtocol{table.BackendHTTP, table.BackendH2C} {
		endpoints := slices.Concat(backendOf(t, said("ok")).Endpoints, resetting(t, 1))
		routes, address := single(t, table.Backend{Endpoints: endpoints, Protocol: protocol}, table.Rule{})
		g := start(t, routes)
		client := plain(t)
		awaitEjection(t, g, func() { get(t, client, "http://"+address) })
		apply(t, g, routes)
		wantStatus(t, address, 6, http.StatusOK)
		awaitMetric(t, g, "shoal_gateway_endpoint_ejections_total 1")
	}
}

func TestEjectedEndpointsReturn(t *testing.T) {
	var broken atomic.Bool
	broken.Store(true)
	flaky := backendOf(t, func(w http.ResponseWriter, _ *http.Request) {
		if broken.Load() {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, "back")
	})
	routes, address := single(t, table.Backend{Endpoints: slices.Concat(flaky.Endpoints, backendOf(t, said("")).Endpoints)}, table.Rule{})
	g := start(t, routes)
	client := plain(t)
	awaitEjection(t, g, func() { get(t, client, "http://"+address) })
	broken.Store(false)
	holdEjections(g, time.Now())
	polling.Soon(t, "the endpoint gets requests", func(context.Context) error {
		if _, body := get(t, client, "http://"+address); body != "back" {
			return fmt.Errorf("the body is %q", body)
		}
		return nil
	})
}

func TestStreamEndpointsThatResetAreEjected(t *testing.T) {
	routes, address := single(t, table.Backend{Endpoints: slices.Concat(streamBackend(t, echoStream).Endpoints, resetting(t, 1))}, table.Rule{})
	routes.Listeners[0].Protocol = table.TCP
	g := start(t, routes)
	awaitEjection(t, g, func() {
		conn := dial(t, address)
		defer conn.Close()
		fmt.Fprint(conn, "x")
		_, _ = conn.Read(make([]byte, 1))
	})
	for range 6 {
		wantEchoes(t, dial(t, address), 1)
	}
}

func TestTheLastEndpointsAreNotEjected(t *testing.T) {
	for count, want := range map[int]int{1: 0, 2: 1, 3: 2, 7: 4} {
		routes, address := single(t, table.Backend{Endpoints: resetting(t, count)}, table.Rule{})
		g := start(t, routes)
		for range 3 * count * minFailedRequests {
			wantStatus(t, address, 1, http.StatusBadGateway)
			holdEjections(g, time.Now().Add(time.Hour))
		}
		if ejected := holdEjections(g, time.Now()); ejected != want {
			t.Errorf("%d of %d endpoints are ejected, want %d", ejected, count, want)
		}
	}
}

func TestClientsEjectNothing(t *testing.T) {
	for _, protocol := range []table.Protocol{table.HTTP, table.TCP} {
		arrived := make(chan struct{}, 1)
		waits := func(conn *net.TCPConn) { // and then resets, as many servers do when their client leaves
			_, _ = conn.Read(make([]byte, 1))
			arrived <- struct{}{}
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.SetLinger(0)
		}
		endpoints := slices.Concat(streamBackend(t, waits).Endpoints, streamBackend(t, waits).Endpoints)
		routes, address := single(t, table.Backend{Endpoints: endpoints}, table.Rule{})
		routes.Listeners[0].Protocol = protocol
		g := start(t, routes)
		for _, linger := range []int{0, -1} {
			for range 2 * minFailedRequests {
				conn := dial(t, address)
				fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
				<-arrived
				_ = conn.SetLinger(linger)
				conn.Close()
				awaitMetric(t, g, "shoal_gateway_connections 0")
			}
		}
		if failures := g.Failures(); len(failures) > 0 || g.ejections.Load() > 0 {
			t.Errorf("%s: %d ejections, %+v", protocol, g.ejections.Load(), failures)
		}
	}
}
