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

	"shoal/internal/rules/nodehealth"
)

// Service carries only renewals: one line per request and response, in turn, on a connection that stays open. Every node calls the meta leader
// twice a second, and HTTP would be most of the cost.
const Service = "shoal/lease"

// longestLine is the maximum size of a line, in bytes. Only the list of quarantined replicas can make a line long.
const longestLine = 4 << 10

// maxOwed is the number of outstanding responses at which the connection is replaced.
const maxOwed = 10

// errSlow marks the timeout of a request that the peer's host has received.
var errSlow = errors.New("the peer is slow to respond")

// leaderConn sends renewals to one peer, usually the meta leader. It is not safe for concurrent use.
//
// A slow leader must not get more work for being slow: if all nodes abandoned their handshakes and began new ones, the leader would never
// catch up. So a handshake and a connection survive a renewal's timeout, as long as the leader's host acknowledges the data at the TCP
// level. Otherwise the connection is closed: after an outage, TCP's retransmission backoff could exceed the lease.
type leaderConn struct {
	link    Link
	longest int // limit of a response, if it is more than longestLine

	peer     string
	dialing  *dialing // nil unless a dial is in progress
	conn     net.Conn // nil while disconnected
	answers  *bufio.Reader
	owed     int       // responses that are outstanding
	brief    bool      // the leader has responded on this connection, so it has a health record to repeat
	briefing *Briefing // from a late response; kept because the leader does not repeat it
	// health is the record of the last request on this connection.
	health *nodehealth.Report
	// relayedTo is the leader to which the peer relayed the last successful renewal, "" if the peer granted it.
	relayedTo string
}

// dialing is a dial in progress. conn and err are valid once done is closed.
type dialing struct {
	cancel context.CancelFunc
	done   chan struct{}
	conn   net.Conn
	err    error
}

func (l *leaderConn) close() {
	if d := l.dialing; d != nil {
		d.cancel()
		<-d.done
		l.dialing = nil
		l.conn = d.conn
	}
	l.hangUp()
}

func (l *leaderConn) hangUp() {
	if l.conn != nil {
		_ = l.conn.Close() // its outstanding responses are of no use
	}
	l.conn = nil
	l.owed = 0
	l.brief = false
}

// renew sends one renewal to a peer. ctx has a deadline.
func (l *leaderConn) renew(ctx context.Context, leader string, asked request) (answer, error) {
	if l.peer != leader {
		l.close()
	}
	l.peer = leader
	l.relayedTo = ""
	got, err := l.askAgain(ctx, asked)
	l.relayedTo = got.Leader
	return got.answer, cmp.Or(err, got.err())
}

// askAgain sends a request, and repeats it if it failed on a connection from an earlier renewal.
func (l *leaderConn) askAgain(ctx context.Context, asked request) (told, error) {
	kept := l.conn != nil || l.dialing != nil
	got, err := l.ask(ctx, asked)
	if err != nil && kept && hasTime(ctx) {
		return l.ask(ctx, asked)
	}
	return got, err
}

// hasTime reports whether the deadline of ctx is still ahead. ctx.Err alone does not tell: a socket may time out before ctx does.
func hasTime(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return ctx.Err() == nil && time.Now().Before(deadline)
}

// connect waits for a connection. It starts a dial unless one is in progress.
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
	l.dialing = nil
	if d.err == nil {
		l.conn = d.conn
		l.answers = bufio.NewReaderSize(d.conn, max(longestLine, l.longest))
	}
	return d.err
}

// ask sends a request and returns its response. Late responses to earlier requests are skipped: the node would count its lease from a later
// time than the leader does.
func (l *leaderConn) ask(ctx context.Context, asked request) (got told, err error) {
	if l.conn == nil {
		if err := l.connect(ctx); err != nil {
			return got, err
		}
	}
	if ctx.Err() != nil { // a write after the deadline would break the connection
		return got, ctx.Err()
	}
	text, err := asked.appendLine(nil, l.brief && asked.Health == l.health)
	if err != nil {
		return got, err
	}
	l.health = asked.Health
	deadline, _ := ctx.Deadline()
	if err = l.conn.SetDeadline(deadline); err == nil {
		_, err = l.conn.Write(text)
	}
	for l.owed++; err == nil && l.owed > 0; l.owed-- {
		if text, err = l.answers.ReadSlice('\n'); errors.Is(err, os.ErrDeadlineExceeded) && len(text) == 0 && l.onlySlow() {
			return told{}, fmt.Errorf("%w: %w", errSlow, err)
		}
		if err == nil {
			got, err = parseTold(text)
			l.brief = true
			l.briefing = cmp.Or(got.Cluster, l.briefing)
		}
	}
	got.Cluster = l.briefing
	l.briefing = nil
	if err != nil {
		l.hangUp()
	}
	return got, err
}

// onlySlow reports whether the leader is slow rather than unreachable: its host has acknowledged all requests.
func (l *leaderConn) onlySlow() bool {
	conn, knows := l.conn.(interface{ Delivered() bool })
	return knows && l.owed < maxOwed && conn.Delivered()
}

// Serve responds on the listener of [Service] until ctx ends.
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

// converse serves one connection until it is closed, a line is malformed, or ctx ends.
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
	var health *nodehealth.Report
	for {
		text, err := lines.ReadSlice('\n')
		if err != nil {
			return
		}
		asked, err := parseRequest(text)
		if err != nil {
			return
		}
		if isBrief(text) {
			asked.Health = health
		}
		health = asked.Health
		var out told
		if isGuest {
			if guest.Pace(ctx) != nil {
				return
			}
			out = s.takeGuest(ctx, proven.PeerID(), asked, &briefed)
		} else {
			out = s.take(ctx, proven.PeerID(), asked)
		}
		if reply, err = out.appendLine(reply[:0], isBrief(text)); err != nil {
			return
		}
		if _, err := conn.Write(reply); err != nil {
			return
		}
	}
}
