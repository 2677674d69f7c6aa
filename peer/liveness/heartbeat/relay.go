package heartbeat

import (
	"context"
	"errors"
	"net/http"

	"shoal/peer/liveness/lease"
)

// Caller is *noderpc.Client.
type Caller interface {
	Post(ctx context.Context, peerID, path string, body, answer any) error
}

// relayed is a renewal that a voter forwards to the leader. The voter has verified that the sender is the node named in the request.
type relayed struct {
	request
	Guest bool `json:"guest,omitempty"`
}

// maxRelayed bounds the renewals that a voter relays concurrently: when a leader dies, every node asks for a relay.
const maxRelayed = 32

// redirect responds to a renewal on a peer that does not lead. It relays the renewal if the sender cannot reach the leader, and otherwise names
// the leader.
func (s *Server) redirect(ctx context.Context, in request, guest bool) told {
	leader := s.Peer.MetaLeader()
	refused := told{Refused: errNotMetaLeader.Error(), Leader: leader}
	if leader == "" || leader != in.RelayTo {
		return refused
	}
	defer s.relaying.Add(-1)
	if s.relaying.Add(1) > maxRelayed {
		return refused
	}
	ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
	defer cancel()
	if guest {
		in = request{Node: in.Node, Health: in.Health}
	}
	out := told{Leader: leader}
	if err := s.Calls.Post(ctx, leader, relayedPath, relayed{request: in, Guest: guest}, &out.answer); err != nil {
		return refused
	}
	return out
}

// takeRelayed takes a renewal from the voter that relays it. Only full peers can call it.
func (s *Server) takeRelayed(_ *http.Request, in relayed) (answer, error) {
	if !s.Peer.LeadsMeta() {
		return answer{}, errNotMetaLeader
	}
	if in.Node == "" {
		return answer{}, errors.New("a relayed renewal names no node")
	}
	return s.grant(in.request, in.Guest)
}
