package gateway

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal/mesh/gateway/table"
)

const (
	proxyV1        = "PROXY TCP4 192.0.2.7 198.51.100.1 5000 443\r\n"
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n"
	proxyAddresses = "\xc0\x00\x02\x07\xc6\x33\x64\x01\x13\x88\x01\xbb"
	proxyV2        = proxySignature + "\x21\x11\x00\x0c" + proxyAddresses
	shortRequest   = "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 203.0.113.9\r\n\r\n"
)

func forwardedFor(w http.ResponseWriter, r *http.Request) {
	fmt.Fprint(w, r.Header.Get("X-Forwarded-For"))
}

// sendPieces returns the status and body of the response, or "closed".
func sendPieces(conn net.Conn, pieces ...string) string {
	for i, piece := range pieces {
		if i > 0 {
			time.Sleep(5 * time.Millisecond) // wall time: the pieces usually arrive apart
		}
		fmt.Fprint(conn, piece)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "closed"
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(body)))
}

// https://github.com/nginx/nginx/issues/1400, https://github.com/haproxy/haproxy/issues/2450
func TestProxyProtocolHeaders(t *testing.T) {
	f := newFronts(t, backendOf(t, forwardedFor), table.Rule{})
	f.ProxyProtocol = []string{"127.0.0.0/8"}
	g := start(t, f.Table)
	dial(t, f.plain).Close()              // a TCP health check
	fmt.Fprint(dial(t, f.plain), "PROXY") // a header that stalls blocks nobody else
	const client, balancer = "200 192.0.2.7", "200 127.0.0.1"
	for name, test := range map[string]struct{ header, want string }{
		"version 1":               {proxyV1, client},
		"version 2":               {proxyV2, client},
		"IPv6":                    {"PROXY TCP6 2001:db8::7 2001:db8::1 5000 443\r\n", "200 2001:db8::7"},
		"IPv4 on a line for IPv6": {"PROXY TCP6 192.0.2.7 2001:db8::1 5000 443\r\n", client},
		"a long TLV":              {proxySignature + "\x21\x11\x04\x0f" + proxyAddresses + "\x04\x04\x00" + strings.Repeat("\x00", 1024), client},
		// https://github.com/mastercactapus/caddy2-proxyprotocol/issues/12
		"UNKNOWN":              {"PROXY UNKNOWN\r\n", balancer},
		"LOCAL":                {proxySignature + "\x20\x00\x00\x00", balancer},
		"LOCAL with addresses": {proxySignature + "\x20\x11\x00\x0c" + proxyAddresses, balancer},
		"a second header":      {proxyV1 + "PROXY TCP4 203.0.113.9 198.51.100.1 5000 443\r\n", "400 400 Bad Request"},
		"no header":            {"", "closed"},
		"an invalid address":   {"PROXY TCP4 x 198.51.100.1 5000 443\r\n", "closed"},
	} {
		half := len(test.header) / 2
		for _, pieces := range [][]string{{test.header + shortRequest}, {test.header[:half], test.header[half:], shortRequest}} {
			if got := sendPieces(dial(t, f.plain), pieces...); got != test.want {
				t.Errorf("%s, in %d pieces: %s, want %s", name, len(pieces), got, test.want)
			}
		}
	}
	if errors := g.proxyErrors.Load(); errors != 4 && errors != 5 { // the stalled header may have timed out
		t.Errorf("%d errors are counted", errors)
	}
	client3, url := f.client(t, overHTTP3) // QUIC has no PROXY header
	get(t, client3, url)
}

func TestProxyHeadersOfOthersAreNotTrusted(t *testing.T) {
	for _, listed := range [][]string{nil, {"192.0.2.0/24"}} {
		routes, address := single(t, backendOf(t, forwardedFor), table.Rule{})
		routes.ProxyProtocol = listed
		g := start(t, routes)
		for header, want := range map[string]string{proxyV1: "400", proxyV2: "400", "": "200 127.0.0.1"} {
			if got := sendPieces(dial(t, address), header+shortRequest); !strings.HasPrefix(got, want) {
				t.Errorf("with %v and %q: %s", listed, header, got)
			}
		}
		if count := g.proxyErrors.Load(); count != 2 {
			t.Errorf("with %v, %d headers were counted", listed, count)
		}
	}
}

func TestAccessPoliciesSeeTheProxiedClient(t *testing.T) {
	policy := &table.AccessPolicy{Allow: []string{"192.0.2.0/24"}, Limits: &table.Limits{Name: "l", Connections: 1}}
	release := make(chan struct{})
	defer close(release)
	routes, address := single(t, backendOf(t, twoParts(release)), table.Rule{Access: policy})
	routes.ProxyProtocol = []string{"127.0.0.1/32"}
	start(t, routes)
	busy := dial(t, address)
	fmt.Fprint(busy, proxyV1+"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n")
	if _, err := busy.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	for client, want := range map[string]string{"192.0.2.7": "503", "192.0.2.8": "200", "203.0.113.9": "403"} {
		if got := sendPieces(dial(t, address), strings.Replace(proxyV1, "192.0.2.7", client, 1)+shortRequest); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", client, got, want)
		}
	}
}

// prefixed sends a PROXY header in one segment with the first byte, and the rest later.
//
// https://github.com/kubernetes/ingress-nginx/issues/11424
type prefixed struct {
	net.Conn
	header string
}

func (p *prefixed) Write(data []byte) (int, error) {
	if p.header == "" {
		return p.Conn.Write(data)
	}
	_, _ = p.Conn.Write(append([]byte(p.header), data[0]))
	p.header = ""
	time.Sleep(5 * time.Millisecond) // wall time: the pieces usually arrive apart
	_, err := p.Conn.Write(data[1:])
	return len(data), err
}

func TestProxyProtocolBeforeTLSAndStreams(t *testing.T) {
	inner, _ := tlsBackend(t)
	f := newFronts(t, backendOf(t, forwardedFor), table.Rule{})
	f.ProxyProtocol = []string{"127.0.0.1/32"}
	f.Backends["inner"] = table.Backend{Endpoints: []string{inner}}
	f.Backends["greeter"] = streamBackend(t, func(conn *net.TCPConn) {
		fmt.Fprint(conn, "hello ")
		echoStream(conn)
	})
	for _, name := range []string{"inner", "greeter"} {
		f.Rules[name] = table.Rule{Backends: []table.BackendRef{{Backend: name, Weight: 1}}}
	}
	f.Listeners[0] = table.Listener{Name: "tcp", Bind: []string{f.plain}, Protocol: table.TCP, Routes: []table.Route{{Rule: "greeter"}}}
	g := start(t, f.Table)
	ask := func(config *tls.Config) string {
		return sendPieces(tls.Client(&prefixed{dial(t, f.secure), proxyV2}, config), shortRequest)
	}
	if got := ask(f.tls); got != "200 192.0.2.7" {
		t.Errorf("HTTPS: %s", got)
	}
	f.Listeners = append(f.Listeners, table.Listener{Name: "pass", Bind: []string{f.secure}, Protocol: table.TLS, Hostname: "backend.example",
		TLS: &table.ListenerTLS{Passthrough: true}, Routes: []table.Route{{Rule: "inner"}}})
	apply(t, g, f.Table)
	if got := ask(f.tls); got != "200 192.0.2.7" {
		t.Errorf("HTTPS beside passthrough: %s", got)
	}
	if got := ask(&tls.Config{ServerName: "backend.example", InsecureSkipVerify: true}); got != "200 ok" {
		t.Errorf("passthrough: %s", got)
	}
	for data, want := range map[string]string{"": "hello ", "data": "hello data"} { // without data, the server speaks first
		conn := dial(t, f.plain)
		fmt.Fprint(conn, proxyV1+data)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(conn, got); err != nil || string(got) != want {
			t.Errorf("TCP: %q, %v", got, err)
		}
	}
}
