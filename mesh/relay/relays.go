package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

const (
	// callTimeout bounds how long a caller may take to say whom it wants.
	callTimeout = 5 * time.Second
	// keepAlive holds the entry in the NAT's table, and notices an end that is gone.
	keepAlive = 5 * time.Second
	// window is how much of one connection may be on its way: 1 MiB in 50 ms are 20 MiB/s.
	window = 1 << 20
)

// Relay lets peers be at home here, and leads others to them.
type Relay struct {
	Log *slog.Logger

	mu     sync.Mutex
	guests map[string]*yamux.Session // by peer ID
}

// identified is a connection whose caller is known.
type identified interface{ PeerID() string }

// serveHomes takes the connections of peers that want to be at home here.
func (r *Relay) serveHomes(ctx context.Context, homes net.Listener) error {
	return Accept(ctx, homes, func(conn net.Conn) {
		caller, ok := conn.(identified)
		if !ok || caller.PeerID() == "" {
			_ = conn.Close()
			return
		}
		session, err := yamux.Client(conn, multiplexing())
		if err != nil {
			r.Log.Warn("cannot relay for a peer", "peer", caller.PeerID(), "error", err)
			_ = conn.Close()
			return
		}
		r.keep(caller.PeerID(), session)
	})
}

// keep holds a session until it ends. One that comes back takes the place of what was left of it.
func (r *Relay) keep(peerID string, session *yamux.Session) {
	r.mu.Lock()
	if r.guests == nil {
		r.guests = map[string]*yamux.Session{}
	}
	before := r.guests[peerID]
	r.guests[peerID] = session
	r.mu.Unlock()
	if before != nil {
		_ = before.Close()
	}
	r.Log.Debug("relaying for a peer", "peer", peerID)
	// Only the relay opens streams. Each that the other end opened would buffer a window of data that is never read.
	_, _ = session.Accept()
	_ = session.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.guests[peerID] == session {
		delete(r.guests, peerID)
	}
}

// serveCalls leads callers to the peers that are at home here.
func (r *Relay) serveCalls(ctx context.Context, calls net.Listener) error {
	return Accept(ctx, calls, func(conn net.Conn) {
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(callTimeout)); err != nil {
			return
		}
		wanted, err := readCall(conn)
		if err != nil {
			r.Log.Debug("cannot read a relay request", "from", conn.RemoteAddr(), "error", err)
			return
		}
		if caller, is := conn.(interface{ Guest() bool }); is && caller.Guest() && wanted.kind != connection {
			return // guests take no part in gossip
		}
		guest, err := r.lead(wanted)
		answer := leads
		if err != nil {
			answer = notAtHome
		}
		if _, failed := conn.Write([]byte{answer}); failed != nil || err != nil {
			if guest != nil {
				_ = guest.Close()
			}
			return
		}
		defer guest.Close()
		if conn.SetDeadline(time.Time{}) == nil {
			Join(conn, guest)
		}
	})
}

var errNotHere = errors.New("this peer does not relay for that peer")

// lead opens a way to a guest.
func (r *Relay) lead(wanted call) (net.Conn, error) {
	r.mu.Lock()
	session := r.guests[wanted.to]
	r.mu.Unlock()
	if session == nil {
		return nil, errNotHere
	}
	hello, err := wanted.encode()
	if err != nil {
		return nil, err
	}
	opened, err := session.Open()
	if err != nil {
		return nil, fmt.Errorf("%w any more: %w", errNotHere, err)
	}
	if _, err := opened.Write(hello); err != nil {
		_ = opened.Close()
		return nil, err
	}
	return stream{opened}, nil
}

// Join copies both ways until one end is closed or broken, and closes both.
func Join(a, b net.Conn) {
	var both sync.WaitGroup
	for _, way := range [][2]net.Conn{{a, b}, {b, a}} {
		both.Go(func() {
			// What broke it shows at both ends, which are closed here.
			_, _ = io.Copy(way[0], way[1])
			_ = a.Close()
			_ = b.Close()
		})
	}
	both.Wait()
}

// Accept serves each connection in a goroutine of its own until ctx ends. It closes them then, and returns when they are done.
func Accept(ctx context.Context, listener net.Listener, serve func(net.Conn)) error {
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	var all sync.WaitGroup
	defer all.Wait()
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		all.Go(func() {
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			serve(conn)
		})
	}
}

// Run serves both until ctx ends.
func (r *Relay) Run(ctx context.Context, homes, calls net.Listener) error {
	failed := make(chan error, 1)
	go func() { failed <- r.serveHomes(ctx, homes) }()
	return errors.Join(r.serveCalls(ctx, calls), <-failed)
}

// multiplexing is how a peer and its home share one connection.
func multiplexing() *yamux.Config {
	config := yamux.DefaultConfig()
	config.KeepAliveInterval, config.MaxStreamWindowSize = keepAlive, window
	config.LogOutput = io.Discard // the ends of a session say why it ended
	return config
}
