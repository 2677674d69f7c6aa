// Package apirelay serves the API port and the kubelet port of a guest. The guest copies each client's bytes to its feeder ([Forward]), and the
// feeder terminates TLS with a certificate for the guest's addresses ([Server]). So the guest sees only ciphertext, and cannot pose as the API.
//
// The guest does not say at which port a client has arrived. It could lie, and have an administrator's request to the API sent to its own kubelet
// API. The feeder reads the port from the Host header, which is inside TLS.
package apirelay

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"time"

	"shoal/mesh/relay"
	"shoal/peer/pki"
	"shoal/peer/transport"
)

// Service carries one client's TLS connection from a guest to its feeder.
const Service = "shoal/api-relay"

const (
	// handshakeTimeout bounds a client's TLS handshake.
	handshakeTimeout = 10 * time.Second
	// kubeletPort is where clients expect a node's kubelet API.
	kubeletPort = "10250"
)

// Forward relays the clients of a guest's listener until ctx ends. Without a feeder a client's connection is closed before the client has sent
// a request, so that the client can try another peer.
func Forward(ctx context.Context, clients net.Listener, dial func(context.Context) (net.Conn, error), log *slog.Logger) error {
	return relay.Accept(ctx, clients, func(client net.Conn) {
		defer client.Close()
		feeder, err := dial(ctx)
		if err != nil {
			log.Debug("cannot relay a client of the API", "from", client.RemoteAddr(), "error", err)
			return
		}
		relay.Join(client, feeder)
	})
}

// Server is the feeder's end.
type Server struct {
	// Guest finds a guest's record by its peer ID.
	Guest func(peerID string) (pki.PeerRecord, bool)
	// TLS serves users under further DNS names and addresses.
	TLS func(hosts []string) *tls.Config
	API http.Handler
	// GuardKubelet authenticates and authorizes requests to a node's kubelet API, and DialKubelet connects to that API.
	GuardKubelet func(node string, kubelet http.Handler) http.Handler
	DialKubelet  func(ctx context.Context, node string) (net.Conn, error)
	Log          *slog.Logger
}

// Serve serves the listener of [Service] until ctx ends.
func (s *Server) Serve(ctx context.Context, guests net.Listener) error {
	clients := &handshaken{Listener: guests, conns: make(chan net.Conn), closed: make(chan struct{})}
	go func() {
		defer close(clients.closed)
		for {
			conn, err := guests.Accept()
			if err != nil {
				return
			}
			go s.handshake(ctx, conn, clients)
		}
	}()
	return transport.Serve(ctx, clients, http.HandlerFunc(s.route), s.Log)
}

func (s *Server) handshake(ctx context.Context, conn net.Conn, clients *handshaken) {
	client, err := s.admit(conn)
	if err != nil {
		s.Log.Debug("refusing a relayed client", "from", conn.RemoteAddr(), "error", err)
		_ = conn.Close()
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if client.HandshakeContext(ctx) == nil {
		select {
		case clients.conns <- client:
			return
		case <-clients.closed:
		}
	}
	_ = client.Close()
}

// admit looks up the guest that has opened a connection. The transport has already limited each guest's connections.
func (s *Server) admit(conn net.Conn) (*tls.Conn, error) {
	var id string
	if proven, ok := conn.(interface{ PeerID() string }); ok {
		id = proven.PeerID()
	}
	record, found := s.Guest(id)
	if !found {
		return nil, errors.New("the caller is not a guest")
	}
	hosts := []string{record.Name}
	for _, address := range record.Addresses {
		hosts = append(hosts, address.String())
	}
	return tls.Server(relayed{conn, guestAddress(record.Name)}, s.TLS(hosts)), nil
}

func (s *Server) route(w http.ResponseWriter, r *http.Request) {
	if _, port, _ := net.SplitHostPort(r.Host); port != kubeletPort {
		s.API.ServeHTTP(w, r)
		return
	}
	node := r.Context().Value(http.LocalAddrContextKey).(net.Addr).String()
	s.GuardKubelet(node, s.kubelet(node)).ServeHTTP(w, r)
}

// kubelet forwards authorized requests to a guest's kubelet API, without the user's credentials.
func (s *Server) kubelet(node string) http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, r.Out.Header = "http", node, withoutCredentials(r.Out.Header)
		},
		Transport: &http.Transport{
			DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return s.DialKubelet(ctx, node) },
			DisableKeepAlives: true, DisableCompression: true,
		},
		ModifyResponse: func(response *http.Response) error {
			response.Header.Del("Set-Cookie") // cookies ignore the port, and the web UI has the same host
			return nil
		},
		FlushInterval: -1, ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
	}
}

// forwarded are the request headers that the kubelet API reads. A denylist would miss the next header that carries a credential.
var forwarded = []string{
	"Accept", "Accept-Encoding", "Content-Type", "Range", "Connection", "Upgrade", "X-Stream-Protocol-Version",
	"Sec-Websocket-Key", "Sec-Websocket-Version", "Origin",
}

func withoutCredentials(header http.Header) http.Header {
	const subprotocols = "Sec-Websocket-Protocol"
	kept := http.Header{}
	for name, values := range header {
		if slices.Contains(forwarded, name) {
			kept[name] = values
		}
	}
	var protocols []string
	for protocol := range strings.SplitSeq(strings.Join(header[subprotocols], ","), ",") {
		// Browsers send a token as the subprotocol base64url.bearer.authorization.k8s.io.TOKEN.
		if protocol = strings.TrimSpace(protocol); protocol != "" && !strings.Contains(protocol, "authorization") {
			protocols = append(protocols, protocol)
		}
	}
	if len(protocols) > 0 {
		kept.Set(subprotocols, strings.Join(protocols, ", "))
	}
	return kept
}

// relayed is a client's connection. Its local address names the guest that the client has dialed. Its remote address is the guest's, because a client
// address that the guest reports could not be trusted.
type relayed struct {
	net.Conn
	node guestAddress
}

func (r relayed) LocalAddr() net.Addr { return r.node }

// guestAddress is a guest's node name.
type guestAddress string

func (guestAddress) Network() string  { return Service }
func (a guestAddress) String() string { return string(a) }

// handshaken is a listener of the clients whose handshake is complete.
type handshaken struct {
	net.Listener
	conns  chan net.Conn
	closed chan struct{}
}

func (h *handshaken) Accept() (net.Conn, error) {
	select {
	case conn := <-h.conns:
		return conn, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}
