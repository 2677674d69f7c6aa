package pki

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/cidrs"
	"shoal/internal/rules/protocol"
)

// Clock tells the time.
type Clock interface{ Now() time.Time }

// Registry gives access to the cluster's records of peers and join tokens.
type Registry interface {
	// LookupToken reads the token with the given ID; found is false when there is none.
	LookupToken(ctx context.Context, id string) (record TokenRecord, found bool, err error)
	// NameTaken reports whether another peer than peerID has the node name.
	NameTaken(ctx context.Context, name, peerID string) (bool, error)
	// RegisterPeer records the peer before it receives its certificate. It may return a *Refusal, for example if the name was taken meanwhile.
	RegisterPeer(ctx context.Context, record PeerRecord) error
	// NewestKeys returns the cluster's latest keys from the store, or nil if this peer cannot decrypt them yet.
	NewestKeys(ctx context.Context) (*Cluster, error)
	// Members returns the gossip addresses of the peers believed alive, including this peer.
	Members() []string
	// LiveLevels returns the protocol levels of the full peers that are believed alive.
	LiveLevels() protocol.Peers
}

// JoinServer admits new hosts to the cluster. Every full peer runs one.
type JoinServer struct {
	Peer    *Peer
	Version string
	// IPv6CIDRs are those of a dual-stack cluster.
	IPv6CIDRs []netip.Prefix

	Registry Registry
	Guests   GuestJoins
	Clock    Clock        // the cluster's
	Logger   *slog.Logger // nil: slog.Default()

	attempts attempts
}

func (s *JoinServer) logger() *slog.Logger {
	if s.Logger != nil {
		return s.Logger
	}
	return slog.Default()
}

// Run serves joiners on the listener of JoinService until ctx ends.
func (s *JoinServer) Run(ctx context.Context, listener net.Listener) error {
	server := &http.Server{
		Handler: s.Handler(), ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 20 * time.Second,
		WriteTimeout: time.Minute, IdleTimeout: 20 * time.Second, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(s.logger().Handler(), slog.LevelDebug),
	}
	stop := context.AfterFunc(ctx, func() { _ = server.Close() })
	defer stop()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) && ctx.Err() == nil {
		return fmt.Errorf("serve joiners: %w", err)
	}
	return nil
}

// Handler serves the exchange.
func (s *JoinServer) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+helloPath, func(w http.ResponseWriter, _ *http.Request) {
		reply(w, http.StatusOK, s.Peer.hello(s.Version, s.Clock.Now()))
	})
	mux.HandleFunc("POST "+joinPath, s.serveJoin)
	return mux
}

// hello returns the peer's public information.
func (p *Peer) hello(version string, now time.Time) Hello {
	cluster := p.Cluster()
	return Hello{
		ClusterID: cluster.ID, PeerID: p.ID, Name: p.Name, Version: version, Level: protocol.Current,
		Time: now, Links: cluster.links, Guests: true,
	}
}

func reply(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // on an error the joiner has disconnected, and will retry
}

func (s *JoinServer) serveJoin(w http.ResponseWriter, r *http.Request) {
	source := sourceOf(r)
	var request JoinRequest
	unreadable := json.NewDecoder(http.MaxBytesReader(w, r.Body, joinLimit)).Decode(&request)
	attempt := newAttempt(source, request.TokenID)
	if !s.attempts.allowed(attempt, s.Clock.Now()) {
		refused := refusal(ReasonTooMany, "too many failed joins: wait a minute and try again")
		reply(w, refused.status(), refused)
		return
	}
	if unreadable != nil {
		s.attempts.failed(attempt, s.Clock.Now())
		refused := refusal(ReasonMalformed, "the join request is not readable: %v", unreadable)
		reply(w, refused.status(), refused)
		return
	}
	response, err := s.admit(r.Context(), request, source)
	if err == nil {
		s.logger().Info("peer joined", "name", request.Name, "source", source, "version", request.Version, "guest", response.Guest != nil)
		reply(w, http.StatusOK, response)
		return
	}
	var refused *Refusal
	if !errors.As(err, &refused) {
		// The cause is only logged: it may reveal internals, and the joiner is either unauthenticated or unable to fix it.
		refused = refusal(ReasonUnavailable, "the cluster cannot admit a peer now (its store is unavailable): try again")
	}
	if refused.Reason == ReasonWrongToken || refused.Reason == ReasonExpiredToken || refused.Reason == ReasonMalformed {
		s.attempts.failed(attempt, s.Clock.Now())
	}
	s.logger().Warn("join refused", "name", request.Name, "source", source, "reason", refused.Reason, "error", err)
	reply(w, refused.status(), refused)
}

func sourceOf(r *http.Request) netip.Addr {
	source, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return netip.Addr{} // all unparsable sources share one rate limit
	}
	return source.Addr().Unmap()
}

// admit checks the request in the order that reveals least to an unauthenticated caller: the clock and the token, then the fields, then the name.
func (s *JoinServer) admit(ctx context.Context, request JoinRequest, from netip.Addr) (*JoinResponse, error) {
	now := s.Clock.Now()
	if err := CheckClock(request.Time, now); err != nil {
		return nil, err
	}
	token, err := s.checkToken(ctx, request, now)
	if err != nil {
		return nil, err
	}
	if err := s.checkLevels(request); err != nil {
		return nil, err
	}
	cluster := s.Peer.Cluster()
	if err := s.checkKeys(ctx, cluster); err != nil {
		return nil, err
	}
	if err := s.checkCollisions(request, cluster); err != nil {
		return nil, err
	}
	if token.Guest {
		return s.admitGuest(ctx, request, from, now)
	}
	record, csr, err := request.validate(cluster)
	if err != nil {
		return nil, err
	}
	record.Joined = now
	taken, err := s.Registry.NameTaken(ctx, record.Name, record.PeerID)
	if err != nil {
		return nil, fmt.Errorf("look up the name %s: %w", record.Name, err)
	}
	if taken {
		return nil, NameTakenRefusal(record.Name)
	}
	leaf, err := cluster.SignPeer(now, csr, record.Name, record.Addresses)
	if err != nil {
		return nil, refusal(ReasonMalformed, "%v", err)
	}
	if err := s.Registry.RegisterPeer(ctx, record); err != nil {
		return nil, fmt.Errorf("register peer %s: %w", record.Name, err)
	}
	return &JoinResponse{Cluster: cluster, Certificate: leaf.Raw, Members: s.Registry.Members()}, nil
}

// NameTakenRefusal says that another peer has the name.
func NameTakenRefusal(name string) *Refusal {
	return refusal(ReasonNameTaken,
		"the name %q is taken by another peer of this cluster: choose another with --name, or remove the old peer first "+
			"(`peer leave` on it; if it is down for good, `peer delete node %s`)",
		name, name)
}

// checkKeys refuses all joins while a compromised key is still accepted: an attacker could join and receive the new keys. It checks the
// store's keys as well as own, because this peer may not have learned of the compromise yet.
func (s *JoinServer) checkKeys(ctx context.Context, own *Cluster) error {
	newest, err := s.Registry.NewestKeys(ctx)
	if err != nil {
		return fmt.Errorf("look up the cluster's keys: %w", err)
	}
	if newest == nil {
		return refusal(ReasonUnavailable, "this peer has not received the cluster's new keys yet: try again in a moment")
	}
	if newest.Condemned() || own.Condemned() {
		return refusal(ReasonUnavailable,
			"the cluster is rotating its keys after a peer was revoked, and admits no peer meanwhile: try again in a minute, with a new token "+
				"(`peer token create`)")
	}
	return nil
}

// CopiedRefusal says that a live peer already has the joiner's key: both hosts were cloned from a host that had begun to join.
func CopiedRefusal(peerID string) *Refusal {
	return refusal(ReasonNameTaken, "peer %s is in the cluster already, and this host's data directory is a copy of that one's: empty it and join again",
		peerID)
}

func (s *JoinServer) checkToken(ctx context.Context, request JoinRequest, now time.Time) (TokenRecord, error) {
	if !tokenIDPattern.MatchString(request.TokenID) {
		return TokenRecord{}, TokenRecord{}.Check(request.TokenID, request.TokenSecret, now)
	}
	record, found, err := s.Registry.LookupToken(ctx, request.TokenID)
	if err != nil {
		return record, fmt.Errorf("look up the token: %w", err)
	}
	if !found {
		record = TokenRecord{}
	}
	return record, record.Check(request.TokenID, request.TokenSecret, now)
}

// checkCollisions refuses a host that would lose one of its networks to the cluster's routes.
func (s *JoinServer) checkCollisions(request JoinRequest, cluster *Cluster) error {
	for _, cidr := range append([]netip.Prefix{cluster.ClusterCIDR, cluster.ServiceCIDR}, s.IPv6CIDRs...) {
		if use, collides := cidrs.Collision(cidr, request.Uses); collides {
			return refusal(ReasonCollision, "its %.100s collides with the cluster's CIDR %s: renumber that network, or accept its loss with "+
				"--cluster-cidr %s --service-cidr %s", use.What, cidr, cluster.ClusterCIDR, cluster.ServiceCIDR)
		}
	}
	return nil
}

// validate turns the request into the record of a peer.
func (r JoinRequest) validate(cluster *Cluster) (PeerRecord, *x509.CertificateRequest, error) {
	var none PeerRecord
	if problems := validation.IsDNS1123Subdomain(r.Name); len(problems) > 0 || len(r.Name) > 63 {
		return none, nil, refusal(ReasonMalformed, "the name %q is not a DNS name of at most 63 characters: choose another with --name", r.Name)
	}
	if r.Port < 1 || r.Port > 65535 {
		return none, nil, refusal(ReasonMalformed, "the port %d is not between 1 and 65535", r.Port)
	}
	if len(r.Addresses) == 0 || len(r.Addresses) > 32 {
		return none, nil, refusal(ReasonMalformed, "between 1 and 32 addresses are expected, not %d", len(r.Addresses))
	}
	for _, address := range r.Addresses {
		if !address.IsValid() || address.IsUnspecified() || address.IsMulticast() {
			return none, nil, refusal(ReasonMalformed, "%s is not an address that other peers can reach: give one with --advertise", address)
		}
		if cluster.ClusterCIDR.Contains(address) || cluster.ServiceCIDR.Contains(address) {
			return none, nil, refusal(ReasonMalformed,
				"the address %s lies inside the cluster's pod range %s or Service range %s: give another with --advertise",
				address, cluster.ClusterCIDR, cluster.ServiceCIDR)
		}
	}
	wireGuard, err := ParseWireGuardKey(r.WireGuard)
	if err != nil {
		return none, nil, refusal(ReasonMalformed, "%v", err)
	}
	csr, err := x509.ParseCertificateRequest(r.Request)
	if err != nil {
		return none, nil, refusal(ReasonMalformed, "the certificate request is not readable: %v", err)
	}
	id, err := PeerID(csr.PublicKey)
	if err != nil {
		return none, nil, refusal(ReasonMalformed, "%v", err)
	}
	return PeerRecord{
		PeerID: id, Name: r.Name, Version: r.Version, Level: r.Level, Zone: r.Zone,
		WireGuard: wireGuard, Addresses: r.Addresses, Port: r.Port,
	}, csr, nil
}
