package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
)

// socketPair returns both ends of a TCP connection. The tests write below TLS.
func socketPair(t *testing.T) (sender, receiver *Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	wrap := func(raw net.Conn, err error) *Conn {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = raw.Close() })
		return &Conn{Conn: tls.Client(failFastConn{Conn: raw}, new(tls.Config))}
	}
	return wrap(net.Dial("tcp", listener.Addr().String())), wrap(listener.Accept())
}

func TestStalledWithoutAcknowledgements(t *testing.T) {
	t.Parallel()
	sender, receiver := socketPair(t)
	receiver.withSocket(func(fd int) {
		dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll); err != nil {
			t.Error(err)
		}
	})
	if sender.Stalled() || !sender.Delivered() {
		t.Error("an idle connection counts as stalled")
	}
	if _, err := sender.NetConn().Write([]byte("heartbeat")); err != nil {
		t.Fatal(err)
	}
	polling.Soon(t, "the connection is stalled", func(context.Context) error {
		if !sender.Stalled() || sender.Delivered() {
			return errors.New("not yet")
		}
		return nil
	})
}

func TestSlowReceiverIsNotStalled(t *testing.T) {
	t.Parallel()
	sender, _ := socketPair(t)
	raw := sender.NetConn().(failFastConn).Conn
	if err := raw.SetWriteDeadline(time.Now().Add(4 * time.Second)); err != nil { // long enough for four zero-window probes
		t.Fatal(err)
	}
	if _, err := raw.Write(make([]byte, 128<<20)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("the window did not close: %v", err)
	}
	if sender.Stalled() {
		t.Error("a receiver that acknowledges counts as stalled")
	}
}

// The client closes the connection while its ClientHello is still unread.
func TestAbandonedHandshakeIsRefused(t *testing.T) {
	t.Parallel()
	client, server := socketPair(t)
	link := &Link{}
	link.limiter.free = 1
	admit := func() error {
		permit := &admission{link: link, conn: server.NetConn().(failFastConn).Conn}
		defer permit.end()
		return permit.await(t.Context(), "h2")
	}
	if _, err := client.NetConn().Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if err := admit(); err != nil {
		t.Fatalf("a client that waits is refused: %v", err)
	}
	if err := client.NetConn().Close(); err != nil {
		t.Fatal(err)
	}
	polling.Soon(t, "the client is refused", func(context.Context) error {
		if err := admit(); !errors.Is(err, errHungUp) {
			return errors.Join(errors.New("not yet"), err)
		}
		return nil
	})
}
