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
	quota   *quota // nil unless a guest has called
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.link.forget(c)
	return c.Conn.Close()
}

// Surrender gives up TLS, and returns the connection below it with a secret that only its two ends have (RFC 8446, 7.5), for other processes
// to go on with. Both ends must have read all that the other has written.
func (c *Conn) Surrender(secretSize int) (net.Conn, []byte, error) {
	state := c.ConnectionState()
	secret, err := state.ExportKeyingMaterial("EXPERIMENTAL "+c.service, nil, secretSize)
	if err != nil {
		return nil, nil, errors.Join(err, c.Close())
	}
	c.link.forget(c)
	return c.NetConn().(wholeConn).Conn, secret, nil
}

// note remembers an open connection.
func (l *Link) note(c *Conn) {
	c.withSocket(keepQueuesShort)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[c] = struct{}{}
}

func (l *Link) forget(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, open := l.conns[c]; open && c.quota != nil {
		c.quota.conns--
	}
	delete(l.conns, c)
}

// EndRefused closes the connections of peers that would not be let in now.
func (l *Link) EndRefused() {
	l.mu.Lock()
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range conns {
		if c.peer.PeerID != "" && l.refuse(c.peer) != nil {
			_ = c.Close() // whatever it says: it is of no use any more
		}
	}
	l.dropRefusedQuotas()
}

// EndWith closes the TCP connections with the peer at an address that has become unreachable. TCP would keep retrying for minutes.
func (l *Link) EndWith(address netip.Addr) {
	l.mu.Lock()
	conns := slices.Collect(maps.Keys(l.conns))
	l.mu.Unlock()
	for _, c := range conns {
		if sourceOf(c) == address {
			_ = c.NetConn().Close() // below TLS, whose closing alert could block
		}
	}
}

// PeerID is the verified ID of the peer at the other end; empty only on
// accepted connections of shoal/join.
func (c *Conn) PeerID() string { return c.peer.PeerID }

// Guest reports whether the peer at the other end is a guest. Of AnyKey callers it is only their claim.
func (c *Conn) Guest() bool { return c.peer.Guest }

// Service is the name of the service, `shoal/raft` for example.
func (c *Conn) Service() string { return c.service }
