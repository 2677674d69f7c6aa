package relay

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/yamux"

	"shoal/internal/background"
)

const (
	// homes is at how many others a peer is at home: with two, one may die and nothing is lost but its connections.
	homes = 2
	// homeAgain is the delay before the next search for a home, while there are too few.
	homeAgain = time.Second
)

// Home keeps a peer reachable to which nobody can connect.
type Home struct {
	ID string
	// Dial connects to a service of a peer. Relays are the live peers to which one can connect.
	Dial   func(ctx context.Context, peerID, service string) (net.Conn, error)
	Relays func() []string
	// Take gets connections as if they had come to the port, Packets gossip packets.
	Take    func(net.Conn)
	Packets *Packets
	Log     *slog.Logger

	mu   sync.Mutex
	open map[string]*yamux.Session
}

// Run is at home at others until ctx ends.
func (h *Home) Run(ctx context.Context) error {
	h.open = map[string]*yamux.Session{}
	ctx, sessions := background.New(ctx)
	defer sessions.Stop()
	for {
		if h.settle(ctx, &sessions.WaitGroup) == 0 && ctx.Err() == nil {
			h.Log.Warn("no other peer relays to this peer, so it is unreachable: at least one peer must accept inbound connections")
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(homeAgain):
		}
	}
}

// settle is at home at the first in order that take this peer in, and leaves those that are not among them any more. It returns at how many.
func (h *Home) settle(ctx context.Context, sessions *sync.WaitGroup) int {
	chosen := map[string]bool{}
	for _, relay := range Order(h.ID, h.Relays()) {
		if len(chosen) == homes {
			break
		}
		if relay == h.ID {
			continue
		}
		h.mu.Lock()
		_, here := h.open[relay]
		h.mu.Unlock()
		if here || h.enter(ctx, relay, sessions) {
			chosen[relay] = true
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for relay, session := range h.open {
		if !chosen[relay] && len(chosen) == homes {
			_ = session.Close()
		}
	}
	return len(chosen)
}

func (h *Home) enter(ctx context.Context, relay string, sessions *sync.WaitGroup) bool {
	conn, err := h.Dial(ctx, relay, HomeService)
	if err != nil {
		h.Log.Debug("a peer refuses to relay for this peer", "peer", relay, "error", err)
		return false
	}
	session, err := yamux.Server(conn, multiplexing())
	if err != nil {
		_ = conn.Close()
		return false
	}
	h.mu.Lock()
	h.open[relay] = session
	h.mu.Unlock()
	sessions.Go(func() {
		stop := context.AfterFunc(ctx, func() { _ = session.Close() })
		defer stop()
		for {
			accepted, err := session.Accept()
			if err != nil {
				h.mu.Lock()
				defer h.mu.Unlock()
				delete(h.open, relay)
				return
			}
			go h.receive(stream{accepted})
		}
	})
	return true
}

// receive takes in what a peer leads here.
func (h *Home) receive(conn net.Conn) {
	c, err := readCall(conn)
	switch {
	case err != nil:
		_ = conn.Close()
	case c.kind == connection:
		h.Take(conn)
	default:
		defer conn.Close()
		h.Packets.receive(conn, c.from)
	}
}

// writePacket sends a packet behind its length, in one write.
func writePacket(w io.Writer, b []byte) error {
	if len(b) > largestPacket {
		return fmt.Errorf("a packet of %d bytes is too large", len(b))
	}
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	return err
}

// largestPacket is that of UDP.
const largestPacket = 1<<16 - 1

func readPacket(r io.Reader) ([]byte, error) {
	var length [2]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	b := make([]byte, binary.BigEndian.Uint16(length[:]))
	_, err := io.ReadFull(r, b)
	return b, err
}

// packet is one that came through another peer.
type packet struct {
	bytes []byte
	from  netip.AddrPort
}
