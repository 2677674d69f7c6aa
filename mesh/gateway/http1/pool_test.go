package http1

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"shoal/mesh/gateway/http1/http1test"
)

// request is a Request without a body.
type request struct{ method string }

func (r request) AppendTo(b []byte) []byte {
	return append(b, r.method+" / HTTP/1.1\r\nHost: a.test\r\n\r\n"...)
}
func (r request) Stream() (io.Reader, bool)    { return nil, false }
func (r request) IsHead() bool                 { return r.method == http.MethodHead }
func (r request) Idempotent() bool             { return r.method != http.MethodPost }
func (r request) Rewind() bool                 { return true }
func (r request) Informational(*http.Response) {}

// TestPoolRetriesOnlyIdempotentRequests has a backend that closes each connection when its second request arrives.
func TestPoolRetriesOnlyIdempotentRequests(t *testing.T) {
	for method, want := range map[string]error{http.MethodGet: nil, http.MethodPost: ErrNoResponse} {
		pool := NewPool(func(context.Context) (net.Conn, error) {
			near, backend := http1test.Pipe(t)
			go func() {
				defer backend.Close()
				from := bufio.NewReader(backend)
				_, _ = http.ReadRequest(from)
				_, _ = io.WriteString(backend, "HTTP/1.1 204 No Content\r\n\r\n")
				_, _ = http.ReadRequest(from)
			}()
			return near, nil
		})
		for i, want := range []error{nil, want} {
			if _, err := pool.Do(t.Context(), request{method}); !errors.Is(err, want) {
				t.Errorf("%s %d: %v, want %v", method, i, err, want)
			}
		}
		pool.Close()
	}
}

// FuzzHTTP1Response has a backend send any bytes. The client must read what net/http reads, and must not reuse a connection with anything left on it.
func FuzzHTTP1Response(f *testing.F) {
	for _, seed := range []string{
		"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab",
		"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nabHTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nnext",
		"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab",
		"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
		"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\nTrailer: A\r\n\r\n2\r\nab\r\n0\r\nA: b\r\n\r\n",
		"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\nab",
		"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\nframes",
		"HTTP/1.0 200 OK\nA: b\n c\n\nuntil the end", "HTTP/1.1 099 x\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", "\r\n", "",
	} {
		f.Add([]byte(seed), false)
		f.Add([]byte(seed), true)
	}
	f.Fuzz(func(t *testing.T, sent []byte, head bool) {
		if len(sent) > 4<<10 {
			return // it must fit into one read, or the client cannot know what is left
		}
		o := request{http.MethodGet}
		if head {
			o.method = http.MethodHead
		}
		reference := bufio.NewReader(bytes.NewReader(sent))
		want, wantErr := http.ReadResponse(reference, &http.Request{Method: o.method})
		for wantErr == nil && want.StatusCode >= 100 && want.StatusCode < 200 && want.StatusCode != http.StatusSwitchingProtocols {
			want, wantErr = http.ReadResponse(reference, &http.Request{Method: o.method})
		}
		near, backend := http1test.Pipe(t)
		pool := NewPool(func(context.Context) (net.Conn, error) { return near, nil })
		go func() {
			_, _ = backend.Read(make([]byte, 1024)) // the request
			_, _ = backend.Write(sent)
			_ = backend.CloseWrite()
		}()
		got, err := pool.Do(t.Context(), o)
		if valid := wantErr == nil && want.StatusCode >= 100; (err == nil) != valid {
			t.Fatalf("the error is %v; net/http reads %+v, %v", err, want, wantErr)
		} else if !valid {
			return
		}
		defer got.Body.Close()
		if want.StatusCode == http.StatusSwitchingProtocols {
			want.Body, want.Close = io.NopCloser(reference), true
		}
		wantBody, wantErr := io.ReadAll(want.Body)
		body, err := io.ReadAll(got.Body)
		if got.StatusCode != want.StatusCode || !reflect.DeepEqual(got.Header, want.Header) || !reflect.DeepEqual(got.Trailer, want.Trailer) ||
			!slices.Equal(body, wantBody) || (err == nil) != (wantErr == nil) {
			t.Errorf("got %+v %q %v\nnet/http reads %+v %q %v", got, body, err, want, wantBody, wantErr)
		}
		if reusable := wantErr == nil && !want.Close && reference.Buffered() == 0; (len(pool.idle) == 1) != reusable {
			t.Errorf("%d idle connections; reusable: %t", len(pool.idle), reusable)
		}
	})
}
