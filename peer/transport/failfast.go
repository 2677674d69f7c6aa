package transport

import "net"

// failFastConn closes the connection after a failed write, so that its reader fails too. Otherwise gRPC opens new streams in a busy loop while its
// reader still waits. Kernel TCP behaves like this anyway, except after a write deadline.
type failFastConn struct {
	net.Conn
	admission *admission // nil on a dialed connection
}

func (c failFastConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if c.admission != nil {
		c.admission.end()
	}
	if err != nil {
		_ = c.Close()
	}
	return n, err
}
