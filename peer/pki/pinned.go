package pki

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"
)

// caller configures a call to a peer that cannot be verified with the cluster's current keys, because the caller may not have them.
type caller struct {
	dial    Dial
	service string
	pins    []string         // of the CAs that the caller trusts
	own     *tls.Certificate // the client certificate; nil if the service requires none
	// trusts, if set, verifies the peer by its ID instead of by pins.
	trusts func(PeerCertificate) bool
}

// pinnedConn is a connection to a peer of the pinned cluster, and a client that speaks HTTP over it and never opens another.
type pinnedConn struct {
	*tls.Conn
	client *http.Client
	ca     *x509.Certificate // of the peer's certificate
}

// dialPinned connects to a service at an address and verifies that the server is a peer of the pinned cluster: its CA is pinned, or is
// linked to a pinned CA. The verification does not depend on the clock.
func dialPinned(ctx context.Context, c caller, address string) (*pinnedConn, error) {
	raw, err := c.dial.connect(ctx, address)
	if err != nil {
		return nil, RetryableError{fmt.Errorf("no peer is reachable at %s (%s): check the address, that a peer runs there, and that TCP port "+
			"%s is open to this host", address, briefly(err), portOf(address))}
	}
	pinned := &pinnedConn{}
	pinned.Conn = tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{c.service},
		// The chain is checked against the pins instead of a hostname: a joiner has no CA yet, and a peer is identified by its key.
		InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if c.own == nil {
				return &tls.Certificate{}, nil
			}
			return c.own, nil
		},
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			if state.NegotiatedProtocol != c.service {
				return fmt.Errorf("it does not speak the protocol %s", c.service)
			}
			if pinned.ca, err = checkChain(state.PeerCertificates); err != nil || c.trusts == nil {
				return err
			}
			if peer, err := ParsePeer(state.PeerCertificates[0]); err != nil || !c.trusts(peer) {
				return ErrForeignCluster
			}
			return nil
		},
	})
	handshake, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := pinned.HandshakeContext(handshake); err != nil {
		_ = raw.Close()
		if errors.Is(err, ErrForeignCluster) {
			return nil, err
		}
		if errors.Is(err, errGuestServer) {
			return nil, fmt.Errorf("the peer at %s %w: give the address of a full peer", address, err)
		}
		if interrupted(err) {
			return nil, RetryableError{fmt.Errorf("the server at %s is not a Shoal peer, or does not accept joins yet (%s): check the address "+
				"and the port", address, briefly(err))}
		}
		return nil, fmt.Errorf("the server at %s is not a Shoal peer (%s): check the address and the port", address, briefly(err))
	}
	pinned.client = clientOver(pinned.Conn)
	if c.trusts != nil {
		return pinned, nil
	}
	if err := pinned.prove(handshake, c.pins, address); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return pinned, nil
}

// prove verifies that the peer's CA is pinned, or else fetches the peer's links and verifies that they lead from a pinned CA to that CA.
func (p *pinnedConn) prove(ctx context.Context, pins []string, address string) error {
	if slices.Contains(pins, PinOf(p.ca)) {
		return nil
	}
	var hello Hello
	if call(ctx, p.client, http.MethodGet, address, helloPath, nil, &hello) != nil {
		return ErrForeignCluster // also for a version without links
	}
	return follows(p.ca, pins, hello.Links)
}

var errGuestServer = errors.New("is a guest, and admits no hosts")

// checkChain verifies a full peer's certificate against the CA in the same chain, ignoring expiry, and returns that CA. The caller must
// still decide whether to trust the CA.
func checkChain(chain []*x509.Certificate) (*x509.Certificate, error) {
	for _, ca := range chain {
		if !ca.IsCA {
			continue
		}
		peer, err := ParsePeer(chain[0])
		if err != nil {
			return nil, err
		}
		if peer.Guest { // a token must never be sent to a guest
			return nil, errGuestServer
		}
		cluster := Cluster{ID: peer.ClusterID, CA: ca}
		_, err = cluster.VerifyPeer(chain[0].NotAfter.Add(-time.Second), chain, x509.ExtKeyUsageServerAuth)
		return ca, err
	}
	return nil, ErrForeignCluster
}

func clientOver(conn *tls.Conn) *http.Client {
	unused := make(chan net.Conn, 1)
	unused <- conn
	return &http.Client{Transport: &http.Transport{
		DialTLSContext: func(context.Context, string, string) (net.Conn, error) {
			select {
			case c := <-unused:
				return c, nil
			default:
				return nil, errors.New("the peer closed the connection")
			}
		},
	}}
}
