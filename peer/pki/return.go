package pki

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"time"
)

const (
	// ReturnService is the ALPN name of the service for peers that were down during a key rotation. A caller only has to prove that it
	// holds its private key: its certificate may be expired, or from a retired CA. Such a caller can use no other authenticated service.
	ReturnService = "shoal/return"

	returnPath = "/return"
)

// Return is the response to a peer that rejoins.
type Return struct {
	Cluster *Cluster  `json:"cluster"`       // with the current keys
	Time    time.Time `json:"time,omitzero"` // by the cluster's clock
	// Guest is what a guest gets in place of Cluster.
	Guest *GuestState `json:"guest,omitempty"`
	Standing
}

// Standing is what the other peers know about a rejoining peer.
type Standing struct {
	// Incarnation is the highest recorded incarnation of the peer's data directory.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Elsewhere is the address of another running process with the peer's key.
	Elsewhere string `json:"elsewhere,omitempty"`
	// Problem says why what a guest reported was not recorded.
	Problem string `json:"problem,omitempty"`
}

// Known looks up a rejoining peer in the cluster's records.
type Known interface {
	// OnRecord returns an error unless peerID is a full peer of the cluster.
	OnRecord(ctx context.Context, peerID string) error
	// Standing returns the Standing of a peer that calls from the given address.
	Standing(ctx context.Context, peerID string, from netip.Addr) Standing
}

// ReturnServer gives the cluster's current keys to full peers that rejoin, and a GuestState to guests.
type ReturnServer struct {
	Peer    *Peer
	Version string
	// Known decides which callers get the keys.
	Known  Known
	Guests GuestReturns
	// Caller returns the ID of the key that the caller has proved to hold.
	Caller func(*http.Request) string
	Clock  Clock
	Logger *slog.Logger
}

// Handler serves the exchange.
func (s *ReturnServer) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+helloPath, func(w http.ResponseWriter, _ *http.Request) {
		reply(w, http.StatusOK, s.Peer.hello(s.Version, s.Clock.Now()))
	})
	mux.HandleFunc("GET "+returnPath, s.respond(s.serveTrusted))
	mux.HandleFunc("POST "+guestReturnPath, s.respond(s.serveGuest))
	return mux
}

func (s *ReturnServer) serveTrusted(_ http.ResponseWriter, r *http.Request) (*Return, error) {
	id := s.Caller(r)
	if err := s.Known.OnRecord(r.Context(), id); err != nil {
		return nil, err
	}
	return &Return{Cluster: s.Peer.Cluster(), Time: s.Clock.Now(), Standing: s.Known.Standing(r.Context(), id, sourceOf(r))}, nil
}

func (s *ReturnServer) respond(serve func(http.ResponseWriter, *http.Request) (*Return, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		response, err := serve(w, r)
		if err != nil {
			var refused *Refusal
			if !errors.As(err, &refused) {
				refused = refusal(ReasonUnavailable, "the cluster's records cannot be read now: try again")
			}
			if r.Context().Err() == nil { // otherwise the caller got a response from another peer, or will retry
				s.Logger.Warn("a rejoining peer was refused", "peer", s.Caller(r), "error", err)
			}
			reply(w, refused.status(), refused)
			return
		}
		reply(w, http.StatusOK, response)
	}
}

// RemovedRefusal says that a peer was removed from the cluster.
func RemovedRefusal(peerID string) *Refusal {
	return refusal(ReasonRemoved,
		"peer %s was removed from its cluster: empty this host's data directory and join again with a token (`peer token create` on any "+
			"peer)", peerID)
}

// UnknownRefusal says that a peer has no record. It does not claim a removal: the cluster may have been recovered from older records.
func UnknownRefusal(peerID string) *Refusal {
	return refusal(ReasonUnknown, "peer %s is not on the cluster's record", peerID)
}

// Removed reports whether err is the cluster's response that this peer was removed.
func Removed(err error) bool {
	var refused *Refusal
	return errors.As(err, &refused) && refused.Reason == ReasonRemoved
}

// Returned asks the peer at an address (host:port) for the cluster's current keys and for this peer's Standing. The token is optional. It
// verifies a cluster whose CA is not linked to a CA known here, which is the case after a rotation of compromised keys.
func (p *Peer) Returned(ctx context.Context, dial Dial, address string, token Token) (*Return, error) {
	pins := p.Cluster().Pins()
	if token.Pin != "" {
		pins = []string{token.Pin}
	}
	conn, err := dialPinned(ctx, caller{dial: dial, service: ReturnService, pins: pins, own: p.Certificate()}, address)
	if errors.Is(err, ErrForeignCluster) {
		return nil, fmt.Errorf("the peer at %s %w than this data directory (%s), or its keys were rotated after a peer was revoked: then start "+
			"this peer with that address and a new token (`peer token create` there)",
			address, ErrForeignCluster, p.Cluster().ID)
	}
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	var response Return
	if err := call(ctx, conn.client, http.MethodGet, address, returnPath, nil, &response); err != nil {
		return nil, err
	}
	if response.Cluster == nil || response.Cluster.ID != p.Cluster().ID {
		return nil, fmt.Errorf("the peer at %s %w than this data directory (%s)", address, ErrForeignCluster, p.Cluster().ID)
	}
	return &response, nil
}
