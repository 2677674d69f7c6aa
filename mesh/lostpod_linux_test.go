package mesh_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"testing"
	"time"

	"shoal/mesh/gateway"
	"shoal/mesh/gateway/table"
	"shoal/mesh/nstest"
	"shoal/mesh/podnet"
	"shoal/mesh/services"
	"shoal/mesh/vip"
)

// The gateway has no code for lost pods: the node resets the gateway's sockets like any others.
func TestGatewayReleasesTheClientsOfALostPod(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	network, err := podnet.Open(ctx, podnet.Config{PodCIDR: podCIDR(9), ClusterCIDR: clusterCIDR})
	must(err)
	proxy, err := vip.Open(ctx, vip.Config{Node: vip.Node{
		Name: nodeName(9), IPs: []netip.Addr{underlay(9)}, PodCIDR: podCIDR(9), ClusterCIDR: clusterCIDR, ServiceCIDR: serviceCIDR,
	}})
	must(err)
	t.Cleanup(func() { must(errors.Join(proxy.Close(context.Background()), network.Close(context.Background()))) })
	must(proxy.Sync(ctx, services.Batch{Full: true}))
	pod := nstest.New(t)
	podIP, err := network.Attach(ctx, "lost", pod.Path())
	must(err)

	arrived := make(chan struct{})
	server := &http.Server{Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/websocket":
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", "websocket")
			w.WriteHeader(http.StatusSwitchingProtocols)
			fallthrough
		case "/events":
			w.(http.Flusher).Flush()
		}
		arrived <- struct{}{}
		<-ctx.Done()
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	listener := pod.Listen("tcp4", ":8080")
	go func() { _ = server.Serve(listener) }()
	defer server.Close()

	const http1, http2, stream = "127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8003"
	endpoints := []string{netip.AddrPortFrom(podIP, 8080).String()}
	routes := &table.Table{Version: table.Version, Rules: map[string]table.Rule{}, Backends: map[string]table.Backend{
		http1: {Endpoints: endpoints}, http2: {Endpoints: endpoints, Protocol: table.BackendH2C}, stream: {Endpoints: endpoints},
	}}
	for bind, protocol := range map[string]table.Protocol{http1: table.HTTP, http2: table.HTTP, stream: table.TCP} {
		routes.Rules[bind] = table.Rule{Backends: []table.BackendRef{{Backend: bind, Weight: 1}}}
		routes.Listeners = append(routes.Listeners, table.Listener{
			Name: bind, Bind: []string{bind}, Protocol: protocol, Routes: []table.Route{{Rule: bind}},
		})
	}
	g := gateway.New(slog.New(slog.DiscardHandler))
	t.Cleanup(func() { g.Drain(ctx) })
	_, err = g.Apply(routes)
	must(err)

	clients := map[string]net.Conn{}
	for name, c := range map[string]struct{ gateway, path, connection string }{
		"request":        {http1, "/slow", "close"},
		"events":         {http1, "/events", "close"},
		"WebSocket":      {http1, "/websocket", "Upgrade\r\nUpgrade: websocket"},
		"HTTP/2 request": {http2, "/slow", "close"},
		"HTTP/2 events":  {http2, "/events", "close"},
		"TCP stream":     {stream, "/events", "close"},
	} {
		conn, err := net.Dial("tcp", c.gateway)
		must(err)
		defer conn.Close()
		_, err = io.WriteString(conn, "GET "+c.path+" HTTP/1.1\r\nHost: site.test\r\nConnection: "+c.connection+"\r\n\r\n")
		must(err)
		<-arrived
		clients[name] = conn
	}

	link, err := pod.Links().LinkByName("eth0")
	must(err)
	must(pod.Links().LinkSetDown(link))
	connections, err := proxy.Connections(func(a netip.Addr) bool { return a == podIP })
	must(err)
	actions := map[vip.Connection]vip.Action{}
	for _, c := range connections {
		actions[c] = vip.Reset
	}
	must(proxy.Treat(actions))
	for name, conn := range clients {
		must(conn.SetDeadline(time.Now().Add(timeout)))
		if got, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s is still open after %q", name, got)
		}
	}
}
