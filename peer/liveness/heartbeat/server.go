package heartbeat

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"shoal/consensus/store"
	"shoal/peer/liveness/lease"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// Paths of nodecall's service.
const (
	renewPath = "/lease"
	timesPath = "/lease/all"
)

// request renews the lease of the calling peer's node. Now is that peer's clock; Quarantined are the shards whose replica there is
// left stopped, for whoever decides where replicas are. Seen is the highest revision that the peer knows of (consensus.Host.Exchange).
type request struct {
	Node        string         `json:"node"`
	Now         time.Time      `json:"now"`
	Seen        store.Revision `json:"seen"`
	Quarantined []uint64       `json:"quarantined,omitempty"`
}

// answer says when the lease was renewed, by the clock of the peer that holds the table, and how far that clock is ahead of the
// median of all peers', as the table knows it. Seen is the highest revision that the table's peer knows of. Revoked says that the node counts
// as lost all the same, so that nothing is renewed (repair.Broken).
type answer struct {
	Renewed time.Time      `json:"renewed"`
	Clock   lease.Verdict  `json:"clock"`
	Seen    store.Revision `json:"seen"`
	Revoked bool           `json:"broken,omitempty"`
}

var errNotMetaLeader = errors.New("this peer does not lead the meta shard")

// Server takes renewals in.
type Server struct {
	Table *Table
	Peer  Peer
	// Guests may be nil if the listener admits none.
	Guests Guests
}

// Guests is what the renewals of guests need.
type Guests interface {
	// GuestNode is the name of a guest's node, "" if the guest is not on record.
	GuestNode(peerID string) string
	// Briefing is called for every renewal. Its slices are never changed.
	Briefing(ctx context.Context) Briefing
}

// Briefing is what a guest learns of the cluster with its lease, and so without its feeder.
type Briefing struct {
	// Voters may come to lead the meta shard.
	Voters []string `json:"voters,omitempty"`
	// Trusted are the IDs of all trusted peers, sorted; empty if they are not known.
	Trusted []string `json:"trusted,omitempty"`
	// Keys is pki.Cluster.Generation.
	Keys uint64 `json:"keys,omitempty"`
}

// A response to a guest has at most longestBriefing bytes, which hold maxTrusted IDs.
const longestBriefing, maxTrusted = 32 << 10, 1500

// Peer is the one that holds the table.
type Peer interface {
	// LeadsMeta reports whether it leads the meta shard.
	LeadsMeta() bool
	// NodeOf is the name of a peer's node, "" if it is not known.
	NodeOf(peerID string) string
	// Exchange is consensus.Host.Exchange.
	Exchange(seen store.Revision) store.Revision
}

// Handle serves the table for those who look, and renewals to peers that do not know [Service].
func (s *Server) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+renewPath, noderpc.Handler(func(r *http.Request, in request) (answer, error) { return s.take(transport.Caller(r), in) }))
	mux.Handle("POST "+timesPath, noderpc.Handler(func(*http.Request, struct{}) (map[string]time.Time, error) {
		if !s.Peer.LeadsMeta() {
			return nil, errNotMetaLeader
		}
		return s.Table.Times(), nil
	}))
}

// take takes in what a peer says.
func (s *Server) take(peerID string, in request) (answer, error) {
	if !s.Peer.LeadsMeta() {
		return answer{}, errNotMetaLeader
	}
	if in.Node == "" || in.Node != s.Peer.NodeOf(peerID) {
		return answer{}, errors.New("a peer renews only its own node's lease")
	}
	if len(in.Quarantined) > store.MaxShard+1 {
		return answer{}, errors.New("more replicas are quarantined than there can be shards")
	}
	now := s.Table.clock.Moment()
	s.Table.Renew(in.Node, time.Now(), in.Now.Sub(now.Wall), in.Quarantined)
	return answer{Renewed: now.Wall, Clock: s.Table.verdictAt(now), Seen: s.Peer.Exchange(in.Seen), Revoked: s.Table.Revoked(in.Node)}, nil
}

// guestConn is *transport.Conn.
type guestConn interface {
	Guest() bool
	Pace(ctx context.Context) error
}

// takeGuest takes only the renewal from a guest. Its clock, its revision and its quarantined replicas are ignored. briefed is what the guest was
// last told on this connection: repeating that would make every response JSON.
func (s *Server) takeGuest(ctx context.Context, peerID string, in request, briefed *Briefing) told {
	if in.Node == "" || in.Node != s.Guests.GuestNode(peerID) {
		return told{Brief: true, Refused: "a guest renews only its own node's lease"}
	}
	briefing := s.Guests.Briefing(ctx)
	if !s.Peer.LeadsMeta() {
		*briefed = Briefing{}
		return told{Brief: true, Refused: errNotMetaLeader.Error(), Cluster: &Briefing{Voters: briefing.Voters}}
	}
	now := s.Table.clock.Moment()
	s.Table.RenewGuest(in.Node, time.Now())
	out := told{Brief: true, answer: answer{Renewed: now.Wall, Clock: s.Table.verdictAt(now), Revoked: s.Table.Revoked(in.Node)}}
	if len(briefing.Trusted) > maxTrusted {
		briefing.Trusted = nil
	}
	if briefing.Keys != briefed.Keys || !slices.Equal(briefing.Voters, briefed.Voters) || !slices.Equal(briefing.Trusted, briefed.Trusted) {
		out.Cluster, *briefed = new(briefing), briefing
	}
	return out
}
