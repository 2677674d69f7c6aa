package renewal

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"shoal/peer/link"
	"shoal/peer/nodecall"
)

// Service carries renewals and nothing else: a JSON document per line, asked and answered in turn, on a connection that stays open. The meta leader
// is asked twice a second by every peer there is, and HTTP would be most of what that costs it.
const Service = "shoal/lease"

// longestLine bounds a line, in bytes. Quarantined replicas are the only thing in it that may be many.
const longestLine = 4 << 10

// told is a line of the leader's: an answer, or why there is none.
type told struct {
	answer
	Refused string `json:"refused,omitempty"`
}

// line asks the meta leader. It is for one goroutine.
type line struct {
	link Link
	// older asks by HTTP, as peers of the release before this service understand it. without is such a peer.
	older   *nodecall.Line
	without string

	peer    string
	conn    net.Conn // nil without one
	answers *bufio.Reader
}

func (l *line) close() {
	l.older.Close()
	if l.conn != nil {
		_ = l.conn.Close() // nothing is under way
		l.conn = nil
	}
}

// renew asks once, and once more if the connection was an old one that has broken. ctx has a deadline.
func (l *line) renew(ctx context.Context, leader string, asked request) (answer, error) {
	if l.peer != leader {
		l.close()
	}
	l.peer = leader
	if l.without == leader {
		return l.renewOlder(ctx, asked)
	}
	kept := l.conn != nil
	got, err := l.ask(ctx, asked)
	if err != nil && kept && ctx.Err() == nil {
		got, err = l.ask(ctx, asked)
	}
	if errors.Is(err, link.ErrNoService) {
		l.without = leader
		return l.renewOlder(ctx, asked)
	}
	if err == nil && got.Refused != "" {
		err = errors.New(got.Refused)
	}
	return got.answer, err
}

func (l *line) renewOlder(ctx context.Context, asked request) (got answer, err error) {
	if err = l.older.Post(ctx, l.peer, renewPath, asked, &got); err != nil {
		l.without = "" // it may be of another version by now
	}
	return got, err
}

// ask makes a connection if there is none. An error ends it, also a late answer: after a cut, an old connection would wait for TCP's next
// retransmission, for seconds that the lease does not have.
func (l *line) ask(ctx context.Context, asked request) (got told, err error) {
	if l.conn == nil {
		conn, err := l.link.Dial(ctx, l.peer, Service)
		if err != nil {
			return got, err
		}
		l.conn, l.answers = conn, bufio.NewReaderSize(conn, longestLine)
	}
	defer func() {
		if err != nil {
			_ = l.conn.Close()
			l.conn = nil
		}
	}()
	deadline, _ := ctx.Deadline()
	if err := l.conn.SetDeadline(deadline); err != nil {
		return got, err
	}
	if err := writeLine(l.conn, asked); err != nil {
		return got, err
	}
	text, err := l.answers.ReadSlice('\n')
	if err != nil {
		return got, err
	}
	return got, json.Unmarshal(text, &got)
}

func writeLine(conn net.Conn, content any) error {
	text, err := json.Marshal(content)
	if err != nil {
		return err
	}
	_, err = conn.Write(append(text, '\n'))
	return err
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
	for {
		text, err := lines.ReadSlice('\n')
		if err != nil {
			return
		}
		var asked request
		if json.Unmarshal(text, &asked) != nil {
			return
		}
		var out told
		if out.answer, err = s.take(proven.PeerID(), asked); err != nil {
			out.Refused = err.Error()
		}
		if writeLine(conn, out) != nil {
			return
		}
	}
}
