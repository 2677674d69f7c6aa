package gateway

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"time"

	proxyproto "github.com/pires/go-proxyproto"
)

// maxProxyLine is the longest header of version 1 of the PROXY protocol (https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt).
const maxProxyLine = 107

var errNothingSent = errors.New("the connection ended before its first byte")

func init() {
	proxyproto.V1AcceptIPv4InTCP6 = true // nginx's stream module mixes the address families in one line
}

// expectsProxyHeader reports whether a connection comes from a load balancer that is listed for the PROXY protocol.
func (p *plane) expectsProxyHeader(c *clientConn) bool {
	return len(p.proxyProtocol) > 0 && within(p.proxyProtocol, c.socket.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap().WithZone(""))
}

// readProxyHeader consumes the PROXY header, and takes the client's address from it. A header that names no TCP client, such as that of a health
// check, leaves the load balancer's address.
//
// The header is mandatory. If it were optional, a client behind a load balancer that sends none could send its own.
func (c *clientConn) readProxyHeader() error {
	_ = c.SetReadDeadline(time.Now().Add(headerTime)) // Read reports any error
	from := bufio.NewReaderSize(c.socket, 256)
	if _, err := from.Peek(1); err != nil {
		return fmt.Errorf("%w: %w", errNothingSent, err)
	}
	awaitProxyLine(from)
	header, err := proxyproto.Read(from)
	if err != nil {
		return err
	}
	if source, _, ok := header.TCPAddrs(); ok && header.Command.IsProxy() {
		c.remote = source
	}
	c.unread = bufferedBytes(from)
	return c.SetReadDeadline(time.Time{})
}

// awaitProxyLine buffers a whole header of version 1. The library refuses one that arrives in several segments.
func awaitProxyLine(from *bufio.Reader) {
	for n := len(proxyproto.SIGV1); n <= maxProxyLine; n++ {
		line, err := from.Peek(n)
		if err != nil || !bytes.HasPrefix(line, proxyproto.SIGV1) || line[n-1] == '\n' {
			return
		}
	}
}

// noteProxyError records an invalid or missing header. A connection without any data is a TCP health check, and no error.
func (g *Gateway) noteProxyError(c *clientConn, err error) {
	if errors.Is(err, errNothingSent) {
		return
	}
	g.proxyErrors.Add(1)
	if g.proxyWarning.due() {
		g.log.Warn("closing a connection without a valid PROXY header", "from", c.RemoteAddr(), "to", c.LocalAddr(), "error", err)
	}
}

// noteStrayHeader records a header from an address that is not listed. A load balancer that keeps its clients' addresses sends those, and its
// health checks pass.
func (g *Gateway) noteStrayHeader(c *clientConn, first []byte) {
	if !bytes.HasPrefix(first, []byte("PROXY ")) && !bytes.HasPrefix(first, proxyproto.SIGV2) {
		return
	}
	g.proxyErrors.Add(1)
	if g.proxyWarning.due() {
		g.log.Warn("refusing a PROXY header from an address that proxy-protocol does not list", "from", c.RemoteAddr(), "to", c.LocalAddr())
	}
}
