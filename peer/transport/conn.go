package transport

import (
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"

	"shoal/peer/pki"
)

// Conn is a connection between two peers.
type Conn struct {
	*tls.Conn
	peer    pki.PeerCertificate
	service string
	link    *Link
	quota   *quota // nil unless the caller is a guest
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.link.untrack(c)
	return c.Conn.Close()
}

// Surrender abandons TLS, so that other processes can take the connection over. It returns the underlying connection and a secret that only its two
// ends know (RFC 8446, 7.5). Each end must have read everything that the other has written.
func (c *Conn) Surrender(secretSize int) (net.Conn, []byte, error) {
	state := c.ConnectionState()
	secret, err := state.ExportKeyingMaterial("EXPERIMENTAL "+c.service, nil, secretSize)
	if err != nil {
		return nil, nil, errors.Join(err, c.Close())
	}
	c.link.untrack(c)
	return c.NetConn().(failFastConn).Conn, secret, nil
}

// track registers an open connection.
func (l *Link) track(c *Conn) {
	c.withSocket(useBBROnWAN)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = struct{}{}
}

func (l *Link) untrack(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, open := l.conns[c]; open && c.quota != nil {
		c.quota.conns--
	}
	delete(l.conns, c)
}

// EndRefused closes the connections of peers that would now be refused.
func (l *Link) EndRefused() {
	l.mu.Lock()
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range conns {
		if c.peer.PeerID != "" && errors.Join(l.refuse(c.peer), l.config.RefuseService(c.peer.PeerID, c.service)) != nil {
			_ = c.Close() // the error is irrelevant for a refused peer
		}
	}
	l.dropRefusedQuotas()
}

// EndWith closes the TCP connections to an address that has become unreachable. TCP would keep retransmitting for minutes.
func (l *Link) EndWith(address netip.Addr) {
	l.mu.Lock()
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range conns {
		if sourceOf(c) == address {
			_ = c.NetConn().Close() // below TLS, whose close_notify could block
		}
	}
}

// PeerID returns the verified ID of the peer at the other end. It is empty only on accepted connections of shoal/join.
func (c *Conn) PeerID() string { return c.peer.PeerID }

// Guest reports whether the peer at the other end is a guest. For AnyKey callers this is unverified.
func (c *Conn) Guest() bool { return c.peer.Guest }

// Service returns the name of the service, such as `shoal/raft`.
func (c *Conn) Service() string { return c.service }
