package stream

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"shoal/mesh/membership"
	"shoal/peer/state/feed"
)

const (
	heartbeatEvery = time.Second
	// hubLinger is how long a server without guests keeps following the store.
	hubLinger = time.Minute

	// A guest spends tokens: one for a request, more for the work that the request causes, and attachCost for a connection. The feeder stops
	// reading from a guest that has none left.
	tokensPerSecond, tokenBurst, attachCost = 100, 2000, 200
	entriesScannedPerToken, itemsPerToken   = 2000, 50
)

// Roster is *roster.Roster.
type Roster interface {
	Known() <-chan struct{}
	Members() []membership.Member
	Member(peerID string) (membership.Member, bool)
	Subscribe(ctx context.Context) <-chan membership.Event
}

// Server is a feeder. It follows nothing until a guest attaches.
type Server struct {
	Host   feed.Source
	Roster Roster
	// NodeOf returns the node name of the guest at the other end of a connection, or false if that is no guest.
	NodeOf func(net.Conn) (string, bool)
	// Own is told of an attached guest's pods before the guest is, so that the API's authorizer does not lag behind the stream. When the stream
	// ends, all are gone. It may be nil.
	Own func(node string, pod feed.Object, gone bool)
	Log *slog.Logger

	running sync.WaitGroup

	mu     sync.Mutex
	hub    *hub
	guests map[string]*guest // by node name
}

// guest outlasts its connections until its tokens have refilled.
type guest struct {
	tokens  *rate.Limiter
	session *session // nil if it has none
}

// Serve feeds the guests that connect, until ctx is canceled. It closes the listener.
func (s *Server) Serve(ctx context.Context, listener net.Listener) error {
	s.guests = map[string]*guest{}
	ctx, cancel := context.WithCancel(ctx)
	defer s.running.Wait()
	defer cancel()
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if conn != nil {
				_ = conn.Close()
			}
			return nil
		}
		if err != nil {
			return err
		}
		s.running.Go(func() { s.attach(ctx, conn) })
	}
}

// attach serves a connection. It replaces the guest's previous one, whose end the feeder may not have noticed.
func (s *Server) attach(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	node, ok := s.NodeOf(conn)
	if !ok || node == "" {
		return
	}
	s.mu.Lock()
	g := s.guests[node]
	if g == nil {
		g = &guest{tokens: rate.NewLimiter(tokensPerSecond, tokenBurst)}
		s.guests[node] = g
	}
	if !g.tokens.AllowN(time.Now(), attachCost) {
		s.mu.Unlock()
		s.Log.Debug("a guest connects to the feed too often", "guest", node)
		return
	}
	if s.hub == nil {
		h := newHub(ctx, s)
		s.hub = h
		s.running.Go(func() { s.beat(h) })
	}
	previous, next := g.session, newSession(s.hub, node, conn, g.tokens)
	g.session = next
	s.mu.Unlock()

	if previous != nil {
		previous.end(errReplaced)
		<-previous.done
	}
	if err := next.run(); errors.Is(err, errMalformed) || errors.Is(err, errNotReading) {
		s.Log.Warn("closed a guest's feed", "guest", node, "error", err)
	} else {
		s.Log.Debug("a guest's feed ended", "guest", node, "error", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if g.session == next {
		g.session = nil
	}
}

// beat asks the sessions for heartbeats, and stops the hub when it has had no guest for hubLinger.
func (s *Server) beat(h *hub) {
	defer h.stop()
	ticker := time.NewTicker(heartbeatEvery)
	defer ticker.Stop()
	var scouts scouts
	for used := time.Now(); ; {
		select {
		case <-h.ctx.Done():
			return
		case <-ticker.C:
		}
		s.mu.Lock()
		var sessions []*session
		for node, g := range s.guests {
			if g.session != nil {
				used = time.Now()
				sessions = append(sessions, g.session)
			} else if g.tokens.Tokens() >= tokenBurst {
				delete(s.guests, node)
			}
		}
		told := scouts.next(h.isolated.Load(), len(sessions))
		for i, at := range rand.Perm(len(sessions)) {
			sessions[at].heartbeat(i < told)
		}
		if time.Since(used) > hubLinger {
			s.hub = nil
			s.mu.Unlock()
			return
		}
		s.mu.Unlock()
	}
}
