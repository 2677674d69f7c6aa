package levelcheck

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"

	"shoal/internal/rules/protocol"
)

// Kind says when a request is checked.
type Kind int

// The kinds of requests.
const (
	// Write may change something. It is sent only when the peer's level is known.
	Write Kind = iota
	// Read is sent at once, and its response tells the peer's level.
	Read
	// Exempt neither states a level, nor is refused.
	Exempt
)

// Client checks the peer of one command. It remembers the peer's level, so it sends a probe only before a command's first request if that is a
// Write, or if a response states no level.
type Client struct {
	// KindOf classifies a request.
	KindOf func(*http.Request) Kind
	// ProbePath is the path of a GET that changes nothing, and that every user may send.
	ProbePath string
	// For 0.7: it states no level in its responses.
	//
	// Predates07 reports whether a response to the probe, which states no level, is that of an earlier release.
	Predates07 func(*http.Response) bool

	peer atomic.Pointer[protocol.Level]
}

// Wrap returns a transport that states this binary's level. For a peer that is too far from it, the transport itself responds with the refusal.
func (c *Client) Wrap(next http.RoundTripper) http.RoundTripper { return transport{c, next} }

type transport struct {
	*Client
	next http.RoundTripper
}

// WrappedRoundTripper lets client-go find the connections below.
func (t transport) WrappedRoundTripper() http.RoundTripper { return t.next }

// RoundTrip implements http.RoundTripper.
func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	kind := t.KindOf(r)
	if kind == Exempt {
		return t.next.RoundTrip(r)
	}
	r = r.Clone(r.Context())
	r.Header.Set(Header, protocol.Current.Decimal())
	if kind == Write {
		if instead, err := t.check(r); instead != nil || err != nil {
			if r.Body != nil {
				_ = r.Body.Close()
			}
			return instead, err
		}
	}
	response, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if stated := t.note(response); kind == Write || !stated && unavailable(response) {
		return response, nil
	}
	if instead, err := t.check(r); instead != nil || err != nil {
		_ = response.Body.Close()
		return instead, err
	}
	return response, nil
}

// note remembers the level that a response states, and reports whether there is one.
func (t transport) note(response *http.Response) bool {
	stated := response.Header.Get(Header)
	if stated != "" {
		t.peer.Store(new(protocol.ParseLevel(stated)))
	}
	return stated != ""
}

// check returns nil if the peer's level suits. Otherwise it returns what the request gets instead of its own response: the refusal, or the
// failure of the probe.
func (t transport) check(r *http.Request) (instead *http.Response, err error) {
	if t.peer.Load() == nil {
		if failed, err := t.probe(r); failed != nil || err != nil {
			return failed, err
		}
	}
	refusal := protocol.RefuseApart(protocol.Current, *t.peer.Load())
	if refusal == nil {
		return nil, nil
	}
	body := refusalBody(refusal)
	return &http.Response{
		StatusCode: Status, Status: fmt.Sprint(Status, " ", http.StatusText(Status)), Request: r, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}, nil
}

// probe learns the level of the peer that r is for. It returns the response of a peer that is unavailable.
func (t transport) probe(r *http.Request) (failed *http.Response, err error) {
	probe, err := http.NewRequestWithContext(r.Context(), http.MethodGet, r.URL.Scheme+"://"+r.URL.Host+t.ProbePath, nil)
	if err != nil {
		return nil, err
	}
	for _, name := range []string{Header, "Authorization", "User-Agent"} {
		probe.Header[name] = r.Header[name]
	}
	response, err := t.next.RoundTrip(probe)
	switch {
	case err != nil:
		return nil, err
	case t.note(response):
	case unavailable(response):
		return response, nil
	case t.Predates07(response):
		t.peer.Store(new(protocol.Level(0)))
	default:
		t.peer.Store(new(protocol.V07)) // or a server that is no peer, which the command's own requests find out
	}
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, maxProbeResponse)) // so that the connection is used again
	_ = response.Body.Close()
	return nil, nil
}

const maxProbeResponse = 64 << 10

// unavailable reports whether a response may come from a proxy, or from a peer that starts or stops. Those state no level.
func unavailable(response *http.Response) bool {
	return slices.Contains([]int{http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout},
		response.StatusCode)
}
