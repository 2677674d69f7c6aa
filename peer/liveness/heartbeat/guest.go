package heartbeat

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"shoal/peer/pki"
)

const (
	// surveyEvery is how often a guest asks all voters of the meta shard, not only the leader. That keeps a connection to each, so a new leader gets
	// no storm of handshakes.
	surveyEvery = 30 * time.Second
	// strangers is how many other trusted peers a survey asks while no voter responds.
	strangers = 3
)

// ForGuest returns the Renewer of a guest, which has no store and finds the meta leader by asking. Set Clock, Node and Log.
func ForGuest(self *pki.Peer, link Link) *Renewer {
	return &Renewer{PeerID: self.ID, Name: self.Name, guest: &guestLease{self: self, link: link, conns: map[string]*voterConn{}}}
}

// guestLease renews a guest's lease directly with the meta leader, so the lease does not depend on the guest's feeder. It is for one goroutine.
type guestLease struct {
	self *pki.Peer
	link Link

	conns    map[string]*voterConn
	leader   string    // "" unless it took the last renewal
	voters   []string  // as any peer last named them
	answered bool      // a voter responded in the last survey
	survey   time.Time // of the next one
	briefing Briefing  // the leader's last
}

// voterConn is locked while a request is under way, which may outlast the renewal: the first success ends a survey.
type voterConn struct {
	sync.Mutex
	leaderConn
}

type voterResponse struct {
	peer string
	told told
	err  error
}

// renew has a ctx with a deadline.
func (g *guestLease) renew(ctx context.Context, asked request) (answer, error) {
	peers := []string{g.leader}
	if g.leader == "" || time.Now().After(g.survey) {
		peers, g.survey = g.candidates(), time.Now().Add(surveyEvery/2+rand.N(surveyEvery))
		g.keepOnly(peers)
	}
	g.leader, g.answered = "", false
	responses, waiting := make(chan voterResponse, len(peers)), 0
	for _, peer := range peers {
		if g.ask(ctx, peer, asked, responses) {
			waiting++
		}
	}
	failed := errors.New("no voter of the meta shard is reachable")
	for ; waiting > 0; waiting-- {
		switch got := <-responses; {
		case got.err != nil:
			if !g.answered {
				failed = got.err
			}
		case got.told.Refused == "":
			g.leader, g.answered = got.peer, true
			if got.told.Cluster != nil {
				g.briefing, g.voters = *got.told.Cluster, got.told.Cluster.Voters
			}
			g.compare()
			return got.told.answer, nil
		case got.told.Cluster != nil && len(got.told.Cluster.Voters) > 0:
			g.voters, g.answered, failed = got.told.Cluster.Voters, true, errNotMetaLeader
		default:
			failed = errors.New(got.told.Refused)
		}
	}
	if !g.answered {
		g.self.MarkOutdated() // the certificate may have expired, or the guest was removed or promoted
	}
	return answer{}, failed
}

// compare holds the guest's state against the leader's briefing. A revoked peer is unpinned here and now: if it were asked for the new state, it
// could keep the guest for itself.
func (g *guestLease) compare() {
	state, trusted := g.self.GuestState(), g.briefing.Trusted
	same := len(trusted) == 0 || slices.EqualFunc(state.Trusted, trusted, func(c pki.Contact, id string) bool { return c.ID == id })
	if !same {
		// If the list cannot be stored, the refresh that follows reports that.
		_ = g.self.SetTrusted(slices.DeleteFunc(slices.Clone(state.Trusted), func(c pki.Contact) bool { return !slices.Contains(trusted, c.ID) }))
	}
	if !same || g.briefing.Keys > state.Generation {
		g.self.MarkOutdated()
	}
}

// ask sends a request in the background, unless the previous one to that peer is still under way.
func (g *guestLease) ask(ctx context.Context, peer string, asked request, responses chan<- voterResponse) bool {
	conn := g.conns[peer]
	if conn == nil {
		conn = &voterConn{leaderConn: leaderConn{link: g.link, peer: peer, longest: longestBriefing}}
		g.conns[peer] = conn
	}
	if !conn.TryLock() {
		return false
	}
	go func() {
		got, err := conn.askAgain(ctx, asked)
		conn.Unlock()
		responses <- voterResponse{peer, got, err}
	}()
	return true
}

// candidates are the peers that may lead.
func (g *guestLease) candidates() []string {
	peers := slices.Clone(g.voters)
	if g.leader != "" && !slices.Contains(peers, g.leader) {
		peers = append(peers, g.leader)
	}
	if g.answered && len(g.voters) > 0 {
		return peers
	}
	var others []string
	for _, contact := range g.self.GuestState().Trusted {
		if !contact.Witness && !slices.Contains(peers, contact.ID) {
			others = append(others, contact.ID)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	// A handshake may take longer than a renewal, so a peer that is being dialled is asked again.
	slices.SortStableFunc(others, func(a, b string) int { return g.idle(a) - g.idle(b) })
	return append(peers, others[:min(strangers, len(others))]...)
}

// idle is 0 for a peer with a handshake under way, and otherwise 1.
func (g *guestLease) idle(peer string) int {
	if conn := g.conns[peer]; conn != nil && conn.TryLock() {
		defer conn.Unlock()
		if conn.dialing != nil {
			return 0
		}
	}
	return 1
}

// keepOnly closes the connections to all other peers.
func (g *guestLease) keepOnly(peers []string) {
	for peer, conn := range g.conns {
		if !slices.Contains(peers, peer) {
			conn.Lock()
			conn.close()
			conn.Unlock()
			delete(g.conns, peer)
		}
	}
}
