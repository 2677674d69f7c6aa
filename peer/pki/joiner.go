package pki

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"shoal/internal/cidrs"
	"shoal/internal/rules/protocol"
)

const (
	connectTimeout  = 5 * time.Second
	exchangeTimeout = 60 * time.Second
)

// ErrForeignCluster means that the peer at an address belongs to another
// cluster than the token, or than the data directory.
var ErrForeignCluster = errors.New("belongs to another cluster")

// Joiner is a host that wants to become a peer.
type Joiner struct {
	Token   Token
	Pending *Pending
	Name    string
	Version string
	Zone    string
	// Addresses of this host, the advertised one first. Empty means the local
	// address of the connection to the cluster, which other peers reach too.
	Addresses []netip.Addr
	Port      int
	BehindNAT bool
	Witness   bool
	Uses      []cidrs.Use
	Now       func() time.Time // nil: time.Now
	Dial      Dial             // nil: TCP
}

// Joined is the outcome of a successful exchange.
type Joined struct {
	Peer *Peer
	// Members are the gossip addresses (host:port) of peers to contact first.
	Members []string
	// Advertise is the address that the cluster recorded for this peer.
	Advertise netip.Addr
	// Vetted is set if the admitting peer is at least as new as this one. It has then checked that no member is too old for this host.
	Vetted bool
}

// Join tries the peers at the given addresses (host:port) in order. It stops at the first peer that admits this host, or that refuses for a
// reason that holds on every peer. The error is one sentence for the user. Except for the peer's own keys, nothing is stored before the
// whole exchange has succeeded.
func (j Joiner) Join(ctx context.Context, addresses []string) (*Joined, error) {
	if j.Now == nil {
		j.Now = time.Now
	}
	var failures []string
	hopeless := false
	for _, address := range addresses {
		joined, err := j.joinThrough(ctx, address)
		if err == nil {
			return joined, nil
		}
		var refused *Refusal
		if errors.As(err, &refused) && refused.Reason != ReasonUnavailable {
			err = fmt.Errorf("the cluster refused this host: %w", err)
			if refused.retryable() {
				err = RetryableError{err}
			}
			return nil, err
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("join: %w", context.Cause(ctx))
		}
		failures = append(failures, err.Error())
		hopeless = hopeless || refused == nil && !IsRetryable(err)
	}
	if len(failures) == 0 {
		return nil, errors.New("no address to join through: give that of any peer")
	}
	err := errors.New("cannot join: " + strings.Join(failures, "; "))
	if hopeless {
		return nil, err
	}
	return nil, RetryableError{err}
}

func (j Joiner) joinThrough(ctx context.Context, address string) (*Joined, error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	conn, err := dialPinned(ctx, caller{dial: j.Dial, service: JoinService, pins: []string{j.Token.Pin}}, address)
	if errors.Is(err, ErrForeignCluster) {
		return nil, fmt.Errorf("the peer at %s %w than the token: check the address, or create a token on a peer of that cluster", address,
			ErrForeignCluster)
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	var hello Hello
	if err := call(ctx, conn.client, http.MethodGet, address, helloPath, nil, &hello); err != nil {
		return nil, err
	}
	if err := j.checkHello(hello, conn, address); err != nil {
		return nil, err
	}
	request, err := j.request(conn.Conn)
	if err != nil {
		return nil, err
	}
	var response JoinResponse
	if err := call(ctx, conn.client, http.MethodPost, address, joinPath, request, &response); err != nil {
		return nil, err
	}
	if response.Guest != nil {
		peer, err := j.Pending.CompleteGuest(j.Now(), response.Guest, j.Name)
		if err != nil {
			return nil, err
		}
		return &Joined{Peer: peer, Advertise: request.Addresses[0], Vetted: hello.Level >= protocol.Current}, nil
	}
	if response.Cluster == nil || !slices.Contains(response.Cluster.Pins(), PinOf(conn.ca)) {
		return nil, fmt.Errorf("the peer at %s responded with the secrets of another cluster", address)
	}
	leaf, err := x509.ParseCertificate(response.Certificate)
	if err != nil {
		return nil, fmt.Errorf("the peer at %s responded with an unreadable certificate: %w", address, err)
	}
	peer, err := j.Pending.Complete(j.Now(), response.Cluster, j.Name, leaf)
	if err != nil {
		return nil, err
	}
	return &Joined{Peer: peer, Members: response.Members, Advertise: request.Addresses[0], Vetted: hello.Level >= protocol.Current}, nil
}

// checkHello compares the levels and the clocks before the token's secret is sent. A host with the wrong date cannot check a certificate's validity.
func (j Joiner) checkHello(hello Hello, conn *pinnedConn, address string) error {
	if err := (protocol.Peers{hello.Name: protocol.Of(hello.Level, hello.Version)}).RefuseOld(); err != nil {
		return err
	}
	now := j.Now()
	if err := CheckClock(now, hello.Time); err != nil {
		return err
	}
	leaf := conn.ConnectionState().PeerCertificates[0]
	if within(conn.ca, now).After(leaf.NotAfter.Add(MaxClockDifference)) || now.Before(leaf.NotBefore.Add(-MaxClockDifference)) {
		return fmt.Errorf("the certificate of the peer at %s is valid from %s to %s, and it is %s now", address, stamp(leaf.NotBefore),
			stamp(leaf.NotAfter), stamp(now))
	}
	return nil
}

func (j Joiner) request(conn *tls.Conn) (JoinRequest, error) {
	csr, err := j.Pending.Request()
	if err != nil {
		return JoinRequest{}, err
	}
	addresses := j.Addresses
	if len(addresses) == 0 {
		local, err := netip.ParseAddrPort(conn.LocalAddr().String())
		if err != nil {
			return JoinRequest{}, fmt.Errorf("this host's own address is unknown, give it with --advertise: %w", err)
		}
		addresses = []netip.Addr{local.Addr().Unmap().WithZone("")}
	}
	return JoinRequest{
		TokenID: j.Token.ID, TokenSecret: j.Token.Secret, Request: csr, Name: j.Name, Version: j.Version, Zone: j.Zone,
		WireGuard: j.Pending.WireGuard.Public().String(), Time: j.Now(), Addresses: addresses, Port: j.Port, Level: protocol.Current,
		Keys: formatVersion, Domains: true, Guests: true, BehindNAT: j.BehindNAT, Witness: j.Witness, Uses: j.Uses,
	}, nil
}

// CheckAddress refuses an address whose peer belongs to a different cluster than this data directory. An unreachable address is not an
// error, because all peers of a cluster may start at once. A nil dial uses TCP.
func (p *Peer) CheckAddress(ctx context.Context, dial Dial, address string) error {
	conn, err := dialPinned(ctx, caller{dial: dial, service: JoinService, pins: p.Cluster().Pins()}, address)
	if errors.Is(err, ErrForeignCluster) {
		return fmt.Errorf("the peer at %s %w than this data directory (%s): choose another --data-dir, or start without addresses to resume; if "+
			"the cluster rotated its keys after revoking a peer, also give a new token", address, ErrForeignCluster, p.Cluster().ID)
	}
	if err == nil {
		_ = conn.Close()
	}
	return nil
}

// ServesCluster reports whether a peer responds at an address whose CA has one of the pins, or has succeeded such a CA. A nil dial uses TCP.
func ServesCluster(ctx context.Context, dial Dial, address string, pins []string) bool {
	conn, err := dialPinned(ctx, caller{dial: dial, service: JoinService, pins: pins}, address)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// WhoIsAt returns the ID of this cluster's peer at an address. A nil dial uses TCP.
func (p *Peer) WhoIsAt(ctx context.Context, dial Dial, address string) (peerID string, err error) {
	conn, err := dialPinned(ctx, caller{dial: dial, service: ReturnService, pins: p.Cluster().Pins(), own: p.Certificate()}, address)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return PeerID(conn.ConnectionState().PeerCertificates[0].PublicKey)
}

// Dial connects to host:port.
type Dial func(ctx context.Context, address string) (net.Conn, error)

func (d Dial) connect(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if d != nil {
		return d(ctx, address)
	}
	var dialer net.Dialer
	return dialer.DialContext(ctx, "tcp", address)
}

func call(ctx context.Context, client *http.Client, method, address, path string, body, result any) error {
	var content io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return err
		}
		content = bytes.NewReader(text)
	}
	request, err := http.NewRequestWithContext(ctx, method, "https://"+address+path, content)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return RetryableError{fmt.Errorf("the connection to the peer at %s was lost during the join (%s): try again", address, briefly(err))}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, joinLimit))
	if err != nil {
		return RetryableError{fmt.Errorf("the connection to the peer at %s was lost during the join (%s): try again", address, briefly(err))}
	}
	if response.StatusCode == http.StatusOK {
		if err := json.Unmarshal(text, result); err != nil {
			return fmt.Errorf("the response of the peer at %s is not readable: %w", address, err)
		}
		return nil
	}
	var refused Refusal
	if err := json.Unmarshal(text, &refused); err != nil || refused.Message == "" {
		return fmt.Errorf("the peer at %s responded with HTTP status %s", address, response.Status)
	}
	return &refused
}

// briefly returns the cause of a network error, without the addresses that the caller's message already has.
func briefly(err error) string {
	var errno syscall.Errno
	var name *net.DNSError
	switch {
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return "timeout"
	case errors.As(err, &errno):
		return errno.Error()
	case errors.As(err, &name):
		return "unknown host name"
	case errors.Is(err, io.EOF):
		return "it closed the connection"
	}
	return err.Error()
}

func portOf(address string) string {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	return port
}
