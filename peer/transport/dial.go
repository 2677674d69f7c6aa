package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

var (
	// ErrNoService means that the peer is reachable but does not offer the service, or not yet.
	ErrNoService = errors.New("the peer does not offer the service")
	// ErrWrongPeer means that another peer has the address: the dialed peer has moved, and gossip has not reported that yet.
	ErrWrongPeer = errors.New("another peer is at that address")
)

// Dial connects to a service of a peer, whose address comes from Config.Resolve. It verifies that the server is that peer, and authenticates with
// this peer's certificate. In TLS 1.3 the server checks that certificate after the client's handshake has finished, so a refusal appears at the first
// read.
func (l *Link) Dial(ctx context.Context, peerID, service string) (net.Conn, error) {
	return l.dialPeer(ctx, peerID, canonical(service), l.config.DialTimeout)
}

// DialWithin is Dial with another timeout for the TCP connection. The handshake keeps its usual timeout.
func (l *Link) DialWithin(ctx context.Context, peerID, service string, connect time.Duration) (net.Conn, error) {
	return l.dialPeer(ctx, peerID, canonical(service), connect)
}

// DialAPI connects to a peer's Kubernetes API for HTTP/1.1. The API authenticates the caller as this peer's node.
func (l *Link) DialAPI(ctx context.Context, peerID string) (net.Conn, error) {
	return l.dialPeer(ctx, peerID, "http/1.1", l.config.DialTimeout)
}

// DialAPIForHTTP2 is DialAPI for HTTP/2.
func (l *Link) DialAPIForHTTP2(ctx context.Context, peerID string) (net.Conn, error) {
	return l.dialPeer(ctx, peerID, "h2", l.config.DialTimeout)
}

func (l *Link) dialPeer(ctx context.Context, peerID, service string, connect time.Duration) (net.Conn, error) {
	address, err := l.config.Resolve(peerID)
	if err != nil {
		return nil, fmt.Errorf("dial %s of peer %s: %w", service, peerID, err)
	}
	conn, err := l.dial(ctx, address, service, peerID, connect)
	if err != nil {
		return nil, fmt.Errorf("dial %s of peer %s at %s: %w", service, peerID, address, err)
	}
	return conn, nil
}

// DialAddress connects to a service of any full peer of the cluster at an address. Gossip needs this, because it knows addresses before peer IDs.
func (l *Link) DialAddress(ctx context.Context, address, service string) (*Conn, error) {
	service = canonical(service)
	conn, err := l.dial(ctx, address, service, "", l.config.DialTimeout)
	if err != nil {
		return nil, fmt.Errorf("dial %s at %s: %w", service, address, err)
	}
	return conn, nil
}

// dial connects and verifies the server. want is the required peer ID, or "" for any full peer.
func (l *Link) dial(ctx context.Context, address, service, want string, connect time.Duration) (*Conn, error) {
	connecting, cancel := context.WithTimeout(ctx, connect)
	defer cancel()
	raw, err := l.config.Connect(connecting, address)
	if err != nil {
		return nil, err
	}
	ctx, end := context.WithTimeout(ctx, l.config.HandshakeTimeout)
	defer end()
	raw = failFastConn{Conn: raw}
	conn := &Conn{service: service, link: l}
	conn.Conn = tls.Client(raw, &tls.Config{
		MinVersion:           tls.VersionTLS13,
		NextProtos:           []string{service},
		GetClientCertificate: l.config.Identity.GetClientCertificate,
		// A peer is identified by its key, not by a hostname. VerifyConnection checks the chain against the cluster's CA and the peer's ID.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			peer, err := l.verify(state.PeerCertificates, x509.ExtKeyUsageServerAuth)
			if err != nil {
				return err
			}
			if want != peer.PeerID && (want != "" || peer.Guest) {
				return fmt.Errorf("%w: %s", ErrWrongPeer, peer.PeerID)
			}
			if state.NegotiatedProtocol != service {
				return ErrNoService
			}
			conn.peer = peer
			return l.config.RefuseService(peer.PeerID, service)
		},
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		if isNoProtocol(err) {
			return nil, ErrNoService
		}
		return nil, err
	}
	l.track(conn)
	return conn, raw.SetDeadline(time.Time{})
}

// isNoProtocol recognizes the alert no_application_protocol (RFC 7301), which crypto/tls exposes only by its text.
func isNoProtocol(err error) bool {
	return strings.HasSuffix(err.Error(), "tls: no application protocol")
}
