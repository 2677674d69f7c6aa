package gateway

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/net/http/httpguts"

	"shoal/mesh/gateway/http1"
	"shoal/mesh/gateway/http1/http1test"
	"shoal/mesh/gateway/table"
)

// FuzzHTTP1Request passes what an HTTP/2 client can send through the gateway. net/http must parse the bytes for the backend as exactly that request.
func FuzzHTTP1Request(f *testing.F) {
	f.Add("GET", "/a%2Fb//c?x=1;y", "a.test", "X-Mine", "1", []byte(nil), false)
	f.Add("POST", "/a b", "a.test:80", "Transfer-Encoding", "chunked", []byte("0\r\n\r\nGET /admin HTTP/1.1\r\n\r\n"), false)
	f.Add("POST", "/", "a.test", "Content-Length", "1", []byte("abc"), true)
	f.Add("GET", "/", "a.test", "Connection", "content-length, host", []byte("GET / HTTP/1.1\r\n\r\n"), true)
	f.Add("PUT", "/v%0d%0aX-Injected:%201/rewritten/%0d%0a", "a.test", "Expect", "100-continue", bytes.Repeat([]byte("x"), smallBody+1), false)
	f.Add("GET /admin HTTP/1.1\r\nX:", "/", "a.test\r\nX: y", "Te", "trailers", []byte(nil), false)
	f.Add("HEAD", "/x/../%2e%2e/y", "[::1]", "Upgrade", "h2c", []byte(nil), true)
	template := "/${2}"
	refs := []table.BackendRef{{Backend: "b", Weight: 1}}
	rewritten := table.Match{Path: table.Path{Kind: table.Search, Value: "(?s)^/(.*)/rewritten/(.*)"}}
	tb := &table.Table{
		Listeners: []table.Listener{{Bind: []string{":80"}, Protocol: table.HTTP, Routes: []table.Route{{Match: rewritten, Rule: "w"}, {Rule: "r"}}}},
		Rules: map[string]table.Rule{"r": {Backends: refs}, "w": {Backends: refs, Filters: table.Filters{
			Rewrite: &table.Rewrite{Path: &table.PathEdit{Template: &template}, Prefix: "/${1}"}}}},
		Backends: map[string]table.Backend{"b": {Endpoints: []string{"pipe"}}},
	}
	f.Fuzz(func(t *testing.T, method, target, host, name, value string, body []byte, streamed bool) {
		u, err := url.ParseRequestURI(target)
		if err != nil || !strings.HasPrefix(target, "/") || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return // the server refuses these
		}
		name = http.CanonicalHeaderKey(name)
		sent := &http.Request{Method: method, URL: u, RequestURI: target, Host: host, Header: http.Header{name: {value}}, ProtoMajor: 2,
			RemoteAddr: "192.0.2.1:1", Body: io.NopCloser(iotest.HalfReader(bytes.NewReader(body))), ContentLength: int64(len(body))}
		if streamed {
			sent.ContentLength = -1
		}
		g := New(slog.New(slog.DiscardHandler))
		g.counted = map[place]*counts{}
		p := g.ready(tb, nil)
		near, backend := http1test.Pipe(t)
		p.endpoints["pipe"].pool = http1.NewPool(func(context.Context) (net.Conn, error) { return near, nil })
		var got *http.Request
		var gotBody, rest []byte
		done := make(chan error, 1)
		go func() {
			from := bufio.NewReader(backend)
			var err error
			if got, err = http.ReadRequest(from); err == nil {
				gotBody, err = io.ReadAll(got.Body)
			}
			_, _ = io.WriteString(backend, "HTTP/1.1 204 No Content\r\n\r\n") // the status is checked below
			rest, _ = io.ReadAll(from)
			done <- err
		}()
		response := httptest.NewRecorder()
		p.sites[":80"].serve(response, sent)
		near.Close()
		if err = <-done; response.Code == http.StatusBadRequest && err == io.EOF || strings.HasPrefix(value, "application/grpc") {
			return // nothing was sent, or not as HTTP/1.1
		}
		if err != nil || response.Code != http.StatusNoContent || len(rest) > 0 {
			t.Fatalf("status %d; the backend read %+v with the error %v, and then %q", response.Code, got, err, rest)
		}
		path, _ := plainPath(u.Path)
		if got.Method != method || got.Host != host || !bytes.Equal(gotBody, body) || got.URL.Path != path && !strings.Contains(path, "/rewritten/") {
			t.Errorf("the backend read %s %s %s with %q", got.Method, got.Host, got.RequestURI, gotBody)
		}
		for other, values := range got.Header {
			own := ours(other) || other == "X-Forwarded-Prefix" || other == "Cache-Control" && name == "Pragma" // ReadRequest adds it
			if len(values) != 1 || !own && (other != name || name != "Cookie" && values[0] != strings.Trim(value, " \t")) {
				t.Errorf("the backend read the header %s: %q", other, values)
			}
		}
	})
}
