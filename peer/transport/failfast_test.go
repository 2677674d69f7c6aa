package transport

import (
	"errors"
	"net"
	"testing"
)

func TestFailedWriteUnblocksTheReader(t *testing.T) {
	broken := failFastConn{Conn: halfBroken{closed: make(chan struct{})}}
	if _, err := broken.Write([]byte("x")); err == nil {
		t.Fatal("no error")
	}
	if _, err := broken.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the read returned: %v", err)
	}
}

// halfBroken fails every write, and blocks reads until it is closed.
type halfBroken struct {
	net.Conn
	closed chan struct{}
}

func (halfBroken) Write([]byte) (int, error) { return 0, errors.New("broken") }

func (c halfBroken) Read([]byte) (int, error) {
	<-c.closed
	return 0, net.ErrClosed
}

func (c halfBroken) Close() error {
	close(c.closed)
	return nil
}
