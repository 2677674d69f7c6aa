package kubelet

import (
	"bufio"
	"net"
	"net/http"
	"time"
)

// lingerFor is how long a stream's connection stays open after the library has closed it.
const lingerFor = 5 * time.Second

// lingering delays the close of a hijacked connection. A short command ends while its client still sends input. If that input met a closed
// socket, the client could drop the connection before it has read the exit code, and client-go takes a missing exit code for 0.
type lingering struct{ http.ResponseWriter }

// Hijack implements http.Hijacker.
func (w lingering) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	return lingeringConn{conn}, buffered, nil
}

type lingeringConn struct{ net.Conn }

// Close ends only the sending direction at once.
func (c lingeringConn) Close() error {
	time.AfterFunc(lingerFor, func() { _ = c.Conn.Close() }) // nobody is left to tell
	if half, can := c.Conn.(interface{ CloseWrite() error }); can {
		return half.CloseWrite()
	}
	return nil
}
