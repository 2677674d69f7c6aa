package relay

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"shoal/internal/background"
	"shoal/internal/sleep"
)

const (
	// directEvery is how often a direct path is checked, and directRarely the longest pause between attempts to find one.
	directEvery, directRarely = 500 * time.Millisecond, 30 * time.Second
	// directGrace is how long a path may fail before it is given up. It does not run while the neighbor's peer is down: the neighbor's tunnel
	// keeps the path, and cannot be changed until the peer is back.
	directGrace = 5 * time.Second
	// directConnect bounds a direct connection attempt, after which a relay is used.
	directConnect = 500 * time.Millisecond
	// unknownFor is how long a saved path is kept to a peer that gossip does not know.
	unknownFor = 10 * time.Minute
)

// Neighbor is another full peer.
type Neighbor struct {
	ID string
	// Address is its peer port in its own network. It is invalid unless the peer is behind NAT.
	Address netip.AddrPort
	Alive   bool
	// Reaches says that it has a direct path to this peer.
	Reaches bool
}

// Probe is a connection to a neighbor's DirectService.
type Probe interface {
	net.Conn
	// Stalled reports whether the other host has stopped acknowledging. Its kernel acknowledges also while its peer is paused or overloaded.
	Stalled() bool
}

// Direct finds and watches the direct paths of a peer behind NAT to other such peers. It keeps one connection to each, which carries gossip packets.
// Many networks use the same private addresses, so only the key at an address proves a path.
type Direct struct {
	Self      netip.AddrPort // in gossip
	Neighbors func() []Neighbor
	// Probe connects to DirectService at an address, and fails unless the given peer is there. Dial opens a plain connection.
	Probe func(ctx context.Context, peerID string, address netip.AddrPort) (Probe, error)
	Dial  func(ctx context.Context, address string) (net.Conn, error)
	// Changed is called after Verified has changed. Opened is called when a path works again, and Stalled when it has stopped working.
	Changed func()
	Opened  func(peerID string)
	Stalled func(address netip.Addr)
	Log     *slog.Logger

	mu    sync.Mutex
	paths map[string]*path
}

// path is a possible direct path. Direct's mutex guards the fields that change.
type path struct {
	id      string
	address netip.AddrPort
	packets chan []byte
	retry   chan struct{}
	stop    context.CancelFunc // nil until it is watched

	verified, open bool
	// downAt is when gossip last did not have the neighbor alive, and knownAt when it last had the neighbor at all.
	downAt, knownAt time.Time
}

func (d *Direct) add(id string, address netip.AddrPort) *path {
	if d.paths == nil {
		d.paths = map[string]*path{}
	}
	d.paths[id] = &path{id: id, address: address, packets: make(chan []byte, backlog), retry: make(chan struct{}, 1), knownAt: time.Now()}
	return d.paths[id]
}

// Resume starts with the Verified of the last run, so that a restart changes no path.
func (d *Direct) Resume(verified map[string]netip.AddrPort) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, address := range verified {
		d.add(id, address).verified = true
	}
}

// Verified returns the addresses of the direct paths, by peer ID.
func (d *Direct) Verified() map[string]netip.AddrPort {
	d.mu.Lock()
	defer d.mu.Unlock()
	verified := map[string]netip.AddrPort{}
	for id, p := range d.paths {
		if p.verified {
			verified[id] = p.address
		}
	}
	return verified
}

// Run watches the paths until ctx ends.
func (d *Direct) Run(ctx context.Context) error {
	ctx, watchers := background.New(ctx)
	defer watchers.Stop()
	for {
		if d.follow(ctx, d.Neighbors(), &watchers.WaitGroup) {
			d.Changed()
		}
		if sleep.For(ctx, directEvery) != nil {
			return nil
		}
	}
}

// follow keeps one path for each neighbor with an address, and reports whether it has removed a verified one.
func (d *Direct) follow(ctx context.Context, neighbors []Neighbor, watchers *sync.WaitGroup) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	known := map[string]Neighbor{}
	for _, n := range neighbors {
		known[n.ID] = n
		if d.paths[n.ID] == nil && n.Address.IsValid() {
			d.add(n.ID, n.Address)
		}
	}
	for id, p := range d.paths {
		n, isKnown := known[id]
		if p.stop == nil {
			var watching context.Context
			watching, p.stop = context.WithCancel(ctx)
			watchers.Go(func() { d.watch(watching, p) })
		}
		if isKnown {
			p.knownAt = now
		}
		if !n.Alive {
			p.downAt = now
		}
		if n.Alive && n.Reaches && !p.verified {
			select {
			case p.retry <- struct{}{}:
			default:
			}
		}
		if isKnown && n.Address != p.address || now.Sub(p.knownAt) > unknownFor {
			p.stop()
			delete(d.paths, id)
			changed = changed || p.verified
		}
	}
	return changed
}

// watch keeps a connection on a path until ctx ends.
func (d *Direct) watch(ctx context.Context, p *path) {
	pause := sleep.Backoff{First: directEvery, Max: directRarely}
	for failing := time.Now(); ctx.Err() == nil; {
		conn, err := d.open(ctx, p)
		if err == nil {
			if d.setOpen(p, true) {
				d.Log.Info("a peer behind NAT is reachable without a relay", "peer", p.id, "address", p.address)
				d.Changed()
			}
			d.Opened(p.id)
			stalled := d.carry(ctx, p, conn)
			d.setOpen(p, false)
			if stalled {
				d.Stalled(p.address.Addr())
			}
			failing = time.Now()
		}
		verified, expired := d.expire(p, failing)
		if expired {
			d.Log.Warn("a peer behind NAT is reachable only through a relay again", "peer", p.id, "address", p.address, "error", err)
			d.Changed()
		}
		if verified {
			pause.Reset()
		}
		select {
		case <-ctx.Done():
		case <-p.retry:
		case <-time.After(pause.Next()):
		}
	}
}

// setOpen reports whether the path is new.
func (d *Direct) setOpen(p *path, open bool) (isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	isNew = !p.verified
	p.open = open
	p.verified = true
	return isNew
}

// expire gives up a path that has failed for directGrace.
func (d *Direct) expire(p *path, failing time.Time) (verified, expired bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	expired = p.verified && min(time.Since(failing), time.Since(p.downAt)) > directGrace
	p.verified = p.verified && !expired
	return p.verified, expired
}

// open waits for the neighbor's response, because a TLS client learns of a refusal only when it reads.
func (d *Direct) open(ctx context.Context, p *path) (Probe, error) {
	hello, err := call{kind: packets, to: p.id, from: d.Self}.encode()
	if err != nil {
		return nil, err
	}
	conn, err := d.Probe(ctx, p.id, p.address)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(callTimeout)) // fails only on a closed connection, as the write then does
	if _, err = conn.Write(hello); err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// carry sends gossip packets until the connection fails, and closes it. Empty packets give the other host something to acknowledge.
func (d *Direct) carry(ctx context.Context, p *path, conn Probe) (stalled bool) {
	defer conn.Close()
	check := time.NewTicker(directEvery)
	defer check.Stop()
	for {
		var b []byte
		select {
		case <-ctx.Done():
			return false
		case b = <-p.packets:
		case <-check.C:
			if conn.Stalled() {
				return true
			}
		}
		if conn.SetDeadline(time.Now().Add(callTimeout)) != nil || writePacket(conn, b) != nil {
			return false
		}
	}
}

// Serve receives the gossip packets of neighbors until ctx ends.
func (d *Direct) Serve(ctx context.Context, listener net.Listener, received *Packets) error {
	return Accept(ctx, listener, func(conn net.Conn) {
		defer conn.Close()
		c, err := readCall(conn)
		if err == nil {
			_, err = conn.Write([]byte{leads})
		}
		if err == nil {
			received.receive(conn, c.from)
		}
	})
}

// send reports whether a gossip packet takes a direct path. d may be nil.
func (d *Direct) send(peerID string, b []byte) bool {
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.paths[peerID]; p != nil && p.open {
		select {
		case p.packets <- b:
			return true
		default:
		}
	}
	return false
}

// connect returns nil unless a direct path leads to a peer's port. The caller's TLS handshake proves the peer. d may be nil.
func (d *Direct) connect(ctx context.Context, peerID string) net.Conn {
	if d == nil {
		return nil
	}
	address, verified := d.Verified()[peerID]
	if !verified {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, directConnect)
	defer cancel()
	conn, err := d.Dial(ctx, address.String())
	if err != nil {
		return nil
	}
	return conn
}
