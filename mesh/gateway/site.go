package gateway

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

// kind is the protocol family of an address.
type kind int

const (
	plainHTTP kind = iota
	encrypted      // HTTPS and TLS, told apart by SNI
	stream
	datagram
)

func kindOf(p table.Protocol) kind {
	switch p {
	case table.HTTP:
		return plainHTTP
	case table.TCP:
		return stream
	case table.UDP:
		return datagram
	default:
		return encrypted
	}
}

// site holds the listeners that share one address.
type site struct {
	gateway   *Gateway
	plane     *plane
	kind      kind
	listeners names[*listener]
	names     []string
	streams   bool // some listeners have the protocol TLS
	http3     bool
}

func (s *site) add(l *listener, http3 bool) {
	s.names = append(s.names, l.name)
	s.listeners.set(l.hostname, l)
	s.streams = s.streams || l.protocol == table.TLS
	s.http3 = s.http3 || http3
}

// config returns the TLS configuration for a server name (SNI).
func (s *site) config(name string) (*tls.Config, error) {
	l := s.listeners.find(hostname(name))
	if l == nil || l.tls == nil {
		return nil, fmt.Errorf("no listener for %q", name)
	}
	return l.tls, nil
}

// fitsHTTP1 reports whether the method and host of an HTTP/2 or HTTP/3 request can be written as HTTP/1.1, which allows fewer characters.
func fitsHTTP1(r *http.Request) bool {
	return httpguts.ValidHeaderFieldName(r.Method) && httpguts.ValidHostHeader(r.Host)
}

// serve finds the listener for a request and passes the request to it. It answers ACME challenges itself.
func (s *site) serve(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor > 1 && !fitsHTTP1(r) {
		http.Error(w, "400 Bad Request", http.StatusBadRequest)
		return
	}
	if s.challenge(w, r) { // also over HTTPS: a proxy in front may redirect there
		return
	}
	host := hostname(r.Host)
	l := s.listeners.find(host)
	if l == nil || l.protocol == table.TLS {
		http.Error(w, "404 Not Found: no listener matches this host", http.StatusNotFound)
		return
	}
	if r.TLS != nil && s.listeners.find(hostname(r.TLS.ServerName)) != l {
		// The handshake used another listener's certificate and client authentication.
		http.Error(w, "421 Misdirected Request", http.StatusMisdirectedRequest)
		return
	}
	if r = normalized(r); r == nil {
		http.Error(w, "400 Bad Request: the request target is not a path", http.StatusBadRequest)
		return
	}
	if l.altSvc != nil && r.ProtoMajor < 3 {
		w.Header()["Alt-Svc"] = l.altSvc
	}
	l.serve(w, r, host, nil)
}

// serve routes a request for a host of this listener. For an authentication subrequest, asking is the route of the client's request.
func (l *listener) serve(w http.ResponseWriter, r *http.Request, host string, asking *route) {
	if strings.HasPrefix(r.URL.Path, login.PathPrefix) && asking == nil && l.serveLogin(w, r, host) {
		return
	}
	routes := l.routes.find(host)
	route := find(routes, r)
	if route == nil {
		http.Error(w, "404 Not Found: no route matches this request", http.StatusNotFound)
		l.none.add(http.StatusNotFound, 0)
		return
	}
	if asking != nil && contested(routes, route, asking, r) {
		w.(*answered).err = errContested
		return
	}
	if route.protected && strings.Contains(r.URL.Path, "//") { // the backend gets the path that was authorized
		r = withPath(r, singleSlashes(r.URL.Path))
	}
	others, ok := alsoProtecting(routes, route, r)
	if !ok {
		http.Error(w, "400 Bad Request: the path has a disguised .. segment", http.StatusBadRequest)
		route.rule.counts.add(http.StatusBadRequest, 0)
		l.logOwn(r, route.rule, http.StatusBadRequest, "the path has a disguised .. segment")
		return
	}
	if route.hsts != nil && r.TLS != nil {
		w.Header()["Strict-Transport-Security"] = route.hsts
	}
	req := request{w: w, r: r, listener: l, route: route, rule: route.rule, others: others, subrequest: asking != nil}
	req.serve()
}

const challengePath = "/.well-known/acme-challenge/"

// challenge answers an ACME HTTP-01 challenge, and reports whether the request was one.
func (s *site) challenge(w http.ResponseWriter, r *http.Request) bool {
	token, ok := strings.CutPrefix(r.URL.Path, challengePath)
	if !ok || len(s.plane.challenges) == 0 {
		return false
	}
	host := hostname(r.Host)
	for _, c := range s.plane.challenges[token] {
		if c.Host == "" || strings.EqualFold(c.Host, host) {
			w.Header().Set("Content-Type", "text/plain")
			fmt.Fprint(w, c.Answer) // on error the CA retries
			return true
		}
	}
	return false
}
