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

// caller says how a peer is called that cannot be judged by the cluster's keys as they are now.
type caller struct {
	dial    Dial
	service string
	pins    []string         // of the CAs that the caller trusts
	own     *tls.Certificate // proves who calls; nil: the service asks for none
	// trusts, if set, judges the peer by its ID, in place of pins.
	trusts func(PeerCertificate) bool
}

// pinnedConn is a connection to a peer of the pinned cluster, and a client that speaks HTTP over it and never opens another.
type pinnedConn struct {
	*tls.Conn
	client *http.Client
	ca     *x509.Certificate // of the peer's certificate
}

// dialPinned connects to a service at an address and proves that it is a peer of the pinned cluster: its CA is pinned, or has taken over from
// one that is. The clock plays no part in it.
func dialPinned(ctx context.Context, c caller, address string) (*pinnedConn, error) {
	raw, err := c.dial.connect(ctx, address)
	if err != nil {
		return nil, Passing{fmt.Errorf("no peer is reachable at %s (%s): check the address, that a peer runs there, and that TCP port %s is open "+
			"to this host", address, briefly(err), portOf(address))}
	}
	pinned := &pinnedConn{}
	pinned.Conn = tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{c.service},
		// The chain is checked against the pins instead of a host name: a joiner has no CA yet, and a peer is its key, not its address.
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
			return nil, fmt.Errorf("the peer at %s %w: give the address of a trusted peer", address, err)
		}
		if interrupted(err) {
			return nil, Passing{fmt.Errorf("the server at %s is not a Shoal peer, or does not accept joins yet (%s): check the address and the port",
				address, briefly(err))}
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

// prove asks a peer whose CA is not pinned from whom it took over.
func (p *pinnedConn) prove(ctx context.Context, pins []string, address string) error {
	if slices.Contains(pins, PinOf(p.ca)) {
		return nil
	}
	var hello Hello
	if call(ctx, p.client, http.MethodGet, address, helloPath, nil, &hello) != nil {
		return ErrForeignCluster // also a peer that knows of no succession
	}
	return follows(p.ca, pins, hello.Links)
}

var errGuestServer = errors.New("is a guest, and admits no hosts")

// checkChain accepts a trusted peer's certificate with the CA that signed it, at any moment of its validity.
func checkChain(chain []*x509.Certificate) (*x509.Certificate, error) {
	for _, ca := range chain {
		if !ca.IsCA {
			continue
		}
		peer, err := ParsePeer(chain[0])
		if err != nil {
			return nil, err
		}
		if peer.Guest { // it must never be told a token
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
