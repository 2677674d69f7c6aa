package heartbeat

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"shoal/consensus/store"
	"shoal/internal/rules/nodehealth"
	"shoal/peer/liveness/lease"
	"shoal/peer/transport/noderpc"
)

// Paths of the service noderpc.Service.
const (
	relayedPath = "/lease/relayed"
	timesPath   = "/lease/all"
)

// request renews the lease of the calling peer's node.
type request struct {
	Node string `json:"node"`
	// Now is the caller's wall clock, and Seen the highest revision that it knows (consensus.Host.Exchange).
	Now  time.Time      `json:"now"`
	Seen store.Revision `json:"seen"`
	// Quarantined are the shards whose replica on the caller is quarantined, for the placement of replicas.
	Quarantined []uint64 `json:"quarantined,omitempty"`
	// RelayTo is a peer that the caller cannot reach. If that peer leads, the receiver relays the renewal to it.
	RelayTo string `json:"relayTo,omitempty"`
	// Health is the node's health record; nil from a witness.
	Health *nodehealth.Report `json:"health,omitempty"`
}

// answer is the leader's response to a renewal.
type answer struct {
	// Renewed is the leader's wall clock at the renewal, and Clock how far that clock is ahead of the median of all peers' clocks.
	Renewed time.Time     `json:"renewed"`
	Clock   lease.Verdict `json:"clock"`
	// Seen is the highest revision that the leader knows.
	Seen store.Revision `json:"seen"`
	// Revoked means that the node is marked lost, so the lease was not renewed (repair.Broken).
	Revoked bool `json:"broken,omitempty"`
	// NoVisitors means that the node's health keeps new visitors away. A node with a hung disk cannot read that from its Node.
	NoVisitors bool `json:"noVisitors,omitempty"`
}

var errNotMetaLeader = errors.New("this peer does not lead the meta shard")

// Server receives renewals. Every full peer runs one.
type Server struct {
	Table *Table
	Peer  Peer
	// Guests may be nil if the listener admits none.
	Guests Guests
	// Calls relays renewals to the leader.
	Calls Caller

	relaying atomic.Int32
}

// Guests is what the renewals of guests need.
type Guests interface {
	// GuestNode returns the name of a guest's node, or "" if the guest has no record.
	GuestNode(peerID string) string
	// Briefing is called for every renewal. Its slices are never changed.
	Briefing(ctx context.Context) Briefing
}

// Briefing is what a guest learns of the cluster with its lease, and so independently of its feeder.
type Briefing struct {
	// Voters are the voters of the meta shard, any of which may become its leader.
	Voters []string `json:"voters,omitempty"`
	// Trusted are the IDs of all full peers, sorted; empty if they are not known.
	Trusted []string `json:"trusted,omitempty"`
	// Keys is pki.Cluster.Generation.
	Keys uint64 `json:"keys,omitempty"`
}

// A response to a guest has at most longestBriefing bytes, which hold maxTrusted IDs.
const longestBriefing, maxTrusted = 32 << 10, 1500

// Peer is the peer that the server runs on.
type Peer interface {
	// LeadsMeta reports whether the peer believes that it leads the meta shard. That is enough to record a renewal, but not to grant it.
	LeadsMeta() bool
	// MetaLeader returns the meta leader as far as this peer knows, or "".
	MetaLeader() string
	// NodeOf is the name of a peer's node, "" if it is not known.
	NodeOf(peerID string) string
	// Exchange is consensus.Host.Exchange.
	Exchange(seen store.Revision) store.Revision
}

// Handle serves the table to a [Reader], and relayed renewals.
func (s *Server) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+relayedPath, noderpc.Handler(s.takeRelayed))
	mux.Handle("POST "+timesPath, noderpc.Handler(func(*http.Request, struct{}) (map[string]time.Time, error) {
		if !s.Peer.LeadsMeta() {
			return nil, errNotMetaLeader
		}
		return s.Table.Times(), nil
	}))
}

// take responds to the renewal of a full peer.
func (s *Server) take(ctx context.Context, peerID string, in request) told {
	if in.Node == "" || in.Node != s.Peer.NodeOf(peerID) {
		return told{Refused: "a peer renews only its own node's lease"}
	}
	if !s.Peer.LeadsMeta() {
		return s.redirect(ctx, in, false)
	}
	return toldOf(s.grant(in, false))
}

// grant records a renewal, and grants it if a quorum has recently confirmed this peer as the leader. From a guest's request only the node
// name and the health record are used: the clock, the revision and the quarantined replicas are ignored.
func (s *Server) grant(in request, guest bool) (out answer, err error) {
	now := s.Table.clock.Moment()
	switch {
	case guest:
		s.Table.RenewGuest(in.Node, time.Now())
	case len(in.Quarantined) > store.MaxShard+1:
		return out, errors.New("more replicas are quarantined than there can be shards")
	default:
		s.Table.Renew(in.Node, time.Now(), in.Now.Sub(now.Wall), in.Quarantined)
		out.Seen = s.Peer.Exchange(in.Seen)
	}
	s.Table.noteReport(in.Node, in.Health)
	out.Renewed = now.Wall
	out.Clock = s.Table.verdictAt(now)
	out.NoVisitors = s.Table.getsNoVisitors(in.Node)
	out.Revoked, err = s.Table.grant(in.Node)
	return out, err
}

func toldOf(response answer, err error) told {
	if err != nil {
		return told{Refused: err.Error()}
	}
	return told{answer: response}
}

// guestConn is *transport.Conn.
type guestConn interface {
	Guest() bool
	Pace(ctx context.Context) error
}

// takeGuest responds to the renewal of a guest. briefed is the last briefing on this connection: repeating it would make every response JSON.
func (s *Server) takeGuest(ctx context.Context, peerID string, in request, briefed *Briefing) told {
	if in.Node == "" || in.Node != s.Guests.GuestNode(peerID) {
		return told{Refused: "a guest renews only its own node's lease"}
	}
	briefing := s.Guests.Briefing(ctx)
	var out told
	if s.Peer.LeadsMeta() {
		out = toldOf(s.grant(in, true))
	} else {
		out = s.redirect(ctx, in, true)
	}
	if out.Refused != "" {
		*briefed = Briefing{}
		out.Cluster = &Briefing{Voters: briefing.Voters}
	}
	if out.Refused != "" || out.Leader != "" { // only the leader's list of full peers is current
		return out
	}
	if len(briefing.Trusted) > maxTrusted {
		briefing.Trusted = nil
	}
	if briefing.Keys != briefed.Keys || !slices.Equal(briefing.Voters, briefed.Voters) || !slices.Equal(briefing.Trusted, briefed.Trusted) {
		out.Cluster = new(briefing)
		*briefed = briefing
	}
	return out
}
