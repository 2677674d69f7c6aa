package gateway

import (
	"crypto/rand"
	"encoding/hex"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"shoal/mesh/gateway/table"
)

// This file decides what a backend learns about the client, and which of the client's headers never reach a backend.

// trusts reports whether a request comes directly from a trusted proxy.
func (l *listener) trusts(r *http.Request) bool {
	return len(l.trusted) > 0 && within(l.trusted, plainAddress(clientAddress(r.RemoteAddr)))
}

// scheme is the scheme that the client used, which a trusted proxy reports in X-Forwarded-Proto.
func (l *listener) scheme(r *http.Request) string {
	if l.trusts(r) {
		first, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",")
		switch strings.ToLower(strings.TrimSpace(first)) {
		case "https", "wss":
			return "https"
		case "http", "ws":
			return "http"
		}
	}
	return l.ownScheme()
}

func (l *listener) ownScheme() string {
	if l.protocol == table.HTTPS {
		return "https"
	}
	return "http"
}

// client is the client's address: the last one in X-Forwarded-For that is not a trusted proxy's. Earlier ones are the client's own claim.
func (l *listener) client(r *http.Request) netip.Addr {
	address := plainAddress(clientAddress(r.RemoteAddr))
	if len(l.trusted) == 0 {
		return address
	}
	chain := strings.Split(strings.Join(r.Header["X-Forwarded-For"], ","), ",")
	for len(chain) > 0 && within(l.trusted, address) {
		before := plainAddress(strings.TrimSpace(chain[len(chain)-1]))
		if !before.IsValid() {
			break
		}
		address, chain = before, chain[:len(chain)-1]
	}
	return address
}

// plainAddress parses an IP address. Some load balancers append a port.
func plainAddress(text string) netip.Addr {
	address, err := netip.ParseAddr(text)
	if err != nil {
		withPort, _ := netip.ParseAddrPort(text) // the zero address if this fails too
		address = withPort.Addr()
	}
	return address.Unmap().WithZone("")
}

// from returns the forwarding headers for the backend. Those that came with the request count only if a trusted proxy sent it.
func (req *request) from() (f forwarded, trusted bool) {
	r, l := req.r, req.listener
	address := clientAddress(r.RemoteAddr)
	f = forwarded{client: address, address: address, host: r.Host, proto: l.scheme(r), port: l.portText}
	if req.rule.nginxHeaders {
		f.scheme, f.requestID = f.proto, req.requestID()
	}
	if !l.trusts(r) {
		return f, false
	}
	if before := strings.Join(r.Header["X-Forwarded-For"], ", "); before != "" {
		f.client, f.address = before+", "+address, l.client(r).String()
	}
	if f.proto != l.ownScheme() {
		f.port = strconv.Itoa(wellKnown(f.proto))
	}
	if host := r.Header.Get("X-Forwarded-Host"); host != "" {
		f.host = host
	}
	if port := r.Header.Get("X-Forwarded-Port"); port != "" {
		f.port = port
	}
	return f, true
}

// requestID generates the request's X-Request-ID once. It is empty if the client has sent one, which is passed on.
func (req *request) requestID() string {
	if req.id == "" && req.r.Header["X-Request-Id"] == nil {
		var id [16]byte
		_, _ = rand.Read(id[:]) // it never fails
		req.id = hex.EncodeToString(id[:])
	}
	return req.id
}

// withoutClaims removes identity headers in any spelling, and forwarding headers unless a trusted proxy has sent them in their usual spelling.
func withoutClaims(header http.Header, trusted bool, identity []string) http.Header {
	copied := false
	for name := range header {
		claim, odd := aboutClient(name)
		drop := claim && (odd || !trusted) && !ours(name) // the gateway replaces its own anyway
		if !drop && !namesHeader(identity, name) {
			continue
		}
		if !copied {
			header, copied = maps.Clone(header), true
		}
		delete(header, name)
	}
	return header
}

var forwardingHeaders = []string{"Forwarded", "Front-End-Https", "X-Real-Ip", "X-Scheme", "X-Url-Scheme", "X-Original-Forwarded-For"}

// aboutClient reports whether a header is a forwarding header, and whether it has an odd spelling.
func aboutClient(name string) (is, odd bool) {
	const prefix = "X-Forwarded-"
	if len(name) < len("X-Scheme") || name[0] != 'X' && name[0] != 'F' {
		return false, false
	}
	is = len(name) >= len(prefix) && sameHeader(name[:len(prefix)], prefix) || namesHeader(forwardingHeaders, name)
	return is, is && oddSpelling(name)
}

// sameHeader reports whether two names are one header for a CGI-style server, which ignores letter case and maps all punctuation to "_".
func sameHeader(a, b string) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range len(a) {
		if foldHeaderByte(a[i]) != foldHeaderByte(b[i]) {
			return false
		}
	}
	return true
}

func foldHeaderByte(c byte) byte {
	switch {
	case c >= 'A' && c <= 'Z':
		return c + 'a' - 'A'
	case c >= 'a' && c <= 'z', c >= '0' && c <= '9':
		return c
	}
	return '-'
}

func namesHeader(names []string, name string) bool {
	return slices.ContainsFunc(names, func(other string) bool { return sameHeader(other, name) })
}

// oddSpelling reports whether a header name has punctuation other than "-".
func oddSpelling(name string) bool {
	for i := range len(name) {
		if name[i] != '-' && foldHeaderByte(name[i]) == '-' {
			return true
		}
	}
	return false
}

// identityHeaders are the headers in which an access policy tells backends who the client is. Authorization and Cookie are left out: they are
// credentials that the backend verifies itself, and open rules need them.
func identityHeaders(p *table.AccessPolicy) []string {
	var names []string
	if p.Login != nil {
		names = append(names, "X-Forwarded-User", "X-Forwarded-Email", "X-Forwarded-Groups")
	}
	if p.External != nil {
		names = append(names, p.External.Pass...)
	}
	return slices.DeleteFunc(names, func(name string) bool { return sameHeader(name, "Authorization") || sameHeader(name, "Cookie") })
}

// withoutNamed removes the hop-by-hop headers that Connection names.
func withoutNamed(header http.Header) http.Header {
	copied := false
	for _, line := range header["Connection"] {
		for name := range strings.SplitSeq(line, ",") {
			name = http.CanonicalHeaderKey(strings.TrimSpace(name))
			if ours(name) || name == "Close" || header[name] == nil {
				continue
			}
			if !copied {
				header, copied = maps.Clone(header), true
			}
			delete(header, name)
		}
	}
	return header
}
