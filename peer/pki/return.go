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
	// ReturnService is the ALPN name of the service for peers that were away while keys were replaced. They prove their key, which is all that
	// counts: their certificate may have ended, or be of a CA that is no more. It is the one thing that they may use then.
	ReturnService = "shoal/return"

	returnPath = "/return"
)

// Return is what a peer that comes back is told.
type Return struct {
	Cluster *Cluster  `json:"cluster"`       // with its keys as they are now
	Time    time.Time `json:"time,omitzero"` // by the cluster's clock; older versions do not say
	// Guest is what a guest gets in place of Cluster.
	Guest *GuestState `json:"guest,omitempty"`
	Standing
}

// Standing is what the others know of a peer. Those of older versions know nothing.
type Standing struct {
	// Incarnation is the newest of its data directory.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Elsewhere is the address at which another process answers with its key.
	Elsewhere string `json:"elsewhere,omitempty"`
	// Problem says why what a guest reported was not recorded.
	Problem string `json:"problem,omitempty"`
}

// Known is what is known of a peer that comes back.
type Known interface {
	// OnRecord refuses all but the cluster's trusted peers.
	OnRecord(ctx context.Context, peerID string) error
	// Standing is what else is known of a peer that calls from an address.
	Standing(ctx context.Context, peerID string, from netip.Addr) Standing
}

// ReturnServer gives the cluster's keys to peers that come back.
type ReturnServer struct {
	Peer    *Peer
	Version string
	// Known is what is known here of peers that come back.
	Known  Known
	Guests GuestReturns
	// Caller is the peer whose key the caller has proved to hold.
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
			if r.Context().Err() == nil { // or it has its answer from another, or asks again
				s.Logger.Warn("a rejoining peer was refused", "peer", s.Caller(r), "error", err)
			}
			reply(w, refused.status(), refused)
			return
		}
		reply(w, http.StatusOK, response)
	}
}

// RemovedRefusal says that a peer is not the cluster's any more.
func RemovedRefusal(peerID string) *Refusal {
	return refusal(ReasonRemoved,
		"peer %s was removed from its cluster: empty this host's data directory and join again with a token (`peer token create` on any "+
			"peer)", peerID)
}

// UnknownRefusal says that a peer is not on record, without a word on why: the cluster may go on from an older copy of its records.
func UnknownRefusal(peerID string) *Refusal {
	return refusal(ReasonUnknown, "peer %s is not on the cluster's record", peerID)
}

// Removed reports whether an error is a cluster's word that the peer is not its own any more.
func Removed(err error) bool {
	var refused *Refusal
	return errors.As(err, &refused) && refused.Reason == ReasonRemoved
}

// Returned asks the peer at an address (host:port) for the cluster's keys as they are now, and what it knows of this peer. A token, which may be
// empty, proves a cluster whose CA did not take over from the one known here: that is so after keys were stolen.
func (p *Peer) Returned(ctx context.Context, dial Dial, address string, token Token) (*Return, error) {
	pins := p.Cluster().pins()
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
