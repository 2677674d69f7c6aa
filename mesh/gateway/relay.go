package gateway

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"shoal/mesh/gateway/sockio"
)

// idleRead is the size of the buffer with which a relay waits for data from a TLS connection.
const idleRead = 1 << 10

// relay copies between a client and a backend in both directions: a WebSocket, or a TCP or TLS stream. Most relays are idle most of the time, so
// a relay has only two fresh goroutines with small stacks, and borrows buffers while data flow.
type relay struct {
	client, server         io.ReadWriteCloser
	fromClient, fromServer []byte // read before the relay began
	halfClose              bool   // the end of one direction leaves the other open
	onResponse             func() // called before the server's first bytes are relayed; may be nil

	running   atomic.Int32
	responded atomic.Bool
	reset     atomic.Bool // the relay began to end because the server reset the connection, before the server had sent anything
}

// start runs the relay, and calls done when both connections are closed.
func (r *relay) start(done func()) {
	r.running.Store(2)
	go r.run(&pump{to: r.server, from: r.client, unsent: r.fromClient}, done)
	go r.run(&pump{to: r.client, from: r.server, unsent: r.fromServer, first: r.noteResponse}, done)
}

func (r *relay) noteResponse() {
	r.responded.Store(true)
	if r.onResponse != nil {
		r.onResponse()
	}
}

func (r *relay) run(p *pump, done func()) {
	err := p.run()
	byServer := p.writeFailed == (p.to == r.server)
	if byServer && sockio.IsReset(err) && !r.responded.Load() && r.running.Load() == 2 {
		r.reset.Store(true)
	}
	last := r.running.Add(-1) == 0
	if last || err != io.EOF || !r.halfClose || closeWrite(p.to) != nil {
		r.server.Close()
		r.client.Close()
	}
	if last {
		done()
	}
}

func closeWrite(conn io.Closer) error {
	if able, ok := conn.(interface{ CloseWrite() error }); ok {
		return able.CloseWrite()
	}
	return conn.Close()
}

// pump is one direction of a relay.
type pump struct {
	to, from    io.ReadWriteCloser
	unsent      []byte
	first       func() // called before the first write; may be nil
	writeFailed bool
}

// run copies until an error, which is io.EOF at the end of the source.
func (p *pump) run() error {
	if err := p.write(p.unsent); err != nil {
		return err
	}
	switch from := p.from.(type) {
	case *clientConn:
		if err := p.write(from.unread); err != nil {
			return err
		}
		from.unread = nil
		return p.fromSocket(from.socket)
	case *net.TCPConn:
		return p.fromSocket(from)
	case *tls.Conn:
		return p.fromTLS(from)
	}
	buffer := make([]byte, 8*idleRead) // a connection of http.Transport, which has neither a socket nor deadlines
	for {
		n, err := p.from.Read(buffer)
		if err := p.write(buffer[:n]); err != nil {
			return err
		}
		if err != nil {
			return err
		}
	}
}

func (p *pump) write(data []byte) (err error) {
	if len(data) == 0 {
		return nil
	}
	if p.first != nil {
		p.first()
		p.first = nil
	}
	if secure, ok := p.to.(*tls.Conn); ok && len(data) > idleRead && clientConnOf(secure) != nil {
		_, err = corkedTLS{secure, &clientConnOf(secure).out}.Write(data)
	} else {
		_, err = p.to.Write(data)
	}
	p.writeFailed = err != nil
	return err
}

// fromSocket continues with splice or with large buffers whenever a read fills its buffer.
func (p *pump) fromSocket(from *net.TCPConn) error {
	raw, err := from.SyscallConn()
	if err != nil {
		return err
	}
	reader := sockio.NewReader(raw)
	socket, splices := p.to.(io.ReaderFrom)
	for bulk := false; ; {
		buffer, n, err := reader.Read(bulk && !splices)
		if err != nil {
			return err
		}
		err = p.write((*buffer)[:n])
		sockio.PutBuffer(buffer)
		if err != nil {
			return err
		}
		for bulk = n >= sockio.SmallBuffer; bulk && splices; {
			queued := sockio.Queued(raw) // a splice that waited for data would hold a pipe meanwhile
			if queued == 0 {
				break
			}
			if _, err := socket.ReadFrom(io.LimitReader(from, int64(queued))); err != nil {
				p.writeFailed = true
				return err
			}
		}
	}
}

func (p *pump) fromTLS(from *tls.Conn) error {
	idle := make([]byte, idleRead)
	for {
		n, err := from.Read(idle)
		if n == len(idle) && err == nil {
			err = p.writeWithRest(idle, from)
		} else if err := p.write(idle[:n]); err != nil {
			return err
		}
		if err != nil {
			return err
		}
	}
}

// writeWithRest writes the beginning of a record together with all that crypto/tls has already received. An expired deadline keeps those reads
// from waiting for the socket, and does not break the connection.
func (p *pump) writeWithRest(beginning []byte, from *tls.Conn) error {
	buffer := sockio.GetBuffer(false)
	defer sockio.PutBuffer(buffer)
	filled := copy(*buffer, beginning)
	err := from.SetReadDeadline(sockio.LongAgo)
	for err == nil && filled < len(*buffer) {
		var n int
		n, err = from.Read((*buffer)[filled:])
		filled += n
	}
	if err := p.write((*buffer)[:filled]); err != nil {
		return err
	}
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return from.SetReadDeadline(time.Time{})
}
