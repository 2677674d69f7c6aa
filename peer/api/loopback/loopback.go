package loopback

import (
	"context"
	"io"
	"net/http"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/rest"
)

// host is the host of in-process clients' URLs. It is never resolved.
const host = "https://shoal.invalid"

// userKey is a key for request contexts. No request from outside the process can carry it.
type userKey struct{}

// UserOf is the user as whom this process itself makes a request, given the request's context; false if the request came from outside.
func UserOf(ctx context.Context) (user.Info, bool) {
	u, ok := ctx.Value(userKey{}).(user.Info)
	return u, ok
}

// delegatedKey marks the requests of a [Delegated] client.
type delegatedKey struct{}

// IsDelegated reports whether this process makes a request on behalf of a user from outside.
func IsDelegated(ctx context.Context) bool { return ctx.Value(delegatedKey{}) != nil }

// Authenticate is an authenticator.Request: it accepts the user of an in-process client.
func Authenticate(req *http.Request) (*authenticator.Response, bool, error) {
	u, ok := UserOf(req.Context())
	if !ok {
		return nil, false, nil
	}
	return &authenticator.Response{User: u}, true, nil
}

// transport calls the handler in place of a server behind a socket.
type transport struct {
	handler http.Handler
	user    user.Info
	carry   func(caller, request context.Context) context.Context // nil unless the client is delegated
}

// Delegated is Config for a client that acts on behalf of a user from outside. carry copies values from the caller's context to the request's.
func Delegated(handler http.Handler, u user.Info, carry func(caller, request context.Context) context.Context) *rest.Config {
	config := Config(handler, u)
	config.Transport = &transport{handler: handler, user: u, carry: carry}
	return config
}

// Config is that of a client of the handler, as this user.
func Config(handler http.Handler, u user.Info) *rest.Config {
	return &rest.Config{
		Host:               host,
		Transport:          &transport{handler: handler, user: u},
		DisableCompression: true,
		QPS:                -1, // no client-side limit: the server's own limits hold
		ContentConfig: rest.ContentConfig{
			ContentType:        runtime.ContentTypeProtobuf,
			AcceptContentTypes: runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON,
		},
	}
}

// Privileged is the user who may do everything.
func Privileged() user.Info {
	return &user.DefaultInfo{Name: user.APIServerUser, Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}
}

// lifetime is a request's context without its values: what a request made inside another one has of it. Its end and its deadline pass, as they do
// over a socket. What the API's handlers keep in a context does not (audit event, user, request information, warnings, the transaction it belongs
// to): they would take the inner request for a part of the outer one.
type lifetime struct{ context.Context }

// Value finds nothing.
func (lifetime) Value(any) any { return nil }

// AfterFunc is what package context looks for in a context that is not its own; without it, it starts a goroutine for each.
func (l lifetime) AfterFunc(f func()) func() bool { return context.AfterFunc(l.Context, f) }

// RoundTrip runs the handler in a goroutine of its own and returns when it has sent its headers. The handler ends when the request's context ends or
// the response's body is closed.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(lifetime{req.Context()}) // not of a context around it, which would take a goroutine
	ctx = context.WithValue(ctx, userKey{}, t.user)
	if t.carry != nil {
		ctx = context.WithValue(t.carry(req.Context(), ctx), delegatedKey{}, true)
	}
	in := req.Clone(ctx)
	in.Proto, in.ProtoMajor, in.ProtoMinor = "HTTP/2.0", 2, 0
	in.Host = req.URL.Host
	prolong(in.URL)
	in.RequestURI = in.URL.RequestURI()
	in.RemoteAddr = "127.0.0.1:0"
	if in.Body == nil {
		in.Body = http.NoBody
	}

	reader, writer := io.Pipe()
	w := &responseWriter{
		request: req, header: http.Header{}, pipe: writer,
		body:   &responseBody{PipeReader: reader, cancel: cancel},
		headed: make(chan *http.Response, 1), ctx: ctx,
	}
	// neither side of the pipe may wait for the other when the caller has given up
	forget := context.AfterFunc(req.Context(), func() { _ = writer.CloseWithError(req.Context().Err()) })
	aborted := make(chan struct{})
	go func() {
		defer func() {
			forget()
			_ = in.Body.Close()
			// net/http does the same for a connection's goroutine: a broken or aborted request ends no process, and its client must not take half an
			// answer for a whole one
			if recover() != nil {
				_ = writer.CloseWithError(io.ErrUnexpectedEOF)
				close(aborted)
				return
			}
			w.WriteHeader(http.StatusOK)
			_ = writer.Close()
		}()
		t.handler.ServeHTTP(w, in)
	}()

	select {
	case resp := <-w.headed:
		return resp, nil
	case <-aborted:
		select {
		case resp := <-w.headed:
			return resp, nil
		default:
			cancel()
			return nil, io.ErrUnexpectedEOF
		}
	case <-req.Context().Done():
		cancel()
		return nil, context.Cause(req.Context())
	}
}

// responseBody ends the handler when its reader has had enough.
type responseBody struct {
	*io.PipeReader
	cancel context.CancelFunc
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.PipeReader.Read(p)
	if err != nil {
		b.cancel()
	}
	return n, err
}

func (b *responseBody) Close() error {
	b.cancel()
	return b.PipeReader.Close()
}

// responseWriter is the http.ResponseWriter of an in-process request; it looks like one of HTTP/2 to the handlers.
type responseWriter struct {
	request *http.Request
	header  http.Header
	body    *responseBody
	pipe    *io.PipeWriter
	headed  chan *http.Response
	ctx     context.Context
	once    sync.Once
}

func (w *responseWriter) Header() http.Header { return w.header }

func (w *responseWriter) WriteHeader(status int) {
	if status < http.StatusOK {
		return
	}
	w.once.Do(func() {
		w.headed <- &http.Response{
			Status: http.StatusText(status), StatusCode: status,
			Proto: "HTTP/2.0", ProtoMajor: 2,
			Header: w.header.Clone(), Body: w.body, ContentLength: -1, Request: w.request,
		}
	})
}

func (w *responseWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.pipe.Write(p)
}

// Flush sends the headers; what was written has already reached the reader.
func (w *responseWriter) Flush() { w.WriteHeader(http.StatusOK) }

// CloseNotify is what upstream's handlers look for to tell a streaming writer from a recorder.
func (w *responseWriter) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(w.ctx, func() { closed <- true })
	return closed
}
