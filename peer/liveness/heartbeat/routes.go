package heartbeat

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"shoal/consensus"
	"shoal/consensus/bugs"
	"shoal/internal/rules/deadlines"
	"shoal/internal/sleep"
	"shoal/peer/liveness/lease"
)

// routes are a full peer's two routes to the meta leader: direct, and through another voter. The second route helps when only the path to
// the leader is down, and when this peer's replica is stalled and still reports a deposed leader.
type routes struct {
	link Link
	// conns are by peer. They stay open until direct renewals have succeeded for keepRoutesFor: while there is no leader, every node asks the
	// voters in turn, and a TLS handshake for each request would keep the voters from electing one.
	conns  map[string]*leaderConn
	failed time.Time // when a direct renewal last failed
	// leader is the peer that last granted a renewal, or that a voter named. It overrides the store's leader for as long as the store still
	// reports the peer in outdated.
	leader, outdated string
	believed         string // the leader that the store reported in this round
	search           search
}

const keepRoutesFor = 30 * time.Second

func (r *routes) open(link Link) {
	r.link = link
	r.conns = map[string]*leaderConn{}
}

// conn returns the connection to a peer, which dials at its first renewal.
func (r *routes) conn(peer string) *leaderConn {
	if r.conns[peer] == nil {
		r.conns[peer] = &leaderConn{link: r.link}
	}
	return r.conns[peer]
}

// keepOnly closes the connections to all other peers.
func (r *routes) keepOnly(leader string) {
	for peer, conn := range r.conns {
		if peer != leader {
			conn.close()
			delete(r.conns, peer)
		}
	}
}

func (r *routes) close() { r.keepOnly("") }

// search asks one voter at a time for the leader, with backoff. It moves to the next voter only after a failure.
type search struct {
	turn      uint32
	retry     sleep.Backoff
	notBefore time.Time
}

// The pause between two requests of a search stays well below lease.TakeoverGrace.
const firstSearchPause, longestSearchPause = 250 * time.Millisecond, time.Second

// next returns the voter to ask, "" during a pause or if there is none. spread, a hash of the node, makes nodes begin with different voters.
func (s *search) next(voters []string, spread uint32, except ...string) string {
	voters = slices.DeleteFunc(slices.Clone(voters), func(peer string) bool { return slices.Contains(except, peer) })
	if len(voters) == 0 || time.Now().Before(s.notBefore) {
		return ""
	}
	return voters[(spread+s.turn)%uint32(len(voters))]
}

// failed pauses the search, which then continues with another voter.
func (s *search) failed() {
	s.retry.First = firstSearchPause
	s.retry.Max = longestSearchPause
	s.notBefore = time.Now().Add(s.retry.Next())
	s.turn++
}

func (s *search) succeeded() {
	s.retry.Reset()
	s.notBefore = time.Time{}
}

// searchAfter is the lease age from which a failed renewal is retried through a voter. A single quick failure does not justify the extra request.
const searchAfter = 2*lease.RenewInterval - 100*time.Millisecond

// reached reports whether the leader has responded to a renewal.
func reached(err error) bool { return err == nil || errors.Is(err, errRevoked) }

// unreachable reports whether an error shows that a peer cannot be reached directly. A relay would only add to the load of a peer that is slow.
func unreachable(err error) bool { return !errors.Is(err, errSlow) && !errors.As(err, new(refusal)) }

func (r *Renewer) renewAsPeer(ctx context.Context) (requested time.Time, err error) {
	routes := &r.routes
	requested = time.Now()
	tried, err := r.renewDirectly(ctx)
	if reached(err) {
		routes.leader = tried
		if time.Since(routes.failed) > keepRoutesFor {
			routes.keepOnly(tried)
		}
		routes.search.succeeded()
		return requested, err
	}
	routes.failed = time.Now()
	routes.outdated = ""
	age := time.Since(r.renewed)
	voter := routes.search.next(r.Store.Voters(consensus.MetaShard), hashOf(r.Name), r.PeerID, tried)
	if voter == "" || age < searchAfter || errors.Is(err, errSlow) && age < deadlines.Lost || bugs.On(bugs.NoRelay) {
		return requested, err
	}
	relayTo := ""
	if tried != r.PeerID && unreachable(err) {
		relayTo = tried
	}
	requested = time.Now()
	if err = r.renewViaVoter(ctx, voter, tried, relayTo); reached(err) {
		routes.search.succeeded()
	} else {
		routes.search.failed()
	}
	return requested, err
}

// renewDirectly renews with the peer that is believed to lead, and returns that peer.
func (r *Renewer) renewDirectly(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
	defer cancel()
	routes := &r.routes
	believed, err := r.Store.Leader(ctx, consensus.MetaShard)
	routes.believed = believed
	if err != nil {
		return routes.leader, err
	}
	leader := believed
	if believed == routes.outdated {
		leader = routes.leader
	}
	if err = r.renewWith(ctx, leader, ""); reached(err) {
		return leader, err
	}
	r.Store.ForgetLeader(consensus.MetaShard, leader)
	if next, unknown := r.Store.Leader(ctx, consensus.MetaShard); unknown == nil && next != leader && next != believed && hasTime(ctx) {
		return next, r.renewWith(ctx, next, "")
	}
	return leader, err
}

// renewViaVoter asks a voter, which grants the renewal as the leader, relays it to relayTo, or names another leader than the one that was tried.
func (r *Renewer) renewViaVoter(ctx context.Context, voter, tried, relayTo string) error {
	ctx, cancel := context.WithTimeout(ctx, lease.RenewTimeout)
	defer cancel()
	routes := &r.routes
	err := r.renewWith(ctx, voter, relayTo)
	var refused refusal
	switch {
	case reached(err):
		routes.leader = cmp.Or(routes.conn(voter).relayedTo, voter)
	case errors.As(err, &refused) && refused.leader != "" && refused.leader != tried:
		routes.leader = refused.leader
		err = r.renewWith(ctx, refused.leader, "")
	default:
		return err
	}
	routes.outdated = routes.believed
	return err
}

// renewWith sends one renewal to a peer, which may be this one.
func (r *Renewer) renewWith(ctx context.Context, peer, relayTo string) error {
	begun, quarantined := r.Clock.Moment(), slices.Sorted(maps.Keys(r.Store.Quarantined()))
	switch peer {
	case "":
		return errors.New("the meta shard has no leader")
	case r.PeerID:
		r.Table.Renew(r.Name, time.Now(), 0, quarantined)
		r.Table.noteReport(r.Name, r.report())
		revoked, err := r.Table.grant(r.Name)
		if err != nil {
			return err
		}
		r.Clock.Note(r.Table.verdictAt(begun), begun)
		if revoked {
			return errRevoked
		}
		return nil
	}
	response, err := r.routes.conn(peer).renew(ctx, peer, request{
		Node: r.Name, Now: begun.Wall, Seen: r.Store.Exchange(0), Quarantined: quarantined, RelayTo: relayTo, Health: r.report(),
	})
	if err != nil {
		return err
	}
	r.Store.Exchange(response.Seen)
	return r.note(begun, response)
}
