// Package table defines the routing table of the reverse proxy peer-gateway. The peer compiles it from Gateways, routes, Ingresses, EndpointSlices
// and Secrets, none of which the proxy knows, and sends it as JSON over a Unix socket (package control).
//
// Certificates, rules and backends appear once and are referenced by name. The peer chooses the names, usually NAMESPACE/NAME/…; they are unique
// within their map and appear in metrics and logs.
//
// The package is pure and imports no other package of this module.
package table

import "time"

// Version is the version of the table format. Increase it when a gateway that ignores a new field would misbehave. A gateway refuses a
// table of a newer version, which tells the peer to start its own gateway binary.
//
// Version 2 added access policies. Version 3 added Listener.Namespaces, Route.HTTPSOnly and Backend.External.
const Version = 3

// Table is a gateway's whole configuration. A new table replaces the previous one completely; connections stay open.
type Table struct {
	Version int `json:"version"`
	// Revision is an arbitrary string. The report echoes it, so that the peer knows which table is in effect.
	Revision     string                 `json:"revision,omitempty"`
	Listeners    []Listener             `json:"listeners,omitempty"`
	Rules        map[string]Rule        `json:"rules,omitempty"`
	Backends     map[string]Backend     `json:"backends,omitempty"`
	Certificates map[string]Certificate `json:"certificates,omitempty"`
	// Challenges are answered on all HTTP and HTTPS listeners before routing, regardless of the listener's hostname.
	Challenges []Challenge `json:"challenges,omitempty"`
	// ProxyProtocol has the CIDRs of load balancers that begin each TCP connection with a PROXY header, on all listeners.
	ProxyProtocol []string `json:"proxyProtocol,omitempty"`
	// Proxy applies to requests to OIDC issuers.
	Proxy Proxy `json:"proxy,omitzero"`
}

// Proxy has the peer's HTTP_PROXY, HTTPS_PROXY and NO_PROXY.
type Proxy struct {
	HTTP   string `json:"http,omitempty"`
	HTTPS  string `json:"https,omitempty"`
	Except string `json:"except,omitempty"`
}

// Protocol of a listener.
type Protocol string

// Protocols of listeners.
const (
	HTTP  Protocol = "HTTP"  // HTTP/1.1, h2c, WebSocket and gRPC
	HTTPS Protocol = "HTTPS" // HTTP/1.1, HTTP/2 and optionally HTTP/3
	TLS   Protocol = "TLS"   // a stream, routed by SNI: terminated or passed through
	TCP   Protocol = "TCP"   // a stream; the first route gets all connections
	UDP   Protocol = "UDP"   // the first route gets all datagrams; a client keeps its backend
)

// Listener accepts connections. Listeners with the same address share a socket. Among them, the most specific matching hostname wins: the
// request's host for HTTP and HTTPS, the SNI name for TLS. HTTP, TCP and UDP listeners share an address only with the same protocol; HTTPS
// and TLS listeners can also share with each other.
type Listener struct {
	// Name is unique in the table, by convention NAMESPACE/GATEWAY/LISTENER.
	Name string `json:"name"`
	// Bind has the addresses to listen on, as "address:port" or ":port" for all addresses.
	Bind []string `json:"bind"`
	// Port is the port that clients use, for redirects and Alt-Svc. A virtual IP may map it to a different port in Bind. 0 means the port in Bind.
	Port int `json:"port,omitempty"`
	// At is the address that clients use, if that is not the node's; with dual-stack, two addresses separated by a comma. Only the peer
	// uses At, to forward the address to Bind.
	At       string   `json:"-"`
	Protocol Protocol `json:"protocol"`
	// Hostname is an exact name, or "*.example.com" for all subdomains at any depth. Empty matches all hosts.
	Hostname string `json:"hostname,omitempty"`
	// TLS applies to the protocols HTTPS and TLS.
	TLS *ListenerTLS `json:"tls,omitempty"`
	// HTTP3 serves HTTP/3 on the same addresses over UDP, and announces it by Alt-Svc on Port. HTTPS only.
	HTTP3 bool `json:"http3,omitempty"`
	// TrustedProxies are the CIDRs of proxies in front of the gateway. Their forwarding headers decide the client's address and scheme and are passed
	// on. Forwarding headers from any other address are replaced or removed.
	TrustedProxies []string `json:"trustedProxies,omitempty"`
	// Routes are in order of precedence: the first match wins. So a rule with several matches, or with hostnames of
	// different precedence, appears several times.
	Routes []Route `json:"routes,omitempty"`
	// Namespaces lists, by hostname, the namespaces whose routes may serve it. The most specific hostname applies. It keeps wildcard and catch-all
	// routes of one namespace from receiving another's requests.
	Namespaces map[string][]string `json:"namespaces,omitempty"`
}

// ListenerTLS configures TLS termination or passthrough.
type ListenerTLS struct {
	// Passthrough forwards the encrypted stream by its SNI name. It requires protocol TLS, and the other fields are then ignored.
	Passthrough bool `json:"passthrough,omitempty"`
	// Certificates are names in Table.Certificates. The first that matches the SNI name is served, or else the first. Without any, HTTPS
	// serves a self-signed certificate and TLS fails the handshake.
	Certificates []string `json:"certificates,omitempty"`
	// Names assigns certificates to hostnames, which are written like Listener.Hostname. An assigned certificate is served whichever names
	// it contains, even if another certificate matches.
	Names map[string][]string `json:"names,omitempty"`
	// ClientCA is the PEM bundle that verifies client certificates. If it is set, clients are asked for a certificate.
	ClientCA string `json:"clientCA,omitempty"`
	// ClientOptional also admits clients without a certificate or with an invalid one (AllowInsecureFallback).
	ClientOptional bool `json:"clientOptional,omitempty"`
}

// Certificate is a chain and its key, both in PEM, leaf first.
type Certificate struct {
	Chain string `json:"chain"`
	Key   string `json:"key"`
}

// Challenge is the response to an ACME HTTP-01 challenge: GET http://HOST/.well-known/acme-challenge/TOKEN.
type Challenge struct {
	// Host is the name being validated, without a port. Empty matches any host.
	Host   string `json:"host,omitempty"`
	Token  string `json:"token"`
	Answer string `json:"answer"` // the key authorization
}

// Route maps requests to a rule.
type Route struct {
	// Hostnames are written like Listener.Hostname. One must match the request's host or the SNI name. Empty matches all of the listener's hosts.
	Hostnames []string `json:"hostnames,omitempty"`
	// Match applies to HTTP and HTTPS.
	Match Match `json:"match,omitzero"`
	// Rule is a name in Table.Rules.
	Rule string `json:"rule"`
	// Namespace is that of the route's object. Age is the object's rank by creation time, the oldest first.
	Namespace string `json:"namespace,omitempty"`
	Age       int    `json:"age,omitempty"`
	// HTTPSOnly redirects clients that use plain HTTP, here or at a trusted proxy, with 308.
	HTTPSOnly bool `json:"httpsOnly,omitempty"`
	// HSTS is sent as Strict-Transport-Security over HTTPS, unless the backend sends its own.
	HSTS string `json:"hsts,omitempty"`
}

// Match holds conditions that a request must all meet. The zero Match matches every request.
type Match struct {
	Path Path `json:"path,omitzero"`
	// Method is exact; empty means any.
	Method  string  `json:"method,omitempty"`
	Headers []Value `json:"headers,omitempty"`
	Query   []Value `json:"query,omitempty"`
}

// PathKind says how a path is compared.
type PathKind string

// Kinds of paths.
const (
	AnyPath PathKind = ""
	Exact   PathKind = "Exact"
	// Prefix matches whole segments: /abc matches /abc and /abc/def, but not /abcd. A trailing slash is ignored.
	Prefix PathKind = "Prefix"
	// Regexp is an RE2 expression that must match the whole path.
	Regexp PathKind = "Regexp"
	// Search is an unanchored RE2 expression, as in nginx: use ^ to match the beginning of the path.
	Search PathKind = "Search"
	// Begins is a string prefix: /abc matches /abc and /abcd.
	Begins PathKind = "Begins"
)

// Path matches a request's path, without the query.
type Path struct {
	Kind  PathKind `json:"kind,omitempty"`
	Value string   `json:"value,omitempty"`
}

// Value matches a header or a query parameter. Repeated headers are joined with commas. Of a repeated parameter, the first value is used.
type Value struct {
	Name  string `json:"name"` // case-insensitive for headers
	Value string `json:"value"`
	// Regexp means that Value is an RE2 expression that must match the whole value.
	Regexp bool `json:"regexp,omitempty"`
}

// Rule says how a request or a stream is handled. For streams (TLS, TCP) only Backends applies.
type Rule struct {
	Access  *AccessPolicy `json:"guard,omitempty"`
	Filters Filters       `json:"filters,omitzero"`
	// MaxBody limits the request body in bytes; larger requests get 413. 0 is unlimited.
	MaxBody int64 `json:"mostBody,omitempty"`
	// Backends share the requests by weight. Without a backend of positive weight, requests get 500.
	Backends []BackendRef `json:"backends,omitempty"`
	Timeouts Timeouts     `json:"timeouts,omitzero"`
	// Retry is nil for no retries. An endpoint that refuses the connection is always skipped.
	Retry   *Retry   `json:"retry,omitempty"`
	Session *Session `json:"session,omitempty"`
	// NginxHeaders adds the request headers that ingress-nginx adds: X-Request-ID, X-Scheme and X-Forwarded-Scheme.
	NginxHeaders bool `json:"nginxHeaders,omitempty"`
	// Compress compresses text responses with zstd or gzip, for clients that accept that.
	Compress bool `json:"compress,omitempty"`
	// Log is nil for a rule without an access log.
	Log *AccessLog `json:"log,omitempty"`
}

// BackendRef is one of a rule's weighted backends.
type BackendRef struct {
	Backend string `json:"backend"` // a name in Table.Backends
	Weight  int    `json:"weight"`  // 0 gets no requests: the peer must write the default of 1
	// Filters apply after the rule's filters. Redirect and CORS are not supported here.
	Filters Filters `json:"filters,omitzero"`
}

// Filters modify requests and responses. A redirect responds immediately, after CORS.
type Filters struct {
	Request  *Headers  `json:"request,omitempty"`
	Response *Headers  `json:"response,omitempty"`
	Redirect *Redirect `json:"redirect,omitempty"`
	Rewrite  *Rewrite  `json:"rewrite,omitempty"`
	Mirrors  []Mirror  `json:"mirrors,omitempty"`
	CORS     *CORS     `json:"cors,omitempty"`
}

// Headers is a header filter. The order is Set (which replaces existing values), Add, Remove.
type Headers struct {
	Set    []Header `json:"set,omitempty"`
	Add    []Header `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"`
}

// Header is a request or response header. The request's Host can be set too.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Redirect responds with a redirect. Empty fields keep the values of the request.
type Redirect struct {
	// To is a template for the whole URL. If it is set, all other fields except Status are ignored.
	To       string    `json:"to,omitempty"`
	Scheme   string    `json:"scheme,omitempty"` // http or https
	Hostname string    `json:"hostname,omitempty"`
	Path     *PathEdit `json:"path,omitempty"`
	// Port defaults to the scheme's well-known port if Scheme is set, and otherwise to the listener's. The URL omits port
	// 80 for http and port 443 for https.
	Port   int `json:"port,omitempty"`
	Status int `json:"status,omitempty"` // 301, 302, 303, 307 or 308; 0 is 302
}

// Rewrite changes the host and path that the backend sees. By default they are the client's.
type Rewrite struct {
	Hostname string    `json:"hostname,omitempty"`
	Path     *PathEdit `json:"path,omitempty"`
	// Prefix is sent to the backend as X-Forwarded-Prefix. It is a template like PathEdit.Template.
	Prefix string `json:"prefix,omitempty"`
}

// PathEdit changes a path and keeps the query. Exactly one field is set.
type PathEdit struct {
	Full *string `json:"full,omitempty"`
	// Prefix replaces the prefix that the route's Match has matched. With another kind of match, the path is unchanged.
	Prefix *string `json:"prefix,omitempty"`
	// Template is the new path, with $1 or ${1} for the capture groups of the regular expression in the route's Match.
	Template *string `json:"template,omitempty"`
}

// Mirror sends copies of requests to another backend, whose responses are discarded.
type Mirror struct {
	Backend string `json:"backend"`
	// Percent is the share of requests to mirror, from 0 to 100, with fractions. The peer must write the default of 100.
	Percent float64 `json:"percent"`
}

// CORS answers preflight requests, and adds CORS headers to cross-origin responses.
type CORS struct {
	// Origins are scheme://host[:port] or null. "*" alone allows all origins, and a host may begin with "*.".
	Origins []string `json:"origins,omitempty"`
	// OneLabel makes a host's wildcard match exactly one label instead of any number.
	OneLabel    bool     `json:"oneLabel,omitempty"`
	Credentials bool     `json:"credentials,omitempty"`
	Methods     []string `json:"methods,omitempty"` // "*" allows all
	Headers     []string `json:"headers,omitempty"` // "*" allows all
	Expose      []string `json:"expose,omitempty"`  // "*" exposes all
	MaxAge      int      `json:"maxAge,omitempty"`  // seconds to cache a preflight; 0 is the browser's default
	// KeepExposed passes on the backend's Access-Control-Expose-Headers if Expose is empty.
	KeepExposed bool `json:"keepExposed,omitempty"`
}

// Timeouts are in nanoseconds in JSON, like any time.Duration. 0 means no timeout.
type Timeouts struct {
	// Request limits the time from the request's arrival to the end of the response. If the response has not begun, the client gets 504.
	Request time.Duration `json:"request,omitempty"`
	// BackendRequest is the same limit for each attempt.
	BackendRequest time.Duration `json:"backendRequest,omitempty"`
	// Connect limits the time to connect to an endpoint. 0 means 2 s.
	Connect time.Duration `json:"connect,omitempty"`
	// Send and Read limit how long a backend may stall while it receives the request body, and while it responds.
	Send time.Duration `json:"send,omitempty"`
	Read time.Duration `json:"read,omitempty"`
}

// Retry repeats a request if the connection breaks or BackendRequest expires before the response begins, or if the status is in Codes.
// Bodies of up to 64 KiB are buffered for retries; a request with a larger body is sent only once.
type Retry struct {
	Codes    []int         `json:"codes,omitempty"`
	Attempts int           `json:"attempts"`          // in addition to the first
	Backoff  time.Duration `json:"backoff,omitempty"` // minimum delay; doubles each time, with jitter
}

// SessionKind says where a client carries its session token.
type SessionKind string

// Kinds of sessions.
const (
	Cookie       SessionKind = "Cookie"
	HeaderOfName SessionKind = "Header"
)

// Session configures sticky sessions: a client reaches the same endpoint for as long as that exists, through any peer's gateway.
type Session struct {
	Kind SessionKind `json:"kind"`
	// Name is the name of the cookie or header. The default is "shoal-session".
	Name string `json:"name,omitempty"`
	// Absolute is a session's maximum lifetime. 0 is unlimited.
	Absolute time.Duration `json:"absolute,omitempty"`
	// Permanent cookies survive a browser restart, until Absolute expires. Permanent requires Absolute.
	Permanent bool `json:"permanent,omitempty"`
	// Path is the cookie's path. The default is "/".
	Path string `json:"path,omitempty"`
	// Domain is the cookie's domain. The default is the request's host.
	Domain string `json:"domain,omitempty"`
	// SameSite is None, Lax or Strict. The default is Lax.
	SameSite string `json:"sameSite,omitempty"`
	// Secure cookies are sent only over HTTPS, even if they were set over HTTP.
	Secure bool `json:"secure,omitempty"`
}

// BackendProtocol is the protocol that a backend speaks.
type BackendProtocol string

// Protocols of backends.
const (
	BackendHTTP BackendProtocol = ""    // HTTP/1.1 and WebSocket; gRPC requests are sent as h2c
	BackendH2C  BackendProtocol = "h2c" // HTTP/2 without TLS: kubernetes.io/h2c
	BackendTLS  BackendProtocol = "tls" // HTTP/1.1 or HTTP/2 by ALPN; streams are re-encrypted
)

// Backend is a destination of requests: endpoints, or a fixed response.
type Backend struct {
	// Endpoints are the "address:port" of ready pods. Without endpoints, requests get 503.
	Endpoints []string        `json:"endpoints,omitempty"`
	Protocol  BackendProtocol `json:"protocol,omitempty"`
	// External is "host:port" of a server outside the cluster, instead of Endpoints. The host is resolved for each connection; loopback and
	// link-local addresses are refused.
	External string `json:"external,omitempty"`
	// TLS applies to BackendTLS.
	TLS *UpstreamTLS `json:"tls,omitempty"`
	// Status is a fixed response that replaces proxying, such as 500 for a forbidden or unresolvable backend reference. Streams are closed.
	Status int `json:"status,omitempty"`
	// Body is the body of that response. The default is the status text.
	Body string `json:"body,omitempty"`
}

// UpstreamTLS says how a backend's certificate is verified (BackendTLSPolicy).
type UpstreamTLS struct {
	// Hostname is sent as SNI. Unless Names is set, the certificate must be valid for Hostname.
	Hostname string `json:"hostname,omitempty"`
	// Names are DNS names or URIs, one of which the certificate must contain.
	Names []string `json:"names,omitempty"`
	// CA is a PEM bundle. Empty means the host's trust store.
	CA string `json:"ca,omitempty"`
	// Unverified accepts any certificate. It is for Ingresses that ask for HTTPS backends without naming a CA.
	Unverified bool `json:"unverified,omitempty"`
	// Certificate names the client certificate in Table.Certificates. Empty means none.
	Certificate string `json:"certificate,omitempty"`
}
