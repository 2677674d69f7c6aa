package gateway

import (
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	smallBody   = 16 << 10 // bodies up to this size are buffered before a backend is contacted
	retryBody   = 64 << 10 // bodies up to this size are kept for retries
	mirrorBody  = 1 << 20  // larger bodies are not mirrored
	bodySilence = time.Minute
)

// outgoing is the request that is sent to a backend.
type outgoing struct {
	method  string
	host    string
	url     *url.URL // of the client's request, or an edited copy
	asked   string   // the client's original path and query, unless they were edited
	header  http.Header
	from    forwarded
	upgrade string // websocket
	grpc    bool
	length  int64 // -1 is unknown
	small   []byte
	body    *reader             // streams a body that is not small
	w       http.ResponseWriter // for 1xx responses, or nil
}

// forwarded holds the values of the forwarding headers, which describe the client to a backend.
type forwarded struct {
	client, address, proto, host, port string // client is the chain of addresses
	scheme, requestID                  string // as ingress-nginx sends them, or empty
}

func (f *forwarded) each(do func(name, value string)) {
	for _, one := range [...]struct{ name, value string }{
		{"X-Forwarded-For", f.client}, {"X-Forwarded-Host", f.host}, {"X-Forwarded-Proto", f.proto}, {"X-Forwarded-Port", f.port},
		{"X-Real-Ip", f.address},
	} {
		if one.value != "" {
			do(one.name, one.value)
		}
	}
	if f.scheme != "" {
		do("X-Forwarded-Scheme", f.scheme)
		do("X-Scheme", f.scheme)
	}
	if f.requestID != "" {
		do("X-Request-Id", f.requestID)
	}
}

// field returns the field that holds the named header, or nil.
func (f *forwarded) field(name string) *string {
	switch name {
	case "X-Forwarded-For":
		return &f.client
	case "X-Forwarded-Host":
		return &f.host
	case "X-Forwarded-Proto":
		return &f.proto
	case "X-Forwarded-Port":
		return &f.port
	case "X-Real-Ip":
		return &f.address
	}
	return nil
}

// edit applies a header filter to the forwarding headers.
func (f *forwarded) edit(h *headers) {
	if h == nil || !h.forwarded {
		return
	}
	for _, entry := range slices.Concat(h.set, h.add) {
		if field := f.field(entry.Name); field != nil {
			*field = entry.Value
		}
	}
	for _, name := range h.remove {
		if field := f.field(name); field != nil {
			*field = ""
		}
	}
}

// uri returns the target for the request line.
func (o *outgoing) uri() string {
	uri := o.asked
	if uri == "" {
		uri = o.url.RequestURI()
	}
	if strings.IndexByte(uri, ' ') >= 0 { // HTTP/2 allows spaces
		uri = strings.ReplaceAll(uri, " ", "%20")
	}
	return uri
}

// Idempotent reports whether the request is safe to repeat (RFC 9110, 9.2.2).
func (o *outgoing) Idempotent() bool {
	switch o.method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return o.header["Idempotency-Key"] != nil || o.header["X-Idempotency-Key"] != nil
}

// Rewind restarts the body for a retry. It reports false if the body is no longer buffered.
func (o *outgoing) Rewind() bool {
	if o.body == nil {
		return true
	}
	again := o.body.kept.reader()
	if again == nil {
		return false
	}
	o.body = again
	return true
}

// request converts o to a request for an http.RoundTripper.
func (o *outgoing) request(scheme, address string) *http.Request {
	target := *o.url
	target.Scheme, target.Host = scheme, address
	if path, _, _ := strings.Cut(o.uri(), "?"); o.asked != "" && !strings.HasPrefix(path, "//") {
		target.Opaque = path // net/url would re-encode a path with a character such as |, and turn its %2F into a slash
	}
	header := make(http.Header, len(o.header)+4)
	for name, values := range o.header {
		if !ours(name) {
			header[name] = values
		}
	}
	if o.grpc {
		header["Te"] = []string{"trailers"}
	}
	if header["User-Agent"] == nil {
		header["User-Agent"] = []string{""} // suppresses Go's default
	}
	o.from.each(func(name, value string) { header[name] = []string{value} })
	if o.upgrade != "" {
		header["Connection"], header["Upgrade"] = []string{"Upgrade"}, []string{o.upgrade}
	}
	r := &http.Request{Method: o.method, URL: &target, Host: o.host, Header: header, ContentLength: o.length, Proto: "HTTP/1.1",
		ProtoMajor: 1, ProtoMinor: 1}
	switch {
	case o.body != nil:
		r.Body = o.body
	case len(o.small) > 0:
		small := o.small
		r.Body = io.NopCloser(strings.NewReader(string(small)))
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(string(small))), nil }
	}
	return r
}

// copied returns a copy for a mirror, which shares no mutable state with o.
func (o *outgoing) copied() *outgoing {
	same := *o
	same.header, same.w, same.body = maps.Clone(o.header), nil, nil
	return &same
}

// kept buffers a request body up to a limit, so that the body can be sent again.
type kept struct {
	mu    sync.Mutex
	from  io.Reader
	limit int
	bytes []byte // everything read so far
	lost  bool   // the body exceeded limit
	err   error

	unblock  func() // interrupts a blocked read
	ended    atomic.Bool
	complete atomic.Bool // it was read to its end
}

// reader reads a kept body from its beginning.
type reader struct {
	kept *kept
	at   int
}

// reader returns a new reader, or nil if the beginning is no longer buffered.
func (k *kept) reader() *reader {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lost {
		return nil
	}
	return &reader{kept: k}
}

// whole returns the body, and whether it was read to its end and is completely buffered.
func (k *kept) whole() ([]byte, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.bytes, !k.lost && k.err == io.EOF
}

// stop interrupts a read that still waits for the client.
func (k *kept) stop() {
	if k.ended.CompareAndSwap(false, true) {
		k.unblock()
	}
}

// blame adds errBody to err if reading the client's body has failed.
func (k *kept) blame(err error) error {
	if !k.mu.TryLock() {
		return err // a read still waits for the client
	}
	defer k.mu.Unlock()
	if k.err != nil && k.err != io.EOF {
		return errors.Join(errBody, k.err)
	}
	return err
}

// Read is safe while another reader of the same body still waits for the client: both get the data that arrives.
func (r *reader) Read(p []byte) (int, error) {
	k := r.kept
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.lost && r.at < len(k.bytes) {
		n := copy(p, k.bytes[r.at:])
		r.at += n
		return n, nil
	}
	if k.err != nil {
		return 0, k.err
	}
	n, err := k.from.Read(p)
	if err != nil {
		k.err = err
		k.ended.Store(true)
		k.complete.Store(err == io.EOF)
	}
	r.at += n
	if !k.lost {
		if len(k.bytes)+n > k.limit {
			k.lost, k.bytes = true, nil
		} else {
			k.bytes = append(k.bytes, p[:n]...)
		}
	}
	return n, err
}

// Close leaves the client's body open: another reader may need it.
func (r *reader) Close() error { return nil }

// patient reads a body, and fails if the client sends nothing for bodySilence.
type patient struct {
	body io.Reader
	set  func(time.Time) error
}

func (p *patient) Read(b []byte) (int, error) {
	_ = p.set(time.Now().Add(bodySilence)) // on error the read has no deadline
	n, err := p.body.Read(b)
	if err == io.EOF {
		_ = p.set(time.Time{}) // a deadline would also end the wait for the response
	}
	return n, err
}
