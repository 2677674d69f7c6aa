package gateway

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/table"
)

// testExchange is a request, and the response that the backend gives to it.
type testExchange struct {
	name, method, target string
	header               http.Header
	body                 string
	response             string // with \n for line ends
	// differs names what docs/ingress.md lists as different from nginx, as the beginnings of lines of a transcript.
	differs []string
	// keeps are lines that the gateway's transcript must have, whatever nginx does.
	keeps []string
}

const plainOK = "200 OK\nContent-Length: 2\n\nok"

var exchanges = []testExchange{
	{name: "no headers", header: http.Header{"User-Agent": {""}}},
	{name: "request headers", header: http.Header{
		"Accept-Encoding": {"br"}, "X-Twice": {"1", "2"}, "X-Empty": {""}, "Authorization": {"Basic eA=="}, "Range": {"bytes=0-1"}, "Via": {"1.1 a"},
	}},
	{name: "cookies", header: http.Header{"Cookie": {"a=1; b=2; c=3"}}},
	{name: "escapes", target: "/a%2Fb/%7e%20c;d=1/?x=%2f&y=a+b;z&"},
	{name: "unusual characters", target: "/a%2Fb|c[d]^?{e}"},
	{name: "an empty query", target: "/a?"},
	{name: "a small body", method: http.MethodPost, body: "abc"},
	{name: "a large body", method: http.MethodPut, body: strings.Repeat("x", 3*smallBody)},
	{name: "an empty body", method: http.MethodPost},
	// https://github.com/caddyserver/caddy/issues/7835
	{name: "DELETE", method: http.MethodDelete},
	{name: "OPTIONS", method: http.MethodOptions},
	{name: "Expect", method: http.MethodPost, body: "abc", header: http.Header{"Expect": {"100-continue"}}},
	{name: "TE", header: http.Header{"Te": {"trailers"}}},
	{name: "underscores", header: http.Header{"X_a": {"1"}}, differs: []string{"> X_a"}, keeps: []string{"> X_a: 1"}},
	{name: "proxy credentials", header: http.Header{"Proxy-Authorization": {"Basic eA=="}},
		response: "407 x\nProxy-Authenticate: Basic\nContent-Length: 0\n\n", differs: []string{"> Proxy-Authorization", "< Proxy-Authenticate"}},
	{name: "Pragma", header: http.Header{"Pragma": {"no-cache"}}, differs: []string{"> Cache-Control"}},

	{name: "untyped", response: "200 OK\nContent-Length: 6\n\n<html>"},
	{name: "untyped and chunked", response: "200 OK\nTransfer-Encoding: chunked\n\n6\n<html>\n0\n\n", differs: []string{"< Content-Length"}},
	{name: "until the connection closes", response: "200 OK\nContent-Type: a/b\n\nabc"},
	{name: "response headers", response: "200 OK\nSet-Cookie: a=1\nSet-Cookie: b=2\nX-Twice: 1\nX-Twice: 2\nContent-Encoding: gzip\nEtag: W/\"a\"\n" +
		"Keep-Alive: timeout=5\nContent-Length: 1\n\nx"},
	{name: "Date and Server", response: "200 OK\nDate: Mon, 01 Jan 2001 00:00:00 GMT\nServer: app\nContent-Length: 0\n\n",
		differs: []string{"< Date", "< Server"}, keeps: []string{"< Date: Mon, 01 Jan 2001 00:00:00 GMT", "< Server: app"}},
	{name: "hop-by-hop", response: "200 OK\nConnection: X-Hop\nX-Hop: 1\nAlt-Svc: clear\nContent-Length: 0\n\n",
		differs: []string{"< X-Hop", "< Alt-Svc"}},
	{name: "a redirect", response: "302 Found\nLocation: ../a%2Fb\nContent-Length: 0\n\n"},
	{name: "an error", response: "503 Busy\nRetry-After: 1\nContent-Length: 4\n\nbusy"},
	{name: "a range", response: "206 Partial\nContent-Range: bytes 0-1/9\nContent-Length: 2\n\nab"},
	{name: "HEAD", method: http.MethodHead, response: "200 OK\nContent-Type: a/b\nContent-Length: 9\n\n"},
	{name: "HEAD without a length", method: http.MethodHead, response: "200 OK\nContent-Type: a/b\n\n"},
	{name: "204", response: "204 No Content\nEtag: \"a\"\n\n"},
	{name: "304", response: "304 Not Modified\nEtag: \"a\"\nCache-Control: max-age=1\n\n"},
	{name: "304 with a type", response: "304 Not Modified\nContent-Type: a/b\n\n", differs: []string{"< Content-Type"}},
	{name: "trailers", response: "200 OK\nTrailer: X-Sum\nTransfer-Encoding: chunked\n\n1\na\n0\nX-Sum: 1\n\n",
		differs: []string{"< trailer", "< Trailer", "< Content-Length"}, keeps: []string{"< trailer X-Sum: 1"}},
	{name: "unannounced trailers", response: "200 OK\nTransfer-Encoding: chunked\n\n1\na\n0\nX-Sum: 1\n\n",
		differs: []string{"< trailer", "< Content-Length"}, keeps: []string{"< trailer X-Sum: 1"}},
}

// scriptedBackend responds as the exchange that X-Exchange names, and reports what it has received.
func scriptedBackend(t *testing.T, received chan<- []string) table.Backend {
	return streamBackend(t, func(conn *net.TCPConn) {
		var wire bytes.Buffer
		r, err := http.ReadRequest(bufio.NewReader(io.TeeReader(conn, &wire)))
		if err != nil {
			return
		}
		body, _ := io.ReadAll(r.Body)
		head, _, _ := strings.Cut(wire.String(), "\r\n\r\n")
		lines := strings.Split(head, "\r\n")
		for i, line := range lines[1:] {
			name, value, _ := strings.Cut(line, ":")
			lines[i+1] = http.CanonicalHeaderKey(name) + ": " + strings.TrimSpace(value)
		}
		received <- append(lines, fmt.Sprintf("body: %d bytes", len(body)))
		e := exchanges[slices.IndexFunc(exchanges, func(e testExchange) bool { return e.name == r.Header.Get("X-Exchange") })]
		if e.response == "" {
			e.response = plainOK
		}
		response := "HTTP/1.1 " + e.response
		if e.name != "hop-by-hop" {
			response = strings.Replace(response, "\n", "\nConnection: close\n", 1)
		}
		fmt.Fprint(conn, strings.ReplaceAll(response, "\n", "\r\n"))
	})
}

// transcript returns what the backend has received, as lines with ">", and what the client has received, as lines with "<".
func (e testExchange) transcript(t *testing.T, client *http.Client, url string, received <-chan []string) (lines []string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), e.method, url, strings.NewReader(e.body))
	if err != nil {
		t.Fatal(err)
	}
	r.Host = "web.example.com"
	r.URL.Opaque = e.target
	r.Header.Set("User-Agent", "test")
	r.Header.Set("X-Exchange", e.name)
	r.Header.Set("Idempotency-Key", "1") // the backend closes every connection, once without saying so
	maps.Copy(r.Header, e.header)
	response, body := do(t, client, r)
	select {
	case request := <-received:
		for _, line := range request {
			lines = append(lines, "> "+line)
		}
	default:
	}
	lines = append(lines, fmt.Sprintf("< status %d, body %q", response.StatusCode, body))
	for prefix, header := range map[string]http.Header{"< ": response.Header, "< trailer ": response.Trailer} {
		for name, values := range header {
			lines = append(lines, prefix+name+": "+strings.Join(values, " | "))
		}
	}
	slices.Sort(lines)
	return lines
}

// withoutDifferences drops the lines in which the gateway and nginx may differ.
func (e testExchange) withoutDifferences(lines []string) []string {
	ignored := append([]string{"> X-Forwarded-", "> X-Real-Ip", "< Connection: keep-alive", "< Server: nginx", "< Alt-Svc: h3="}, e.differs...)
	var kept []string
	for _, line := range lines {
		if strings.HasPrefix(line, "< Date: ") {
			line = "< Date"
		}
		if !slices.ContainsFunc(ignored, func(prefix string) bool { return strings.HasPrefix(line, prefix) }) {
			kept = append(kept, line)
		}
	}
	return kept
}

// startNginx proxies HTTP/1.1 and HTTP/2 on two Unix sockets, and returns a client for each.
func startNginx(t *testing.T, backend string) (http1, http2 *http.Client) {
	dir := t.TempDir()
	config := "daemon off; master_process off; pid nginx.pid; error_log stderr crit; events {}\nhttp { access_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path temp;\n"
	}
	config += `server { listen unix:1.sock; listen unix:2.sock http2; location / { proxy_pass http://` + backend + `;
		proxy_http_version 1.1; proxy_set_header Host $host; proxy_set_header Connection ""; proxy_buffering off; } } }`
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.Command(os.Getenv("SHOAL_UNPACKED")+"/usr/sbin/nginx", "-e", "stderr", "-p", dir, "-c", "nginx.conf")
	command.Dir = dir
	command.Stderr = os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		t.Fatalf("%v: run `bash hack/tools/setup.sh nginx`, and source hack/flags.sh", err)
	}
	t.Cleanup(func() { _, _ = command.Process.Kill(), command.Wait() })
	client := func(socket, protocol string) *http.Client {
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dir, socket))
		}
		polling.Soon(t, "nginx listens", func(ctx context.Context) error {
			conn, err := dial(ctx, "", "")
			if err != nil {
				return err
			}
			return conn.Close()
		})
		client, _ := new(fronts).client(t, protocol)
		client.Transport.(*http.Transport).DialContext = dial
		return client
	}
	return client("1.sock", overHTTP1), client("2.sock", overH2C)
}

// TestMessagesMatchNginx compares what passes the gateway with what passes nginx. Debian's nginx lacks HTTP/3, so its HTTP/2 stands in.
func TestMessagesMatchNginx(t *testing.T) {
	received := make(chan []string, 1)
	backend := scriptedBackend(t, received)
	nginx1, nginx2 := startNginx(t, backend.Endpoints[0])
	f := newFronts(t, backend, table.Rule{})
	start(t, f.Table)
	for _, protocol := range allProtocols {
		nginx := nginx2
		if protocol == overHTTP1 || protocol == overHTTP1TLS {
			nginx = nginx1
		}
		client, url := f.client(t, protocol)
		for _, e := range exchanges {
			want := e.withoutDifferences(e.transcript(t, nginx, "http://nginx", received))
			got := e.transcript(t, client, url, received)
			lacks := slices.ContainsFunc(e.keeps, func(line string) bool { return !slices.Contains(got, line) })
			if lacks || !slices.Equal(e.withoutDifferences(got), want) {
				t.Errorf("%s, %s:\ngateway %q\nnginx   %q\nand     %q", protocol, e.name, e.withoutDifferences(got), want, e.keeps)
			}
		}
	}
}

// TestEarlyHintsAndTargetsWithEveryBackend covers what TestMessagesMatchNginx cannot: Debian's nginx relays no 103, and has no HTTP/2 client.
//
// https://github.com/caddyserver/caddy/issues/6041, https://github.com/caddyserver/caddy/issues/5074
func TestEarlyHintsAndTargetsWithEveryBackend(t *testing.T) {
	const target = "/a%2Fb|c?d"
	backend := backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Link", "</a.css>")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header().Del("Link")
		fmt.Fprint(w, r.RequestURI)
	})
	for _, backend.Protocol = range []table.BackendProtocol{table.BackendHTTP, table.BackendH2C} {
		f := newFronts(t, backend, table.Rule{})
		f.Listeners[1].Routes[0].HSTS = "max-age=1"
		start(t, f.Table)
		f.each(t, func(t *testing.T, client *http.Client, url string) {
			hints := make(chan string, 2)
			trace := &httptrace.ClientTrace{Got1xxResponse: func(code int, header textproto.MIMEHeader) error {
				hints <- fmt.Sprint(code, header["Link"])
				return nil
			}}
			response, body := get(t, client, url, func(r *http.Request) {
				*r = *r.WithContext(httptrace.WithClientTrace(r.Context(), trace))
				r.URL.Opaque = target
			})
			if len(hints) != 1 || <-hints != "103 [</a.css>]" || response.Header["Link"] != nil || body != target ||
				(response.Header["Strict-Transport-Security"] != nil) != strings.HasPrefix(url, "https") {
				t.Errorf("backend %q: %v %s", backend.Protocol, response.Header, body)
			}
		})
		if response := raw(t, f.plain, "GET / HTTP/1.0\r\n\r\n"); response.StatusCode != http.StatusOK {
			t.Errorf("HTTP/1.0: %s", response.Status)
		}
	}
}
