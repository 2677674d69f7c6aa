package sockholder

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"shoal/mesh/dns"
)

const (
	// answerLimit bounds how long a peer that starts waits for what is held for it.
	answerLimit = 5 * time.Second
	// A stand-in that has ended is soon there again. Where there is none, it costs next to nothing to look.
	lookSoon, lookOften, lookSoonFor = 50 * time.Millisecond, 2 * time.Second, 10 * time.Second
)

// Client is what a peer has of its stand-in. Everything works without one, too, for this process alone.
type Client struct {
	path string
	log  *slog.Logger
	// changes has a place after a stand-in has come, or gone.
	changes chan struct{}
	vouched atomic.Bool

	mu     sync.Mutex
	conn   *net.UnixConn     // nil while there is no stand-in
	held   map[string]socket // what a stand-in gets
	names  bool
	renews bool
	guests []net.Conn
}

// Connect takes over what is held for a peer that starts. Without a stand-in, that is nothing.
func Connect(path string, log *slog.Logger) *Client {
	c := &Client{path: path, log: log, held: map[string]socket{}, changes: make(chan struct{}, 1)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.dial(); err != nil {
		return c
	}
	if err := c.takeBack(); err != nil {
		log.Warn("could not take back all sockets that were held during this peer's restart", "error", err)
		c.conn.Close() // Run tries again
		c.conn = nil
	}
	return c
}

func (c *Client) dial() error {
	conn, err := net.DialUnix("unixpacket", nil, &net.UnixAddr{Name: c.path, Net: "unixpacket"})
	if err == nil {
		c.conn = conn
	}
	return err
}

// takeBack gets all that is held.
func (c *Client) takeBack() error {
	if err := errors.Join(c.conn.SetDeadline(time.Now().Add(answerLimit)), send(c.conn, message{Returns: true}, none)); err != nil {
		return err
	}
	for {
		m, with, err := receive(c.conn)
		switch {
		case err != nil:
			return err
		case m.End:
			with.close()
			return c.conn.SetDeadline(time.Time{})
		case m.Holds != "" && with != none:
			c.held[m.Holds] = socket{with, m.Address}
		case m.Guest && with != none:
			guest, err := with.conn()
			with.close()
			if err == nil {
				c.guests = append(c.guests, guest)
			}
		default:
			with.close()
		}
	}
}

// Run gives take the clients that came while there was no peer, and has a stand-in hold everything, also one that comes later, until ctx ends.
func (c *Client) Run(ctx context.Context, take func(net.Conn)) error {
	for _, guest := range c.guests {
		take(guest)
	}
	c.guests = nil
	for ended := time.Now(); ; {
		c.mu.Lock()
		conn := c.conn
		if conn == nil && c.dial() == nil {
			conn = c.conn
			c.tellAll()
			c.changed()
		}
		c.mu.Unlock()
		if conn != nil {
			c.listen(ctx, conn, take)
			ended = time.Now()
		}
		pause := lookOften
		if time.Since(ended) < lookSoonFor {
			pause = lookSoon
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// listen returns when the stand-in has ended, or ctx. The connection stays until this process ends, since that is what it tells.
func (c *Client) listen(ctx context.Context, conn *net.UnixConn, take func(net.Conn)) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) }) // an open socket has one
	defer stop()
	for {
		m, with, err := receive(conn)
		if m.Guest && with != none {
			if guest, err := with.conn(); err == nil {
				take(guest)
			}
		}
		c.takeProbe(conn, m)
		with.close() // this process has its own of what else is held
		if err == nil {
			continue
		}
		if ctx.Err() == nil {
			c.mu.Lock()
			c.conn = nil
			c.mu.Unlock()
			conn.Close()
			c.changed()
		}
		return
	}
}

// tellAll makes known to a stand-in what there is. It may have taken connections meanwhile.
func (c *Client) tellAll() {
	c.tell(message{Returns: true}, none)
	for name, held := range c.held {
		c.tell(message{Holds: name, Address: held.address}, held.descriptor)
	}
	c.tell(message{Names: &c.names}, none)
	c.tell(message{Renews: &c.renews, Pongs: true}, none)
}

// tell sends a message if there is a stand-in. One that cannot be told has ended, which Run notices.
func (c *Client) tell(m message, with descriptor) bool {
	return c.conn != nil && send(c.conn, m, with) == nil
}

// hold keeps a socket for later peers.
func (c *Client) hold(name, address string, of any) error {
	copied, err := duplicate(of)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if before, ok := c.held[name]; ok {
		before.close()
	}
	c.held[name] = socket{copied, address}
	c.tell(message{Holds: name, Address: address}, copied)
	return nil
}

// have returns a socket that was held at this address.
func (c *Client) have(name, address string) (descriptor, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held, ok := c.held[name]
	if ok && held.address != address {
		held.close() // the peer has moved
		delete(c.held, name)
		ok = false
	}
	return held.descriptor, ok
}

// Listen opens the peer's port, or goes on with the one that has stayed open.
func (c *Client) Listen(address string, open func() (net.Listener, error)) (net.Listener, error) {
	if held, ok := c.have(port, address); ok {
		if listener, err := held.listener(); err == nil {
			return listener, nil
		}
	}
	listener, err := Open(address, open)
	if err != nil {
		return nil, err
	}
	if err := c.hold(port, address, listener); err != nil {
		c.log.Warn("the peer port will close while the peer restarts", "error", err)
	}
	return listener, nil
}

// Keep leaves a client, of which nothing was read yet, to the next peer. Without a stand-in it reports false, and the client stays the caller's.
func (c *Client) Keep(conn *net.TCPConn) bool {
	copied, err := duplicate(conn)
	if err != nil {
		return false
	}
	defer copied.close()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tell(message{Guest: true}, copied)
}

// Sockets is dns.OpenSockets.
func (c *Client) Sockets(at netip.AddrPort) (net.PacketConn, net.Listener, error) {
	udp, ok := c.have(namesUDP, at.String())
	tcp, too := c.have(namesTCP, at.String())
	if ok && too {
		return nameSockets(udp, tcp)
	}
	packets, streams, err := dns.Listen(at)
	if errors.Is(err, unix.EADDRINUSE) && yields(at.String()) {
		packets, streams, err = dns.Listen(at)
	}
	if err != nil {
		return nil, nil, err
	}
	if err := errors.Join(c.hold(namesUDP, at.String(), packets), c.hold(namesTCP, at.String(), streams)); err != nil {
		c.log.Warn("DNS will not be served while the peer restarts", "error", err)
	}
	return packets, streams, nil
}

// AnswersNames says whether this process answers for names.
func (c *Client) AnswersNames(yes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.names = yes
	c.tell(message{Names: &yes}, none)
}

// RenewsLease says that this process renews the lease of its host, from now on until it ends.
func (c *Client) RenewsLease() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.renews {
		c.renews = true
		c.tell(message{Renews: &c.renews, Pongs: true}, none)
	}
}

// Forget has the stand-in let go of everything, for a program that does not ask it.
func (c *Client) Forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tell(message{Forget: true}, none)
}

// Close lets go of everything, as the end of the process does: a peer that is not to come back, or not in this process.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
	for name, held := range c.held {
		held.close()
		delete(c.held, name)
	}
}
