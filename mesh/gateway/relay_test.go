package gateway

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/sockio"
	"shoal/mesh/gateway/table"
)

// streamBackend serves each connection with handle, and closes it.
func streamBackend(t *testing.T, handle func(*net.TCPConn)) table.Backend {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := accepted(listener)
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return table.Backend{Endpoints: []string{listener.Addr().String()}}
}

// echoStream uses little memory while it waits.
func echoStream(conn *net.TCPConn) {
	_, _ = io.CopyBuffer(struct{ io.Writer }{conn}, struct{ io.Reader }{conn}, make([]byte, 1024))
}

// echoTunnel agrees to an upgrade, sends "hi" in the same segment, and then echoes.
func echoTunnel(conn *net.TCPConn) {
	from := bufio.NewReaderSize(conn, 16)
	if _, err := http.ReadRequest(from); err == nil {
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nhi")
		_, _ = conn.Write(bufferedBytes(from))
		echoStream(conn)
	}
}

// openTunnel sends data directly after its request.
func openTunnel(t *testing.T, conn net.Conn) net.Conn {
	t.Helper()
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nearly")
	from := bufio.NewReader(conn)
	response, err := http.ReadResponse(from, nil)
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatal(response, err)
	}
	first := make([]byte, len("hiearly"))
	if _, err := io.ReadFull(from, first); err != nil || string(first) != "hiearly" {
		t.Fatalf("the tunnel begins with %q: %v", first, err)
	}
	return conn
}

func wantEchoes(t *testing.T, conn net.Conn, sizes ...int) {
	t.Helper()
	for _, size := range sizes {
		data := randomBytes(size)
		go func() { _, _ = conn.Write(data) }()
		got := make([]byte, size)
		if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, data) {
			t.Fatalf("the echo of %d bytes differs: %v", size, err)
		}
	}
}

// TestRelaysDeliverEveryMessage: no size of a message makes a relay wait for more.
func TestRelaysDeliverEveryMessage(t *testing.T) {
	for name, backend := range map[string]func(*net.TCPConn){"tunnel": echoTunnel, "stream": echoStream} {
		t.Run(name, func(t *testing.T) {
			f := newFronts(t, streamBackend(t, backend), table.Rule{})
			if name == "stream" {
				f.Listeners[0].Protocol = table.TCP
				f.Listeners[1].Protocol = table.TLS
				f.Listeners[1].HTTP3 = false
			}
			g := start(t, f.Table)
			for _, conn := range []net.Conn{dial(t, f.plain), tls.Client(dial(t, f.secure), f.tls)} {
				if name == "tunnel" {
					openTunnel(t, conn)
				}
				wantEchoes(t, conn, 1, idleRead, idleRead+1, sockio.SmallBuffer, sockio.LargeRead, 1<<20, 1)
				conn.Close()
			}
			awaitMetric(t, g, "shoal_gateway_connections 0")
		})
	}
}

func TestTunnelsCountUntilTheyClose(t *testing.T) {
	limited := table.Rule{Access: &table.AccessPolicy{Limits: &table.Limits{Name: "l", Connections: 1}}}
	routes, address := single(t, streamBackend(t, echoTunnel), limited)
	g := start(t, routes)
	conn := openTunnel(t, dial(t, address))
	wantStatus(t, address, 1, http.StatusServiceUnavailable)
	conn.Close()
	awaitMetric(t, g, `shoal_gateway_requests_total{listener="http",rule="r",code="101"} 1`)
	for _, e := range g.currentPlane().endpoints {
		if busy := e.busy.Load(); busy != 0 {
			t.Errorf("the endpoint has %d requests", busy)
		}
	}
	openTunnel(t, dial(t, address))
}

// TestIdleTunnelsHoldNoBuffers counts the heap of the clients and the backend too.
//
// https://github.com/traefik/traefik/issues/5149
func TestIdleTunnelsHoldNoBuffers(t *testing.T) {
	const tunnels, most = 100, 16 << 10
	routes, address := single(t, streamBackend(t, echoTunnel), table.Rule{})
	start(t, routes)
	heap := func() int64 {
		runtime.GC()
		runtime.GC() // the second empties the pools
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := heap()
	for range tunnels {
		wantEchoes(t, openTunnel(t, dial(t, address)), sockio.SmallBuffer)
	}
	polling.Soon(t, "the tunnels are idle", func(context.Context) error {
		if each := (heap() - before) / tunnels; each > most {
			return fmt.Errorf("%d bytes for each", each)
		}
		return nil
	})
}
