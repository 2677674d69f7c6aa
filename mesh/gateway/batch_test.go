package gateway

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/mesh/gateway/sockio"
)

// socketPair returns both ends of a TCP connection.
func socketPair(t *testing.T) (near, far *net.TCPConn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	far = dial(t, listener.Addr().String())
	if near, err = accepted(listener); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })
	return near, far
}

func dial(t *testing.T, address string) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(polling.Timeout()))
	return conn.(*net.TCPConn)
}

func TestCorkedWritesLeaveTogether(t *testing.T) {
	near, far := socketPair(t)
	var b batchWriter
	b.init(near, near.Close)
	b.cork()
	_, _ = io.WriteString(&b, "held ")
	_, _ = io.WriteString(near, "direct ")
	_, _ = io.WriteString(&b, "too ")
	if err := b.uncork(); err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(&b, "last")
	b.Close()
	if got, err := io.ReadAll(far); string(got) != "direct held too last" {
		t.Errorf("%q, %v", got, err)
	}
}

// TestBackgroundWritesSurviveClose ends as crypto/tls does: with an expired deadline, and Close.
func TestBackgroundWritesSurviveClose(t *testing.T) {
	near, far := socketPair(t)
	_ = near.SetWriteBuffer(sockio.SmallBuffer)
	data := randomBytes(1 << 20)
	var b batchWriter
	b.init(near, near.Close)
	b.useBackground()
	go func() {
		_, _ = b.Write(data)
		_ = b.SetWriteDeadline(time.Now())
		b.Close()
	}()
	if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, data) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

func TestBackgroundWritesFailAfterAReset(t *testing.T) {
	near, far := socketPair(t)
	var b batchWriter
	b.init(near, near.Close)
	b.useBackground()
	_ = far.SetLinger(0)
	far.Close()
	if _, err := b.Write(make([]byte, 16<<20)); !sockio.IsReset(err) {
		t.Errorf("the error is %v", err)
	}
}
