package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"github.com/quic-go/quic-go/http3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

// TestProtocolsOfClients: one rule answers HTTP/1.1, h2c, h2 and HTTP/3.
func TestProtocolsOfClients(t *testing.T) {
	certificate, pool := certificateFor(t, "web.example.com")
	tb, address := single(t, backendOf(t, echo), table.Rule{})
	secure := freeAddress(t)
	tb.Certificates = map[string]table.Certificate{"c": certificate}
	tb.Listeners = append(tb.Listeners, table.Listener{
		Name: "https", Bind: []string{secure}, Port: 443, Protocol: table.HTTPS, HTTP3: true, Routes: tb.Listeners[0].Routes,
		TLS: &table.ListenerTLS{Certificates: []string{"c"}},
	})
	start(t, tb)

	h2c := &http.Transport{Protocols: new(http.Protocols)}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	defer h2c.CloseIdleConnections()
	h3 := &http3.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, ServerName: "web.example.com"}}
	defer h3.Close()
	h1 := to(t, secure, pool, "web.example.com")
	h1.Transport.(*http.Transport).ForceAttemptHTTP2 = false
	for _, c := range []struct {
		name, url string
		client    *http.Client
		major     int
	}{
		{"HTTP/1.1", "http://" + address, plain(t), 1},
		{"h2c", "http://" + address, &http.Client{Transport: h2c}, 2},
		{"HTTP/1.1 over TLS", "https://web.example.com", h1, 1},
		{"h2", "https://web.example.com", to(t, secure, pool, "web.example.com"), 2},
		{"HTTP/3", "https://" + secure, &http.Client{Transport: h3}, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, size := range []int{0, 1, 100, 100 << 10} {
				r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, c.url+"/path?q", strings.NewReader(strings.Repeat("x", size)))
				r.Host = "web.example.com"
				response, body := do(t, c.client, r)
				if response.ProtoMajor != c.major || !strings.HasPrefix(body, "POST /path?q host=web.example.com proto=HTTP/1.1\n") ||
					!strings.HasSuffix(body, fmt.Sprintf("\n%d bytes\n", size)) {
					t.Errorf("%s %s\n%s", response.Proto, response.Status, body)
				}
				if announced := response.Header.Get("Alt-Svc"); (announced == `h3=":443"; ma=86400`) != (strings.HasPrefix(c.url, "https") &&
					c.major < 3) {
					t.Errorf("Alt-Svc: %q", announced)
				}
			}
			response, body := get(t, c.client, c.url, func(r *http.Request) { r.Host = "web.example.com" })
			if !strings.HasSuffix(body, "\n0 bytes\n") {
				t.Errorf("GET: %s %s", response.Status, body)
			}
		})
	}
}

// TestGRPC: unary calls, bidirectional streams, trailers and errors pass through, whatever protocol the backend's Service declares.
func TestGRPC(t *testing.T) {
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		_ = grpc.SetTrailer(ctx, metadata.Pairs("x-trailer", "t"))
		return next(ctx, r)
	}))
	healthpb.RegisterHealthServer(server, health.NewServer())
	reflection.Register(server)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }() // it ends with the test
	t.Cleanup(server.Stop)
	for _, protocol := range []table.BackendProtocol{table.BackendHTTP, table.BackendH2C} {
		tb, address := single(t, table.Backend{Endpoints: []string{listener.Addr().String()}, Protocol: protocol}, table.Rule{})
		tb.Listeners[0].Routes[0].Match = table.Match{Path: table.Path{Kind: table.Prefix, Value: "/grpc.health.v1.Health"}}
		tb.Listeners[0].Routes = append(tb.Listeners[0].Routes,
			table.Route{Match: table.Match{Path: table.Path{Kind: table.Prefix, Value: "/grpc.reflection.v1.ServerReflection"}}, Rule: "r"})
		start(t, tb)
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
		t.Cleanup(cancel)

		var trailer metadata.MD
		answer, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
		if err != nil || answer.Status != healthpb.HealthCheckResponse_SERVING || len(trailer["x-trailer"]) != 1 {
			t.Errorf("unary: %v %v, trailer %v", answer, err, trailer)
		}
		_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{Service: "unknown"})
		if status.Code(err) != codes.NotFound {
			t.Errorf("an error of the backend's: %v", err)
		}
		watch, err := healthpb.NewHealthClient(conn).Watch(ctx, &healthpb.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if first, err := watch.Recv(); err != nil || first.Status != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("stream: %v %v", first, err)
		}
		both, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for range 3 { // each request waits for the previous response
			if err := both.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}); err !=
				nil {
				t.Fatal(err)
			}
			if list, err := both.Recv(); err != nil || len(list.GetListServicesResponse().GetService()) == 0 {
				t.Fatalf("both ways: %v %v", list, err)
			}
		}
		if err := both.CloseSend(); err != nil {
			t.Error(err)
		}
		if _, err := both.Recv(); !errors.Is(err, io.EOF) {
			t.Errorf("end of the stream: %v", err)
		}
		if err := conn.Invoke(ctx, "/nothing.Here/Call", &healthpb.HealthCheckRequest{}, &healthpb.HealthCheckResponse{}); status.Code(err) !=
			codes.Unimplemented {
			t.Errorf("without a route: %v", err)
		}
	}
}

// TestWebsockets: a WebSocket survives table changes, and is closed when either side closes.
func TestWebsockets(t *testing.T) {
	ended := make(chan error, 1)
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		for {
			kind, message, err := conn.ReadMessage()
			if err != nil {
				ended <- err
				return
			}
			_ = conn.WriteMessage(kind, message)
		}
	}), table.Rule{Timeouts: table.Timeouts{Request: 2 * time.Second}})
	g := start(t, tb)
	conn, _, err := websocket.DefaultDialer.DialContext(t.Context(), "ws://"+address+"/ws", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(polling.Timeout()))
	for i := range 3 {
		text := strings.Repeat("x", i*50000)
		if err := conn.WriteMessage(websocket.TextMessage, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if _, message, err := conn.ReadMessage(); err != nil || string(message) != text {
			t.Fatalf("%d bytes came back, %v", len(message), err)
		}
		if i == 1 { // the connection outlives the listener and the response timeout
			apply(t, g, &table.Table{})
			time.Sleep(2100 * time.Millisecond) // wall time: the pause must exceed the timeout
		}
	}
	if n := g.Report().Connections; n != 1 {
		t.Errorf("%d connections are open", n)
	}
	conn.Close()
	select {
	case err := <-ended:
		t.Logf("the backend saw: %v", err)
	case <-time.After(polling.Timeout()):
		t.Error("the backend's side stays open")
	}
}

// TestNamesOfTLS: one address serves TLS passthrough, terminated TLS streams and HTTPS, selected by server name. A request for another name
// than the connection's is refused.
func TestNamesOfTLS(t *testing.T) {
	inner, innerPool := certificateFor(t, "pass.example.com")
	pair, err := tls.X509KeyPair([]byte(inner.Chain), []byte(inner.Key))
	if err != nil {
		t.Fatal(err)
	}
	hello := func(l net.Listener) table.Backend {
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				go func() { // responds only after EOF, so each direction must close separately
					defer conn.Close()
					said, _ := io.ReadAll(conn)
					fmt.Fprintf(conn, "got %s", said)
				}()
			}
		}()
		return table.Backend{Endpoints: []string{l.Addr().String()}}
	}
	encrypted, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	open, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	outer, pool := certificateFor(t, "*.example.com")
	secure, tcp := freeAddress(t), freeAddress(t)
	ref := func(b string) table.Rule { return table.Rule{Backends: []table.BackendRef{{Backend: b, Weight: 1}}} }
	own := &table.ListenerTLS{Certificates: []string{"outer"}}
	start(t, &table.Table{
		Certificates: map[string]table.Certificate{"outer": outer},
		Backends:     map[string]table.Backend{"pass": hello(encrypted), "open": hello(open), "web": backendOf(t, echo)},
		Rules:        map[string]table.Rule{"pass": ref("pass"), "open": ref("open"), "web": ref("web")},
		Listeners: []table.Listener{
			{Name: "pass", Bind: []string{secure}, Protocol: table.TLS, Hostname: "pass.example.com", TLS: &table.ListenerTLS{Passthrough: true},
				Routes: []table.Route{{Rule: "pass"}}},
			{Name: "ended", Bind: []string{secure}, Protocol: table.TLS, Hostname: "ended.example.com", TLS: own,
				Routes: []table.Route{{Rule: "open"}}},
			{Name: "web", Bind: []string{secure}, Protocol: table.HTTPS, Hostname: "*.example.com", TLS: own, Routes: []table.Route{{Rule: "web"}}},
			{Name: "strict", Bind: []string{secure}, Protocol: table.HTTPS, Hostname: "strict.example.com",
				TLS: &table.ListenerTLS{Certificates: []string{"outer"}, ClientCA: outer.Chain}, Routes: []table.Route{{Rule: "web"}}},
			{Name: "tcp", Bind: []string{tcp}, Protocol: table.TCP, Routes: []table.Route{{Rule: "open"}}},
		},
	})
	ask := func(conn net.Conn, err error) string {
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
		fmt.Fprint(conn, "this")
		if err := closeWrite(conn); err != nil {
			return err.Error()
		}
		said, err := io.ReadAll(conn)
		return fmt.Sprint(string(said), err)
	}
	if got := ask(tls.Dial("tcp", secure, &tls.Config{RootCAs: innerPool, ServerName: "pass.example.com"})); got != "got this<nil>" {
		t.Errorf("passed through: %s", got)
	}
	if got := ask(tls.Dial("tcp", secure, &tls.Config{RootCAs: pool, ServerName: "ended.example.com"})); got != "got this<nil>" {
		t.Errorf("ended here: %s", got)
	}
	if got := ask(net.Dial("tcp", tcp)); got != "got this<nil>" {
		t.Errorf("TCP: %s", got)
	}
	client := to(t, secure, pool, "web.example.com")
	for host, want := range map[string]int{"web.example.com": 200, "too.example.com": 200, "strict.example.com": 421, "other.org": 404} {
		if response, _ := get(t, client, "https://web.example.com", func(r *http.Request) { r.Host = host }); response.StatusCode != want {
			t.Errorf("%s on web's connection: %s, want %d", host, response.Status, want)
		}
	}
	if _, err := to(t, secure, pool, "strict.example.com").Get("https://strict.example.com"); err == nil { // it ends by itself
		t.Error("strict takes clients without a certificate")
	}
	if _, err := tls.Dial("tcp", secure, &tls.Config{RootCAs: pool, ServerName: "other.org"}); err == nil {
		t.Error("a name that nobody serves gets a certificate")
	}
}

// TestNamesHaveTheirCertificates: a certificate that is configured for a name is served for it, even if another one matches better or this
// one has only a common name.
func TestNamesHaveTheirCertificates(t *testing.T) {
	wide, _ := certificateFor(t, "*.example.com", "shop.example.com")
	own, _ := certificateFor(t, "old.example.com")
	address := freeAddress(t)
	start(t, &table.Table{
		Listeners: []table.Listener{{Name: "https", Bind: []string{address}, Protocol: table.HTTPS, TLS: &table.ListenerTLS{
			Certificates: []string{"wide", "own"}, Names: map[string][]string{"shop.example.com": {"own"}},
		}}},
		Certificates: map[string]table.Certificate{"wide": wide, "own": own},
	})
	for name, want := range map[string]string{"shop.example.com": "old.example.com", "SHOP.example.com": "old.example.com",
		"x.example.com": "*.example.com", "": "*.example.com"} {
		conn, err := tls.Dial("tcp", address, &tls.Config{ServerName: name, InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := conn.ConnectionState().PeerCertificates[0].DNSNames[0]; got != want {
			t.Errorf("who asks for %q is shown the certificate of %s, want %s", name, got, want)
		}
		conn.Close()
	}
}

// TestEncryptedBackends: a TLS backend gets requests only if its certificate is verified.
func TestEncryptedBackends(t *testing.T) {
	certificate, _ := certificateFor(t, "inner.example.com", "second.example.com")
	stranger, _ := certificateFor(t, "inner.example.com")
	pair, err := tls.X509KeyPair([]byte(certificate.Chain), []byte(certificate.Key))
	if err != nil {
		t.Fatal(err)
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2", "http/1.1"}})
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(echo)}
	go func() { _ = server.Serve(l) }() // it ends with the test
	t.Cleanup(func() { server.Close() })
	for _, c := range []struct {
		tls  table.UpstreamTLS
		want int
	}{
		{table.UpstreamTLS{Hostname: "inner.example.com", CA: certificate.Chain}, 200},
		{table.UpstreamTLS{Hostname: "wrong.example.com", CA: certificate.Chain}, 502},
		{table.UpstreamTLS{Hostname: "wrong.example.com", Names: []string{"second.example.com"}, CA: certificate.Chain}, 200},
		{table.UpstreamTLS{Hostname: "inner.example.com", Names: []string{"third.example.com"}, CA: certificate.Chain}, 502},
		{table.UpstreamTLS{Hostname: "inner.example.com", CA: stranger.Chain}, 502},
		{table.UpstreamTLS{Unverified: true}, 200},
	} {
		tb, address := single(t, table.Backend{Endpoints: []string{l.Addr().String()}, Protocol: table.BackendTLS, TLS: &c.tls}, table.Rule{})
		start(t, tb)
		if response, body := get(t, plain(t), "http://"+address); response.StatusCode != c.want {
			t.Errorf("%+v: %s %s", c.tls, response.Status, body)
		}
	}
}

// TestDatagrams: each client stays with one backend and receives its replies. A client whose backend is gone gets another one.
func TestDatagrams(t *testing.T) {
	backend := func(name string) string {
		socket, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { socket.Close() })
		go func() {
			buffer := make([]byte, 100)
			for {
				n, from, err := socket.ReadFrom(buffer)
				if err != nil {
					return
				}
				_, _ = socket.WriteTo(append([]byte(name+" got "), buffer[:n]...), from) // the client may be gone
			}
		}()
		return socket.LocalAddr().String()
	}
	one, two, address := backend("one"), backend("two"), freeAddress(t)
	tb := &table.Table{
		Listeners: []table.Listener{{Name: "udp", Bind: []string{address}, Protocol: table.UDP, Routes: []table.Route{{Rule: "r"}}}},
		Rules:     map[string]table.Rule{"r": {Backends: []table.BackendRef{{Backend: "b", Weight: 1}}}},
		Backends:  map[string]table.Backend{"b": {Endpoints: []string{one, two}}},
	}
	g := start(t, tb)
	ask := func(conn net.Conn) string {
		t.Helper()
		_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
		buffer := make([]byte, 100)
		if _, err := conn.Write([]byte("this")); err != nil {
			t.Fatal(err)
		}
		n, err := conn.Read(buffer)
		if err != nil {
			t.Fatal(err)
		}
		return string(buffer[:n])
	}
	seen := map[string]net.Conn{}
	for range 10 {
		conn, err := net.Dial("udp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		first := ask(conn)
		for range 3 {
			if again := ask(conn); again != first {
				t.Errorf("a client was answered %q and %q", first, again)
			}
		}
		seen[first] = conn
	}
	if len(seen) != 2 || seen["one got this"] == nil {
		t.Fatalf("answers: %v", seen)
	}
	tb.Backends["b"] = table.Backend{Endpoints: []string{two}}
	apply(t, g, tb)
	if got := ask(seen["one got this"]); got != "two got this" {
		t.Errorf("after its backend is gone, a client is answered %q", got)
	}
}
