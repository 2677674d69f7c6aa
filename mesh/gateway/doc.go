// Package gateway is the reverse proxy behind Ingresses and the Gateway API. It serves a table.Table and knows nothing of Kubernetes; the binary
// peer-gateway consists of it.
//
// A request passes these stages:
//
//   - Listeners and TLS termination for HTTP/1.1, HTTP/2 and HTTP/3: bind.go, reception.go, quic.go, site.go. The connection limit:
//     connlimit.go. The PROXY protocol: proxyprotocol.go. TCP, TLS and UDP proxying, and WebSockets: stream.go, relay.go, datagram.go.
//   - Routing by host, path, method, headers and query: names.go, match.go, routes.go. Path normalization: paths.go.
//   - The access policy (access.go): IP allow and deny lists, the rate limit (ratelimit.go), basic authentication (basic.go), external
//     authentication (external.go, forwardauth.go) and OIDC login (login.go, package login).
//   - Redirects, rewrites, header filters and CORS: http.go, edit.go, cors.go. Forwarding headers and trusted proxies: forwarded.go.
//   - Load balancing: weighted between backends, round robin between the endpoints of a backend with a preference for the less busy of two
//     (backend.go), and sticky sessions (session.go). Ejection of endpoints: ejection.go. Retries and mirroring: proxy.go, mirror.go.
//   - The request to the backend: outgoing.go, head.go. Plain HTTP/1.1 uses package http1, and all other protocols use http.Transport.
//   - The response body, which is spliced where possible: body.go. Writes to the client are joined in batch.go and http2.go.
//
// Prometheus metrics are in metrics.go, the request rates of the last hour in rates.go, and the record of failing endpoints in failures.go.
// Package accesslog has the access logs, and compress.go the compression of responses.
//
// A new table is prepared beside the old one and then replaces it (plane.go). Requests in flight finish under the old table, and connections to
// backends are kept.
package gateway
