package heartbeat

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// Service carries renewals and nothing else: a line each, asked and answered in turn, on a connection that stays open. The meta leader
// is asked twice a second by every peer there is, and HTTP would be most of what that costs it.
const Service = "shoal/lease"

// longestLine bounds a line, in bytes. Quarantined replicas are the only thing in it that may be many.
const longestLine = 4 << 10

// maxOwed is how many answers a leader may be behind.
const maxOwed = 10

// leaderConn asks the meta leader. It is for one goroutine.
//
// A leader that is slow must not be given more work for that: all peers would begin handshakes with it, break them off and begin anew, and it would
// never catch up. So a handshake and a connection outlive a renewal that is late, as long as the leader's host takes what is sent. If it does not,
// they end: after a cut, they would wait for TCP's next retransmission, for seconds that the lease does not have.
type leaderConn struct {
	link    Link
	longest int // response, if it is more than longestLine
	// older asks by HTTP, as peers of the release before this service understand it. without is such a peer.
	older   *noderpc.Conn
	without string

	peer     string
	dialing  *dialing // nil unless a connection is being made
	conn     net.Conn // nil without one
	answers  *bufio.Reader
	owed     int       // answers
	brief    bool      // the leader has offered it
	briefing *Briefing // of a response that came late: the leader does not repeat it
}

// dialing is a connection that is being made. The rest is known when done is closed.
type dialing struct {
	cancel context.CancelFunc
	done   chan struct{}
	conn   net.Conn
	err    error
}

func (l *leaderConn) close() {
	if l.older != nil {
		l.older.Close()
	}
	if d := l.dialing; d != nil {
		d.cancel()
		<-d.done
		l.dialing, l.conn = nil, d.conn
	}
	l.hangUp()
}

func (l *leaderConn) hangUp() {
	if l.conn != nil {
		_ = l.conn.Close() // nobody waits for its answers
	}
	l.conn, l.owed, l.brief = nil, 0, false
}

// renew asks the leader. ctx has a deadline.
func (l *leaderConn) renew(ctx context.Context, leader string, asked request) (answer, error) {
	if l.peer != leader {
		l.close()
	}
	l.peer = leader
	if l.without == leader {
		return l.renewOlder(ctx, asked)
	}
	got, err := l.askAgain(ctx, asked)
	if errors.Is(err, transport.ErrNoService) {
		l.without = leader
		return l.renewOlder(ctx, asked)
	}
	if err == nil && got.Refused != "" {
		err = errors.New(got.Refused)
	}
	return got.answer, err
}

// askAgain asks once, and once more if the connection was an old one that has broken.
func (l *leaderConn) askAgain(ctx context.Context, asked request) (told, error) {
	kept := l.conn != nil || l.dialing != nil
	got, err := l.ask(ctx, asked)
	if deadline, _ := ctx.Deadline(); err != nil && kept && ctx.Err() == nil && time.Now().Before(deadline) { // a socket notices it before ctx does
		return l.ask(ctx, asked)
	}
	return got, err
}

func (l *leaderConn) renewOlder(ctx context.Context, asked request) (got answer, err error) {
	if err = l.older.Post(ctx, l.peer, renewPath, asked, &got); err != nil {
		l.without = "" // it may be of another version by now
	}
	return got, err
}

// connect waits for a connection, and begins to make one unless that is under way.
func (l *leaderConn) connect(ctx context.Context) error {
	if l.dialing == nil {
		deadline, _ := ctx.Deadline()
		beyond, cancel := context.WithCancel(context.WithoutCancel(ctx))
		d, peer := &dialing{cancel: cancel, done: make(chan struct{})}, l.peer
		l.dialing = d
		go func() {
			defer close(d.done)
			d.conn, d.err = l.link.DialWithin(beyond, peer, Service, time.Until(deadline))
		}()
	}
	d := l.dialing
	select {
	case <-ctx.Done():
		return fmt.Errorf("connect to the meta leader: %w", ctx.Err())
	case <-d.done:
	}
	d.cancel()
	if l.dialing = nil; d.err == nil {
		l.conn, l.answers = d.conn, bufio.NewReaderSize(d.conn, max(longestLine, l.longest))
	}
	return d.err
}

// ask returns the answer to this very question: those to earlier ones say nothing about the lease as of now.
func (l *leaderConn) ask(ctx context.Context, asked request) (got told, err error) {
	if l.conn == nil {
		if err := l.connect(ctx); err != nil {
			return got, err
		}
	}
	if ctx.Err() != nil { // a write that is too late would end the connection
		return got, ctx.Err()
	}
	text, err := asked.appendLine(nil, l.brief)
	if err != nil {
		return got, err
	}
	deadline, _ := ctx.Deadline()
	if err = l.conn.SetDeadline(deadline); err == nil {
		_, err = l.conn.Write(text)
	}
	for l.owed++; err == nil && l.owed > 0; l.owed-- {
		if text, err = l.answers.ReadSlice('\n'); errors.Is(err, os.ErrDeadlineExceeded) && len(text) == 0 && l.onlySlow() {
			return told{}, err
		}
		if err == nil {
			got, err = parseTold(text)
			l.brief, l.briefing = got.Brief, cmp.Or(got.Cluster, l.briefing)
		}
	}
	got.Cluster, l.briefing = l.briefing, nil
	if err != nil {
		l.hangUp()
	}
	return got, err
}

// onlySlow reports whether a leader that is late has all questions on its host.
func (l *leaderConn) onlySlow() bool {
	conn, knows := l.conn.(interface{ Delivered() bool })
	return knows && l.owed < maxOwed && conn.Delivered()
}

// Serve answers on the listener of [Service] until ctx ends.
func (s *Server) Serve(ctx context.Context, listener net.Listener) error {
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("serve leases: %w", err)
		}
		go s.converse(ctx, conn)
	}
}

// converse answers one peer until it has gone, says what is not understood, or ctx ends.
func (s *Server) converse(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	proven, ok := conn.(interface{ PeerID() string })
	if !ok {
		return
	}
	lines := bufio.NewReaderSize(conn, longestLine)
	guest, isGuest := conn.(guestConn)
	isGuest = isGuest && guest.Guest()
	var reply []byte
	var briefed Briefing
	for {
		text, err := lines.ReadSlice('\n')
		if err != nil {
			return
		}
		asked, err := parseRequest(text)
		if err != nil {
			return
		}
		out := told{Brief: true}
		if isGuest {
			if guest.Pace(ctx) != nil {
				return
			}
			out = s.takeGuest(ctx, proven.PeerID(), asked, &briefed)
		} else if out.answer, err = s.take(proven.PeerID(), asked); err != nil {
			out.Refused = err.Error()
		}
		if reply, err = out.appendLine(reply[:0], isBrief(text)); err != nil {
			return
		}
		if _, err := conn.Write(reply); err != nil {
			return
		}
	}
}
