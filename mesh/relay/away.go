package relay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// asked is how many peers are asked at most for one that leads to another.
	asked = 8
	// askNext is after how long without an answer the next one is asked too.
	askNext = 300 * time.Millisecond
)

// Away connects to peers that are at home at others.
type Away struct {
	ID   string
	Self netip.AddrPort // in gossip
	// Dial connects to a service of a peer. Relays are the live peers to which one can connect, this one among them if it is one.
	Dial   func(ctx context.Context, peerID, service string) (net.Conn, error)
	Relays func() []string
	// Here is who is at home at this peer.
	Here *Relay
	// Direct is nil unless this peer is a full peer behind NAT.
	Direct *Direct

	mu    sync.Mutex
	conns map[*ledConn]struct{}
}

// Connect connects to the port of a peer.
func (a *Away) Connect(ctx context.Context, peerID string) (net.Conn, error) {
	if conn := a.Direct.connect(ctx, peerID); conn != nil {
		return conn, nil
	}
	relays := Order(peerID, a.Relays())
	relays = relays[:min(asked, len(relays))]
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		conn net.Conn
		err  error
	}
	answers := make(chan answer)
	failed, waiting := []error{fmt.Errorf("no peer relays to %s", peerID)}, 0
	for {
		var next <-chan time.Time
		if len(relays) > 0 {
			relay := relays[0]
			relays, waiting = relays[1:], waiting+1
			go func() {
				conn, err := a.through(ctx, relay, connection, peerID)
				select {
				case answers <- answer{conn, err}:
				case <-ctx.Done():
					if conn != nil {
						_ = conn.Close()
					}
				}
			}()
			next = time.After(askNext)
		}
		if waiting == 0 {
			return nil, errors.Join(failed...)
		}
		select {
		case got := <-answers:
			waiting--
			if got.err == nil {
				return got.conn, nil
			}
			failed = append(failed, got.err)
		case <-next:
		case <-ctx.Done():
			return nil, errors.Join(append(failed, ctx.Err())...)
		}
	}
}

// through connects to a peer through a certain other one.
func (a *Away) through(ctx context.Context, relay string, what kind, peerID string) (net.Conn, error) {
	wanted := call{kind: what, to: peerID, from: a.Self}
	if relay == a.ID {
		return a.Here.lead(wanted)
	}
	hello, err := wanted.encode()
	if err != nil {
		return nil, err
	}
	conn, err := a.Dial(ctx, relay, CallService)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	answer := []byte{0}
	if _, err = conn.Write(hello); err == nil {
		_, err = conn.Read(answer)
	}
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err == nil && answer[0] != leads {
		err = fmt.Errorf("through peer %s: %w", relay, errNotHere)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	led := &ledConn{Conn: conn, relay: relay, call: wanted, from: a}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conns == nil {
		a.conns = map[*ledConn]struct{}{}
	}
	a.conns[led] = struct{}{}
	return led, nil
}

// Lost ends the connections that led through a peer which is gone.
func (a *Away) Lost(relay string) {
	a.end(func(conn *ledConn) bool { return conn.relay == relay })
}

// Bypassed ends the relayed connections to a peer that has a direct path now. Those of raft and of volumes would otherwise never use that path.
func (a *Away) Bypassed(peerID string) {
	a.end(func(conn *ledConn) bool { return conn.call.to == peerID && conn.call.kind == connection })
}

func (a *Away) end(matches func(*ledConn) bool) {
	a.mu.Lock()
	var lost []*ledConn
	for conn := range a.conns {
		if matches(conn) {
			lost = append(lost, conn)
		}
	}
	a.mu.Unlock()
	for _, conn := range lost {
		_ = conn.Close()
	}
}

// ledConn is a connection that leads through another peer.
type ledConn struct {
	net.Conn
	relay string
	call  call
	from  *Away
}

// Close implements net.Conn.
func (c *ledConn) Close() error {
	c.from.mu.Lock()
	delete(c.from.conns, c)
	c.from.mu.Unlock()
	return c.Conn.Close()
}
