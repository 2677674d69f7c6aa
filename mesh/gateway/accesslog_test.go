package gateway

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal/mesh/gateway/control"
	"shoal/mesh/gateway/table"
)

var shopLog = table.LogSource{Namespace: "shop", NamespaceUID: "uid", Kind: "Ingress", Name: "web"}

func logging(all bool, rule table.Rule) table.Rule {
	rule.Log = &table.AccessLog{Source: shopLog, All: all}
	return rule
}

// logReader reads a gateway's access logs as its peer does.
type logReader struct {
	t      testing.TB
	server *http.Server
	stream *control.LogStream
	lines  []string
}

func readLogs(t testing.TB, g *Gateway) *logReader {
	t.Helper()
	dir, err := os.MkdirTemp("", "gateway") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	listener, err := net.Listen("unix", filepath.Join(dir, "socket"))
	if err != nil {
		t.Fatal(err)
	}
	r := &logReader{t: t, server: &http.Server{Handler: g.Handler(func(time.Duration) {})}}
	go func() { _ = r.server.Serve(listener) }()
	t.Cleanup(func() { r.server.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	if r.stream, err = control.New(listener.Addr().String()).AccessLogs(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.stream.Close)
	return r
}

// next returns an entry without its time.
func (r *logReader) next() string {
	r.t.Helper()
	for len(r.lines) == 0 {
		batch, err := r.stream.Next()
		if err != nil || batch.Source != shopLog {
			r.t.Fatalf("batch of %+v: %v", batch.Source, err)
		}
		for entry := range strings.Lines(string(batch.Entries)) {
			stamp, rest, _ := strings.Cut(strings.TrimSuffix(entry, "\n"), " ")
			if _, err := time.Parse(time.RFC3339Nano, stamp); err != nil || strings.HasPrefix(rest, "stderr F ") != batch.Failed {
				r.t.Fatalf("entry %q in a batch with Failed = %t: %v", entry, batch.Failed, err)
			}
			r.lines = append(r.lines, rest)
		}
	}
	line := r.lines[0]
	r.lines = r.lines[1:]
	return line
}

func (r *logReader) want(pattern string) {
	r.t.Helper()
	if line := r.next(); !regexp.MustCompile("^" + pattern + "$").MatchString(line) {
		r.t.Errorf("logged %s\n  want %s", line, pattern)
	}
}

func TestAccessLogHasNoCredentials(t *testing.T) {
	tb, address := single(t, backendOf(t, said("hello")), logging(true, table.Rule{}))
	logs := readLogs(t, start(t, tb))
	const secrets = "Authorization: Bearer s3cret\r\nCookie: a=s3cret\r\nX-Api-Key: s3cret\r\n"
	for _, c := range []struct{ target, header, path, rest string }{
		{"/a%20b?token=s3cret", "User-Agent: curl/8", "/a%20b", " agent=curl/8"},
		{"http://ann:s3cret@shop.test/a?s3cret", "Referer: https://a.test/@ann?s3cret", "/a", " referer=https://a.test/@ann"},
		{"/a;jsessionid=s3cret", "Referer: https://ann:s3cret@a.test/", "/a", ""},
		{"/a#s3cret", "Referer: https://a.test/b#s3cret", "/a", " referer=https://a.test/b"},
		{"/.shoal/login?code=s3cret&state=s3cret/", "Referer: s3cret", "/.shoal/login", ""},
		{`/"\`, "User-Agent: \" status=500\t\xff\u009b\u202e", `"/\"\\"`, ` agent="\" status=500\t\xff\u009b\u202e"`},
		{"/" + strings.Repeat("a", 5000), "User-Agent: a b", "/" + strings.Repeat("a", 1023) + "...", ` agent="a b"`},
	} {
		raw(t, address, "GET "+c.target+" HTTP/1.1\r\nHost: shop.test\r\n"+secrets+c.header+"\r\n\r\n")
		logs.want(`stdout F status=200 method=GET host=shop.test path=` + regexp.QuoteMeta(c.path) +
			` client=127.0.0.1 proto=HTTP/1.1 bytes=5 ms=\d+\.\d endpoint=127.0.0.1:\d+` + regexp.QuoteMeta(c.rest))
	}
}

func TestAccessLogNamesTheClientBehindATrustedProxy(t *testing.T) {
	tb, address := single(t, backendOf(t, said("hello")), logging(true, table.Rule{}))
	g := start(t, tb)
	logs := readLogs(t, g)
	const request = "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-For: 192.0.2.1, 192.0.2.2\r\n\r\n"
	raw(t, address, request)
	logs.want(".* client=127.0.0.1 .*")
	tb.Listeners[0].TrustedProxies = []string{"127.0.0.0/8"}
	apply(t, g, tb)
	raw(t, address, request)
	logs.want(".* client=192.0.2.2 .*")
}

func TestFailedRequestsAreAlwaysLogged(t *testing.T) {
	hang := backendOf(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // or net/http does not notice the disconnect
		<-r.Context().Done()
	})
	respond := func(text string) table.Backend {
		return backendOf(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // or Close resets the connection
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprint(conn, text)
			conn.Close()
		})
	}
	client, err := net.Dial("tcp", hang.Endpoints[0]) // nothing can listen on its local port
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	const soon = 50 * time.Millisecond
	for _, c := range []struct {
		backend table.Backend
		rule    table.Rule
		status  int
		cause   string
	}{
		{table.Backend{}, table.Rule{}, 503, "the backend has no ready endpoints"},
		{table.Backend{Status: 500}, table.Rule{}, 500, invalidBackend},
		{table.Backend{Endpoints: []string{client.LocalAddr().String()}}, table.Rule{}, 502, "the endpoint refused the connection"},
		{respond("s3cret\r\n\r\n"), table.Rule{}, 502, "the connection was closed, or the response is not HTTP"},
		{respond("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\npart"), table.Rule{}, 200, "the response was cut: a connection broke"},
		{hang, table.Rule{Timeouts: table.Timeouts{Request: soon}}, 504, "the (route's timeout expired|connection to the endpoint timed out)"},
		{hang, table.Rule{Timeouts: table.Timeouts{BackendRequest: soon}}, 504, "the route's timeout expired"},
		{hang, table.Rule{Timeouts: table.Timeouts{Read: soon}}, 504, "the (route's timeout expired|connection to the endpoint timed out)"},
		{hang, table.Rule{MaxBody: 1}, 413, "the request body is too large"},
		{hang, table.Rule{Access: &table.AccessPolicy{Closed: true}}, 503, "the access control of this site is invalid.*"},
	} {
		tb, address := single(t, c.backend, logging(false, c.rule))
		logs := readLogs(t, start(t, tb))
		if response, err := plain(t).Post("http://"+address+"/a?s3cret", "text/plain", strings.NewReader("s3cret")); err == nil {
			response.Body.Close()
		}
		logs.want(fmt.Sprintf(`stderr F status=%d method=POST host=\S+ path=/a .* error="%s" agent=\S+`, c.status, c.cause))
	}
}

func TestOtherRequestsAreLoggedOnlyOnDemand(t *testing.T) {
	app := backendOf(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
	for status, rule := range map[int]table.Rule{
		502: {}, 403: {Access: &table.AccessPolicy{Deny: []string{"127.0.0.0/8"}}},
		302: {Filters: table.Filters{Redirect: &table.Redirect{Scheme: "https"}}},
	} {
		tb, address := single(t, app, logging(false, rule))
		g := start(t, tb)
		logs := readLogs(t, g)
		client := plain(t) // one connection, so that the first request has ended before the second
		get(t, client, "http://"+address+"/first")
		tb.Rules["r"] = logging(true, tb.Rules["r"])
		apply(t, g, tb)
		get(t, client, "http://"+address+"/second")
		logs.want(fmt.Sprintf(`stdout F status=%d .* path=/second .*`, status))
	}
}

func TestAbandonedAndUpgradedRequestsAreLogged(t *testing.T) {
	arrived := make(chan struct{})
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/socket" {
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			conn.Close()
			return
		}
		close(arrived)
		<-r.Context().Done()
	}), logging(true, table.Rule{Compress: true}))
	logs := readLogs(t, start(t, tb))
	send := func(request string) net.Conn {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(conn, request)
		return conn
	}
	conn := send("GET /socket HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nAccept-Encoding: gzip\r\n\r\n")
	if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Errorf("the upgrade: %v, %v", response, err)
	}
	conn.Close()
	logs.want(`stdout F status=101 .*`)
	conn = send("GET /poll HTTP/1.1\r\nHost: a\r\n\r\n")
	<-arrived
	conn.Close()
	logs.want(`stdout F status=499 .* endpoint=\S+`)
}

func TestAStalledPeerBlocksNoRequestAndGetsTheLastLines(t *testing.T) {
	tb, address := single(t, backendOf(t, said("hello")), logging(true, table.Rule{}))
	for i := range 63 { // they reduce the namespace's share to 256 KiB
		other := tb.Rules["r"]
		other.Log = &table.AccessLog{Source: table.LogSource{Namespace: fmt.Sprint(i), Kind: "Ingress", Name: "web"}, All: true}
		tb.Rules[fmt.Sprint(i)] = other
	}
	g := start(t, tb)
	logs := readLogs(t, g)
	const requests = 1500 // more than the share and the socket's buffer take
	client := plain(t)
	for range requests {
		get(t, client, "http://"+address+"/"+strings.Repeat("a", 1024))
	}
	go func() { _ = logs.server.Shutdown(t.Context()) }() // as peer-gateway does
	g.Drain(t.Context())
	go g.CloseAccessLogs()
	dropNote := regexp.MustCompile(` F # \d+ requests not logged: (\d+), because`)
	accounted := 0
	batch, err := logs.stream.Next()
	for ; err == nil; batch, err = logs.stream.Next() {
		for entry := range strings.Lines(string(batch.Entries)) {
			count := 1
			if note := dropNote.FindStringSubmatch(entry); note != nil {
				count, _ = strconv.Atoi(note[1])
			}
			accounted += count
		}
	}
	if err != io.EOF || accounted != requests {
		t.Errorf("%d of %d requests are logged or counted: %v", accounted, requests, err)
	}
}
