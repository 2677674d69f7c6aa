package transport

import "net"

// wholeConn ends as a whole: when it takes nothing more its reader ends too. On a connection whose reader waits on, gRPC asks for streams
// again and again, without a pause. A kernel's TCP does the same but for deadlines.
type wholeConn struct {
	net.Conn
	admission *admission // nil on a dialled connection
}

func (c wholeConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if c.admission != nil {
		c.admission.end()
	}
	if err != nil {
		_ = c.Close()
	}
	return n, err
}
