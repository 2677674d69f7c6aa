package pki

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
)

// guestReturnPath is where a guest renews its certificate, on ReturnService.
const guestReturnPath = "/guest"

// maxVersion bounds the version that a guest reports, which every peer stores and prints.
const maxVersion = 64

// Contacts lists the full peers.
type Contacts interface {
	Contacts(ctx context.Context) ([]Contact, error)
}

// GuestJoins records the guests that join. Its errors may be a *Refusal.
type GuestJoins interface {
	Contacts
	// RegisterGuest stores the record of a guest that joins from an address, and returns it with its pod CIDR.
	RegisterGuest(ctx context.Context, record PeerRecord, from netip.Addr) (PeerRecord, error)
}

// GuestReturns records the guests that return. Its errors may be a *Refusal.
type GuestReturns interface {
	Contacts
	// UpdateGuest stores the endpoint and the version that a guest reports. It returns the stored record, which after a promotion is a full
	// peer's. The Standing says why a change was not stored.
	UpdateGuest(ctx context.Context, reported PeerRecord, from netip.Addr) (PeerRecord, Standing, error)
}

// admitGuest is the part of admit that follows a valid guest token.
func (s *JoinServer) admitGuest(ctx context.Context, request JoinRequest, from netip.Addr, now time.Time) (*JoinResponse, error) {
	if request.Witness {
		return nil, refusal(ReasonMalformed, "this is a guest token, and a witness holds replicas: use a token without --guest, or omit --witness")
	}
	cluster := s.Peer.Cluster()
	record, csr, err := request.validateGuest(cluster, from)
	if err != nil {
		return nil, err
	}
	record.Joined, record.TokenID = now, request.TokenID
	if record, err = s.Guests.RegisterGuest(ctx, record, from); err != nil {
		return nil, fmt.Errorf("register guest %s: %w", request.Name, err)
	}
	state, err := grant(ctx, cluster, s.Guests, now, csr, record)
	return &JoinResponse{Guest: state}, err
}

// validateGuest is validate with stricter checks, because a guest is not trusted.
func (r JoinRequest) validateGuest(cluster *Cluster, from netip.Addr) (PeerRecord, *x509.CertificateRequest, error) {
	var addresses []netip.Addr // one of each IP version
	for _, address := range r.Addresses {
		address = address.Unmap().WithZone("") // normalized, or comparisons with other addresses and prefixes would never match
		if len(addresses) == 0 || len(addresses) == 1 && address.Is6() != addresses[0].Is6() {
			addresses = append(addresses, address)
		}
	}
	r.Addresses = addresses
	record, csr, err := r.validate(cluster)
	if err != nil {
		return record, nil, err
	}
	if _, _, err := keyOf(csr); err != nil {
		return record, nil, refusal(ReasonMalformed, "%v", err)
	}
	local := slices.IndexFunc(addresses, func(a netip.Addr) bool {
		return !a.IsGlobalUnicast() && a != from && (!a.IsLoopback() || !from.IsLoopback())
	})
	switch {
	case local >= 0:
		err = refusal(ReasonMalformed, "%s is not an address that other peers can reach: give one with --advertise", addresses[local])
	case len(validation.IsValidLabelValue(r.Zone)) > 0:
		err = refusal(ReasonMalformed, "the zone is not a valid label value: choose another with --zone")
	case len(r.Version) > maxVersion || strings.ContainsFunc(r.Version, func(c rune) bool { return c < ' ' || c > '~' }):
		err = refusal(ReasonMalformed, "the version is not printable ASCII of at most %d characters", maxVersion)
	}
	record.Guest, record.BehindNAT = true, r.BehindNAT
	return record, csr, err
}

// grant signs a certificate for a registered guest and returns the guest's state. The name comes from the record, not from the request.
func grant(ctx context.Context, c *Cluster, guests Contacts, now time.Time, csr *x509.CertificateRequest, record PeerRecord) (*GuestState, error) {
	trusted, err := guests.Contacts(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the full peers: %w", err)
	}
	leaf, err := c.SignGuest(now, csr, record.Name)
	if err != nil {
		return nil, err
	}
	return c.StateFor(leaf, record.PodRange, trusted), nil
}

// serveGuest authorizes the caller by its record alone, because the caller's certificate may be expired or self-signed.
func (s *ReturnServer) serveGuest(w http.ResponseWriter, r *http.Request) (*Return, error) {
	var request JoinRequest
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, guestRequestLimit)).Decode(&request); err != nil {
		return nil, refusal(ReasonMalformed, "the request is not readable: %v", err)
	}
	cluster, now := s.Peer.Cluster(), s.Clock.Now()
	reported, csr, err := request.validateGuest(cluster, sourceOf(r))
	if err != nil {
		return nil, err
	}
	if reported.PeerID != s.Caller(r) {
		return nil, refusal(ReasonMalformed, "the certificate request is not for the caller's key")
	}
	record, standing, err := s.Guests.UpdateGuest(r.Context(), reported, sourceOf(r))
	if err != nil {
		return nil, err
	}
	response := &Return{Time: now, Standing: standing}
	if !record.Guest {
		response.Cluster = cluster
		return response, nil
	}
	response.Guest, err = grant(r.Context(), cluster, s.Guests, now, csr, record)
	return response, err
}

// guestRequestLimit is several times the size of a request, in bytes.
const guestRequestLimit = 8 << 10

// GuestReturned asks the full peer at an address for this guest's state. If the guest was promoted, the response has the cluster's keys
// instead. host supplies the guest's address, port, zone and version.
//
// The peer is verified by its pinned ID, which still works after a CA rotation. If host has a token, the peer is verified by the token's CA instead.
func (p *Peer) GuestReturned(ctx context.Context, host Joiner, address string) (*Return, error) {
	c := caller{dial: host.Dial, service: ReturnService, own: p.Certificate(), trusts: p.Trusts}
	if host.Token.Pin != "" {
		c.trusts, c.pins = nil, []string{host.Token.Pin}
	}
	conn, err := dialPinned(ctx, c, address)
	if errors.Is(err, ErrForeignCluster) {
		return nil, fmt.Errorf("the peer at %s %w, or this guest does not know it yet", address, ErrForeignCluster)
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	host.Token, host.Name, host.Pending, host.Now = Token{}, p.Name, &Pending{key: p.key, WireGuard: p.WireGuard}, time.Now
	request, err := host.request(conn.Conn)
	if err != nil {
		return nil, err
	}
	var response Return
	if err := call(ctx, conn.client, http.MethodPost, address, guestReturnPath, request, &response); err != nil {
		return nil, err
	}
	own := p.Cluster().ID
	if response.Guest != nil && response.Guest.ClusterID == own && response.Cluster == nil || response.Cluster != nil && response.Cluster.ID == own {
		return &response, nil
	}
	return nil, fmt.Errorf("the peer at %s %w than this data directory (%s)", address, ErrForeignCluster, own)
}

// ProvesCluster reports whether the peer at an address has the token's CA, and belongs to this peer's cluster.
func (p *Peer) ProvesCluster(ctx context.Context, dial Dial, address string, token Token) bool {
	conn, err := dialPinned(ctx, caller{dial: dial, service: JoinService, pins: []string{token.Pin}}, address)
	if err != nil {
		return false
	}
	defer conn.Close()
	peer, err := ParsePeer(conn.ConnectionState().PeerCertificates[0])
	return err == nil && peer.ClusterID == p.Cluster().ID
}
