package gateway

import (
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/mesh/gateway/login"
)

var errNoEndpoint = errors.New("no endpoint is ready")

// stream is proxy for a request whose body is streamed from the client.
func (req *request) stream(ctx context.Context, o *outgoing) {
	if req.r.ProtoMajor == 1 {
		// Without full duplex, an early response from a backend that does not read the whole body would wait for the client.
		_ = http.NewResponseController(req.w).EnableFullDuplex() // on error, the response waits
	}
	defer o.body.kept.stop()
	req.proxy(ctx, o)
	o.body.kept.stop()
	req.mirror(o, true)
}

// proxy sends the request to the backend and relays the response.
func (req *request) proxy(ctx context.Context, o *outgoing) {
	asked, err := req.ask(ctx, o)
	if o.body != nil && req.r.ProtoMajor == 1 && !o.body.kept.complete.Load() {
		closeAfterAnswer(req.w)
	}
	if err != nil {
		if o.body != nil {
			err = o.body.kept.blame(err)
		}
		req.fail(ctx, err)
		return
	}
	defer asked.end()
	if asked.response.StatusCode == http.StatusSwitchingProtocols {
		req.upgrade(asked, o)
		return
	}
	if err := req.pass(asked.response, asked.endpoint); err != nil {
		if req.r.Context().Err() != nil {
			req.code = statusGone
		}
		req.noteCut(ctx, err)
		panic(http.ErrAbortHandler) // the only way to tell the client that the response is truncated
	}
}

// closeAfterAnswer closes the connection after this request. In full duplex, net/http would otherwise parse the rest of the body as the
// next request, or read the next request from two goroutines and panic. Exceeding a MaxBytesReader is the only way to make net/http also
// linger before it closes, so that a client that is still sending gets the response instead of a reset.
func closeAfterAnswer(w http.ResponseWriter) {
	_, _ = http.MaxBytesReader(w, io.NopCloser(strings.NewReader("x")), 0).Read(make([]byte, 1)) // fails on purpose
}

// asked is a backend's response whose body has not been read yet.
type asked struct {
	response *http.Response
	endpoint *endpoint
	cancel   context.CancelFunc // of the attempt's timeout, or nil
}

func (a *asked) end() {
	a.response.Body.Close() // an error loses nothing
	a.endpoint.busy.Add(-1)
	if a.cancel != nil {
		a.cancel()
	}
}

// ask tries endpoints until one responds, and retries as the rule specifies.
func (req *request) ask(ctx context.Context, o *outgoing) (asked, error) {
	var tried []*endpoint // endpoints whose dial failed
	failures := 0
	for {
		e := req.pinned
		if e == nil || len(tried)+failures > 0 || req.ref.backend.isEjected(e) {
			e = req.ref.backend.pick(tried)
		}
		if e == nil {
			if len(tried) == 0 {
				return asked{}, errNoEndpoint
			}
			return asked{}, errDial
		}
		a, err := req.once(ctx, e, o)
		if errors.Is(err, errDial) && ctx.Err() == nil {
			tried = append(tried, e)
			continue
		}
		if !req.again(a.response, err, failures) || ctx.Err() != nil || !o.Rewind() {
			return a, err
		}
		if err == nil {
			a.end()
		}
		failures++
		tried = tried[:0]
		if err := pause(ctx, req.rule.retry.Backoff, failures); err != nil {
			return asked{}, err
		}
	}
}

// again reports whether the rule's retry policy calls for another attempt.
func (req *request) again(response *http.Response, err error, failures int) bool {
	retry := req.rule.retry
	if retry == nil || failures >= retry.Attempts {
		return false
	}
	return err != nil || slices.Contains(retry.Codes, response.StatusCode)
}

// pause waits for the backoff, which doubles with each failure, plus up to 50% of jitter.
func pause(ctx context.Context, backoff time.Duration, failures int) error {
	if backoff <= 0 {
		return nil
	}
	wait := backoff << min(failures-1, 6)
	timer := time.NewTimer(wait + rand.N(wait/2+1))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (req *request) once(ctx context.Context, e *endpoint, o *outgoing) (asked, error) {
	a := asked{endpoint: e}
	if limit := req.rule.timeouts.BackendRequest; limit > 0 {
		ctx, a.cancel = context.WithTimeout(ctx, limit)
	}
	if limit := req.rule.timeouts.Connect; limit > 0 {
		ctx = context.WithValue(ctx, timeout{}, limit)
	}
	e.busy.Add(1)
	req.pace.reads()
	var err error
	a.response, err = req.ref.backend.ask(ctx, e, o)
	req.pace.rests()
	req.attempt = lastAttempt{e, err}
	if err == nil {
		e.noteResponse(a.response.StatusCode, time.Now)
		return a, nil
	}
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	e.busy.Add(-1)
	if a.cancel != nil {
		a.cancel()
	}
	return asked{}, err
}

// pass copies a response to the client.
func (req *request) pass(answer *http.Response, from *endpoint) error {
	header := req.w.Header()
	take(header, answer)
	for name := range answer.Trailer {
		header.Add("Trailer", name)
	}
	announced := len(answer.Trailer)
	if req.rule.session != nil {
		req.remember(from, header)
	}
	req.code = answer.StatusCode
	req.decorate(header)
	if req.rule.compress {
		req.compress(header, answer)
	}
	if req.r.Method == http.MethodHead && header["Content-Length"] == nil {
		header["Content-Length"] = nil // or HTTP/3 reports a length of 0
	}
	req.w.WriteHeader(answer.StatusCode)
	if answer.Body != http.NoBody {
		if err := req.copy(answer); err != nil {
			return err
		}
	}
	if flusher, ok := req.w.(http.Flusher); ok && announced == 0 && len(answer.Trailer) > 0 && answer.ContentLength < 0 && req.r.ProtoMajor == 1 {
		flusher.Flush() // or net/http sends a short body with its length, and without the trailers
	}
	for name, values := range answer.Trailer {
		if announced != len(answer.Trailer) {
			name = http.TrailerPrefix + name
		}
		header[name] = values
	}
	return nil
}

// take copies a response's headers, except hop-by-hop headers and the gateway's own login cookies.
func take(header http.Header, answer *http.Response) {
	named := answer.Header["Connection"]
	for name, values := range answer.Header {
		switch name {
		case "Connection", "Proxy-Connection", "Keep-Alive", "Proxy-Authenticate", "Te", "Trailer", "Transfer-Encoding", "Upgrade", "Alt-Svc":
			continue
		case "Set-Cookie":
			values = slices.DeleteFunc(values, login.SetsCookie)
		}
		if named != nil && hasToken(named, name) {
			continue
		}
		header[name] = values
	}
}

// Informational relays an informational response, such as 103 Early Hints (RFC 8297).
func (o *outgoing) Informational(response *http.Response) {
	if o.w == nil {
		return
	}
	header := o.w.Header()
	before := header.Clone()
	take(header, response)
	o.w.WriteHeader(response.StatusCode)
	clear(header)
	maps.Copy(header, before)
}

// traceEarly makes an http.Transport relay informational responses until stop is called. The transport may read one after RoundTrip has failed.
func (o *outgoing) traceEarly(ctx context.Context) (_ context.Context, stop func()) {
	var mu sync.Mutex
	stopped := false
	trace := &httptrace.ClientTrace{Got1xxResponse: func(code int, header textproto.MIMEHeader) error {
		mu.Lock()
		defer mu.Unlock()
		if !stopped && code > http.StatusSwitchingProtocols {
			o.Informational(&http.Response{StatusCode: code, Header: http.Header(header)})
		}
		return nil
	}}
	return httptrace.WithClientTrace(ctx, trace), func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
	}
}
