package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/textproto"
	"net/url"
	"regexp"
	"strings"
	"syscall"
	"time"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

const (
	// judgeTime is the timeout of a request to an external authentication service.
	judgeTime = 30 * time.Second
	// judgeBody is how much of that service's response body is read, so that the connection can be reused.
	judgeBody = 64 << 10
)

// external is a compiled table.External.
type external struct {
	*table.External
	backend *backend // or nil
	// clientPort says that the URL's port comes from the Host header. It is ignored, or the client could choose who authenticates it.
	clientPort bool
}

var hostHeaderURL = regexp.MustCompile(`^\w+://\$\{?(?:best_)?http_host\}?(?:[/?]|$)`)

// askingRoute is the context key that marks an authentication subrequest. Its value is the *route of the client's request.
type askingRoute struct{}

// asking returns the route that an authentication subrequest is made for, or nil for a client's request.
func asking(r *http.Request) *route {
	from, _ := r.Context().Value(askingRoute{}).(*route)
	return from
}

func (x *external) check(req *request) *refusal {
	if req.subrequest {
		return &refusal{code: http.StatusInternalServerError, text: "the auth-url itself requires external authentication"}
	}
	ctx, cancel := context.WithTimeout(context.WithValue(req.r.Context(), askingRoute{}, req.route), judgeTime)
	defer cancel()
	if x.Forward {
		return x.forward(ctx, req)
	}
	code, header, err := x.ask(ctx, req)
	switch {
	case errors.Is(err, errContested):
		return &refusal{code: http.StatusInternalServerError, text: err.Error()}
	case err != nil:
		req.listener.gateway.log.Debug("external authentication failed", "url", x.URL, "error", err)
		return &refusal{code: http.StatusInternalServerError, text: "the authentication service is unreachable"}
	case code >= 200 && code < 300:
		req.addAuthEdit(x.passed(header))
		req.auth.cookies, req.auth.always = header["Set-Cookie"], x.Cookies
		return nil
	case code == http.StatusUnauthorized && x.SignIn != "":
		return &refusal{code: http.StatusFound, headers: http.Header{"Location": {req.text(x.SignIn)}, "Set-Cookie": header["Set-Cookie"]}}
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return &refusal{code: code, headers: http.Header{"Www-Authenticate": header["Www-Authenticate"], "Set-Cookie": header["Set-Cookie"]}}
	}
	return &refusal{code: http.StatusInternalServerError, text: fmt.Sprintf("the authentication service returned status %d", code)}
}

// passed returns the edit that copies the headers in Pass from the authentication response to the backend request. The
// client's own values never survive.
func (x *external) passed(header http.Header) *table.Headers {
	edit := &table.Headers{}
	for _, name := range x.Pass {
		if value := strings.Join(header[textproto.CanonicalMIMEHeaderKey(name)], ", "); value != "" {
			edit.Set = append(edit.Set, table.Header{Name: name, Value: value})
		} else {
			edit.Remove = append(edit.Remove, name)
		}
	}
	return edit
}

// ask sends the authentication subrequest, and returns the status and headers of the response.
func (x *external) ask(ctx context.Context, req *request) (int, http.Header, error) {
	target, err := url.Parse(req.text(x.URL))
	if err != nil {
		return 0, nil, err
	}
	o := x.question(req, target)
	port := target.Port()
	if x.clientPort || port == req.listener.portText {
		port = ""
	}
	if x.backend == nil && hostname(target.Host) == hostname(req.r.Host) && port == "" {
		return req.askHere(ctx, o)
	}
	o.header = login.WithoutCookies(o.header)
	var response *http.Response
	if x.backend != nil {
		response, err = x.backend.askAny(ctx, o)
	} else {
		response, err = req.listener.gateway.outside.RoundTrip(o.request(target.Scheme, target.Host).WithContext(ctx))
	}
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(response.Body, judgeBody)) // only the status and headers matter
	return response.StatusCode, response.Header, nil
}

// question builds the authentication subrequest, which has the client's headers and no body.
func (x *external) question(req *request, target *url.URL) *outgoing {
	r := req.r
	header := maps.Clone(withoutClaims(withoutNamed(r.Header), false, nil))
	for _, name := range []string{"Content-Length", "Content-Type", "Transfer-Encoding", "Expect", "Upgrade", "Range", "If-None-Match",
		"If-Modified-Since"} {
		delete(header, name)
	}
	header["X-Original-Url"] = []string{req.text("$scheme://$http_host$request_uri")}
	header["X-Original-Method"] = []string{r.Method}
	header["X-Original-Uri"] = []string{req.text("$request_uri")}
	header["X-Auth-Request-Redirect"] = header["X-Original-Uri"]
	address := req.listener.client(r).String()
	o := &outgoing{method: cmp.Or(x.Method, http.MethodGet), url: target, host: target.Host, header: header}
	o.from = forwarded{client: address, address: address, host: r.Host}
	if req.rule.nginxHeaders && req.requestID() != "" {
		header["X-Request-Id"] = []string{req.id}
	}
	for _, h := range x.Headers {
		name := textproto.CanonicalMIMEHeaderKey(h.Name)
		if field := o.from.field(name); field != nil {
			*field = req.text(h.Value)
		} else {
			header[name] = []string{req.text(h.Value)}
		}
	}
	maps.DeleteFunc(header, func(name string, _ []string) bool { return oddSpelling(name) && namesHeader(originalHeaders, name) })
	return o
}

// originalHeaders tell an authentication service which request it decides about.
var originalHeaders = []string{"X-Original-Url", "X-Original-Method", "X-Original-Uri", "X-Auth-Request-Redirect"}

// askHere routes a subrequest for the same host through this gateway, like a client's request. It uses the HTTPS listener if the URL says
// https and the host has one.
func (req *request) askHere(ctx context.Context, o *outgoing) (int, http.Header, error) {
	l := req.listener
	if o.url.Scheme == "https" && req.r.TLS == nil {
		if secure := l.plane.secure.find(hostname(req.r.Host)); secure != nil {
			l = secure
		}
	}
	question := (&http.Request{
		Method: o.method, URL: &url.URL{Path: o.url.Path, RawPath: o.url.RawPath, RawQuery: o.url.RawQuery}, RequestURI: o.url.RequestURI(),
		Header: o.header, Host: req.r.Host,
		RemoteAddr: req.r.RemoteAddr, TLS: req.r.TLS, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Body: http.NoBody,
	}).WithContext(ctx)
	w := &answered{header: http.Header{}}
	if err := w.by(l, question); err != nil {
		return 0, nil, err
	}
	return w.code, w.header, nil
}

// answered is an http.ResponseWriter that records only the status and headers.
type answered struct {
	header http.Header
	code   int
	err    error // why the subrequest reached no route
}

var errContested = errors.New("several namespaces have a rule for the path of auth-url")

// by records a listener's response to r. It recovers the panic by which net/http handlers abort a response.
func (a *answered) by(l *listener, r *http.Request) (err error) {
	defer func() {
		if broken := recover(); broken == http.ErrAbortHandler {
			err = errors.New("the response was truncated")
		} else if broken != nil {
			panic(broken)
		}
	}()
	l.serve(a, r, hostname(r.Host), asking(r))
	return a.err
}

// Header implements http.ResponseWriter.
func (a *answered) Header() http.Header { return a.header }

// WriteHeader implements http.ResponseWriter.
func (a *answered) WriteHeader(code int) {
	if a.code < 200 {
		a.code = code
	}
}

// Write implements http.ResponseWriter.
func (a *answered) Write(b []byte) (int, error) {
	if a.code < 200 {
		a.code = http.StatusOK
	}
	return len(b), nil
}

// askAny tries endpoints until one accepts a connection.
func (b *backend) askAny(ctx context.Context, o *outgoing) (*http.Response, error) {
	var tried []*endpoint
	for {
		e := b.pick(tried)
		if e == nil {
			return nil, errNoEndpoint
		}
		response, err := b.ask(ctx, e, o)
		if !errors.Is(err, errDial) || ctx.Err() != nil {
			return response, err
		}
		tried = append(tried, e)
	}
}

// outside returns a transport to hosts outside the cluster.
func outside(reachable func(netip.Addr) bool) *http.Transport {
	t := newTransport()
	t.DialContext = outsideDialer(reachable).DialContext
	return t
}

// outsideDialer connects to hosts that the author of an Ingress chooses, so it refuses the addresses that only this node can reach.
func outsideDialer(reachable func(netip.Addr) bool) *net.Dialer {
	return &net.Dialer{Timeout: 5 * time.Second, Control: func(_, address string, _ syscall.RawConn) error {
		if to, err := netip.ParseAddrPort(address); err != nil || !reachable(to.Addr().Unmap()) {
			return fmt.Errorf("refusing to connect to %s: loopback and link-local addresses are not allowed", address)
		}
		return nil
	}}
}

// others reports whether an address can belong to another host. That excludes loopback, and link-local addresses such as a
// cloud's metadata service.
func others(address netip.Addr) bool {
	return !address.IsLoopback() && !address.IsLinkLocalUnicast() && !address.IsUnspecified() && !address.IsMulticast()
}
