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
	// responseTimeout bounds the wait for a response from the holder, such as the handover of its sockets to a starting peer.
	responseTimeout = 5 * time.Second
	// The client redials every fastRedial for fastRedialPeriod after it lost the holder, which usually restarts quickly. After that it
	// redials every slowRedial, which costs almost nothing on a host without a holder.
	fastRedial, slowRedial, fastRedialPeriod = 50 * time.Millisecond, 2 * time.Second, 10 * time.Second
)

// Client is a peer's connection to its socket holder. It also works without a holder, but the sockets then close with this process.
type Client struct {
	path string
	log  *slog.Logger
	// changes signals that a holder has connected or disconnected.
	changes chan struct{}
	vouched atomic.Bool

	mu        sync.Mutex
	conn      *net.UnixConn     // nil while there is no holder
	held      map[string]socket // the sockets to pass to every holder
	servesDNS bool
	renews    bool
	clients   []net.Conn
}

// Connect connects a starting peer to the holder at path, and takes over the held sockets and connections. It also succeeds without a holder.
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

// takeBack receives all held sockets and the waiting client connections.
func (c *Client) takeBack() error {
	if err := errors.Join(c.conn.SetDeadline(time.Now().Add(responseTimeout)), send(c.conn, message{Returns: true}, none)); err != nil {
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
			client, err := with.conn()
			with.close()
			if err == nil {
				c.clients = append(c.clients, client)
			}
		default:
			with.close()
		}
	}
}

// Run passes the clients that connected while the peer was down to take. Until ctx is done, it then keeps a holder supplied with
// this peer's sockets, including a holder that starts later.
func (c *Client) Run(ctx context.Context, take func(net.Conn)) error {
	for _, client := range c.clients {
		take(client)
	}
	c.clients = nil
	for ended := time.Now(); ; {
		c.mu.Lock()
		conn := c.conn
		if conn == nil && c.dial() == nil {
			conn = c.conn
			c.sendState()
			c.changed()
		}
		c.mu.Unlock()
		if conn != nil {
			c.listen(ctx, conn, take)
			ended = time.Now()
		}
		pause := slowRedial
		if time.Since(ended) < fastRedialPeriod {
			pause = fastRedial
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// listen handles the holder's messages until the holder exits or ctx is done. In the second case conn stays open until this process
// exits, because the holder takes a closed connection to mean that the peer is down.
func (c *Client) listen(ctx context.Context, conn *net.UnixConn, take func(net.Conn)) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) }) // cannot fail on an open socket
	defer stop()
	for {
		m, with, err := receive(conn)
		if m.Guest && with != none {
			if client, err := with.conn(); err == nil {
				take(client)
			}
		}
		c.handleProbe(conn, m)
		with.close() // this process already has its own descriptors of the held sockets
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

// sendState sends this peer's sockets and state to a newly connected holder. It first requests the connections that the holder may
// have accepted.
func (c *Client) sendState() {
	c.notify(message{Returns: true}, none)
	for name, held := range c.held {
		c.notify(message{Holds: name, Address: held.address}, held.descriptor)
	}
	c.notify(message{Names: &c.servesDNS}, none)
	c.notify(message{Renews: &c.renews, Pongs: true}, none)
}

// notify sends a message if there is a holder, and reports whether it was sent. A failed send means that the holder has exited, which
// Run notices.
func (c *Client) notify(m message, with descriptor) bool {
	return c.conn != nil && send(c.conn, m, with) == nil
}

// hold passes a duplicate of a socket to the holder, for later peer processes.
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
	c.notify(message{Holds: name, Address: address}, copied)
	return nil
}

// lookup returns the held socket of that name if it listens at address. A socket with another address is closed.
func (c *Client) lookup(name, address string) (descriptor, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held, ok := c.held[name]
	if ok && held.address != address {
		held.close() // the peer's address has changed
		delete(c.held, name)
		ok = false
	}
	return held.descriptor, ok
}

// Listen returns the peer port that the holder kept open, or else calls open and passes the new listener to the holder.
func (c *Client) Listen(address string, open func() (net.Listener, error)) (net.Listener, error) {
	if held, ok := c.lookup(port, address); ok {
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

// Keep passes a client connection, from which nothing has been read, to the holder for the next peer process. Without a holder it
// returns false, and the caller remains responsible for the client.
func (c *Client) Keep(conn *net.TCPConn) bool {
	copied, err := duplicate(conn)
	if err != nil {
		return false
	}
	defer copied.close()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.notify(message{Guest: true}, copied)
}

// Sockets implements dns.OpenSockets. It reuses the held DNS sockets if there are any.
func (c *Client) Sockets(at netip.AddrPort) (net.PacketConn, net.Listener, error) {
	udp, ok := c.lookup(namesUDP, at.String())
	tcp, too := c.lookup(namesTCP, at.String())
	if ok && too {
		return dnsSockets(udp, tcp)
	}
	packets, streams, err := dns.Listen(at)
	if errors.Is(err, unix.EADDRINUSE) && requestYield(at.String()) {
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

// AnswersNames tells the holder whether this process serves DNS. While it does not, the holder does.
func (c *Client) AnswersNames(yes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.servesDNS = yes
	c.notify(message{Names: &yes}, none)
}

// RenewsLease tells the holder that this process renews the node's lease from now on, so the holder stops vouching.
func (c *Client) RenewsLease() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.renews {
		c.renews = true
		c.notify(message{Renews: &c.renews, Pongs: true}, none)
	}
}

// Close closes the connection and this process's duplicates of the held sockets, as exiting does. It is for a peer that stops while
// its process goes on.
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
