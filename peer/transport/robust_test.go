package transport

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal/internal/testkit/polling"
)

// closedWithin reports whether the server closes the connection in time.
func closedWithin(conn net.Conn, limit time.Duration) error {
	_ = conn.SetReadDeadline(time.Now().Add(limit))
	_, err := io.Copy(io.Discard, conn)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("still open after %s", limit)
	}
	return nil
}

// pairWithoutTimeout returns links whose handshakes do not time out, so a closed connection must have another cause.
func pairWithoutTimeout(t *testing.T) (a, b *Link, book *addressBook) {
	t.Helper()
	cluster := newCluster(t)
	book = &addressBook{addresses: map[string]string{}}
	noTimeout := func(c *Config) { c.HandshakeTimeout = time.Hour }
	a = open(t, member(t, cluster, "a", time.Now()), book, noTimeout)
	b = open(t, member(t, cluster, "b", time.Now()), book, noTimeout)
	return a, b, book
}

// checkServing calls the service over a new, valid connection.
func checkServing(t *testing.T, from, to *Link) {
	t.Helper()
	conn, err := from.Dial(t.Context(), to.config.Identity.ID, "raft")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := roundTrip(conn, "alive?"); err != nil {
		t.Fatal(err)
	}
}

func TestGarbageIsHarmless(t *testing.T) {
	a, b, _ := pairWithoutTimeout(t)
	echo(t, b, "raft")
	noise := make([]byte, 64<<10)
	if _, err := rand.Read(noise); err != nil {
		t.Fatal(err)
	}
	for name, bytes := range map[string][]byte{
		"nothing": nil, "HTTP": []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), "noise": noise,
		"a TLS record of 16 MB": {0x16, 0x03, 0x01, 0xff, 0xff}, "half a hello": {0x16, 0x03, 0x01, 0x00, 0x40, 0x01, 0x00},
		"SSH": []byte("SSH-2.0-x\r\n"),
	} {
		conn, err := net.Dial("tcp", b.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write(bytes) // the server may close the connection first
		_ = conn.(*net.TCPConn).CloseWrite()
		if err := closedWithin(conn, polling.Timeout()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		_ = conn.Close()
	}
	checkServing(t, a, b)
}

func TestAnyBytesAreHarmless(t *testing.T) {
	a, b, _ := pairWithoutTimeout(t)
	echo(t, b, "raft")
	rapid.Check(t, func(t *rapid.T) {
		body := rapid.SliceOfN(rapid.Byte(), 0, 512).Draw(t, "body")
		if rapid.Bool().Draw(t, "looks like TLS") {
			body = append([]byte{0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03}, body...)
		}
		conn, err := net.Dial("tcp", b.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = conn.Write(body)
		_ = conn.(*net.TCPConn).CloseWrite()
		if err := closedWithin(conn, polling.Timeout()); err != nil {
			t.Fatal(err)
		}
	})
	checkServing(t, a, b)
}

// Clients that send nothing, or one byte at a time, hold a bounded number of goroutines for a bounded time, and do not lock peers out.
func TestSlowHandshakes(t *testing.T) {
	cluster := newCluster(t)
	book := &addressBook{addresses: map[string]string{}}
	a := open(t, member(t, cluster, "a", time.Now()), book, nil)
	b := open(t, member(t, cluster, "b", time.Now()), book, func(c *Config) {
		c.HandshakeTimeout = 2 * time.Second
		c.MaxHandshakesPerSource = 8
	})
	echo(t, b, "raft")
	var conns []net.Conn
	for range 16 {
		conn, err := net.Dial("tcp", b.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	trickle, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		for trickle.Err() == nil {
			for _, conn := range conns {
				_, _ = conn.Write([]byte{0x16})
			}
			time.Sleep(20 * time.Millisecond)
		}
	}()
	for i, conn := range conns {
		if err := closedWithin(conn, 8*time.Second); err != nil { // before the default timeout
			t.Errorf("connection %d: %v", i, err)
		}
	}
	checkServing(t, a, b)
}

func TestSlots(t *testing.T) {
	voter := netip.MustParseAddr("192.0.2.9")
	s := slots{max: 3, maxPerSource: 2, reserved: func(source netip.Addr) bool { return source == voter }, taken: map[netip.Addr]int{}}
	one, two, three := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")
	for i := range 3 {
		if got := s.take(one); got != (i < 2) {
			t.Errorf("handshake %d of one source: %v", i, got)
		}
	}
	if !s.take(two) || s.take(three) {
		t.Error("the total limit is not three")
	}
	if !s.take(voter) {
		t.Error("other hosts have taken the slot of a full peer")
	}
	s.release(voter)
	s.release(one)
	if !s.take(three) || s.take(two) {
		t.Error("a released slot is not free")
	}
	for _, source := range []netip.Addr{one, two, three} {
		s.release(source)
	}
	if s.all != 0 || len(s.taken) != 0 {
		t.Errorf("left over: %d, %v", s.all, s.taken)
	}
}

// A dial must stop with its context even if the server never responds.
func TestDialStopsWithItsContext(t *testing.T) {
	a, b, book := pairWithoutTimeout(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = silent.Close() })
	book.set(b.config.Identity.ID, silent.Addr().String())
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	defer time.AfterFunc(polling.Timeout(), func() {
		t.Error("the dial outlives its context")
		_ = silent.Close()
	}).Stop()
	if _, err := a.Dial(ctx, b.config.Identity.ID, "raft"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v", err)
	}
}

func TestCloseStopsAllListeners(t *testing.T) {
	a, b, _, _ := pair(t)
	listener := echo(t, b, "raft")
	conn, err := a.Dial(t.Context(), b.config.Identity.ID, "raft")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := roundTrip(conn, "accepted?"); err != nil {
		t.Fatal(err)
	}
	b.Close()
	if _, err := listener.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept after close: %v", err)
	}
	if _, err := b.API().Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("API accept after close: %v", err)
	}
	if _, err := b.Listen("store"); !errors.Is(err, net.ErrClosed) {
		t.Errorf("listen after close: %v", err)
	}
	if _, err := roundTrip(conn, "still there?"); err != nil {
		t.Errorf("a connection handed over before the close: %v", err)
	}
}
