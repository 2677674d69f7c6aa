package faults

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/sim/lab"
)

// TestDisturbedLines counts what a line does to packets, and proves that a stream over it stays whole.
func TestDisturbedLines(t *testing.T) {
	injector, peers := idleHosts(t, 2, Config{})
	a, b := peers[0], peers[1]
	for _, step := range []struct {
		what              string
		line              Line
		late, twice, lost bool
	}{
		{what: "a good line"},
		{what: "a bad one", line: Line{Delay: 2 * time.Millisecond, Jitter: 20 * time.Millisecond, Duplicate: 0.2, Loss: 0.1}, late: true, twice: true, lost: true},
		{what: "another right after it", line: Line{Jitter: 5 * time.Millisecond}, late: true},
		{what: "repaired"},
	} {
		if err := injector.SetLine(b, step.line); err != nil {
			t.Fatal(err)
		}
		got := datagrams(t, a, b, 500)
		seen, late, twice := map[uint32]int{}, false, false
		for i, number := range got {
			seen[number]++
			twice = twice || seen[number] > 1
			late = late || i > 0 && number < got[i-1]
		}
		if lost := len(seen) < 500; late != step.late || twice != step.twice || lost != step.lost {
			t.Errorf("%s: %d packets of 500 came; out of order %v, twice %v", step.what, len(seen), late, twice)
		}
		stream(t, a, b)
	}
}

// datagrams sends so many numbered ones and returns those that come, in order of coming.
func datagrams(t *testing.T, from, to *lab.Peer, n uint32) (got []uint32) {
	t.Helper()
	var socket net.PacketConn
	if err := to.Host.Do(func() (err error) {
		socket, err = net.ListenPacket("udp", net.JoinHostPort(to.Address, "0"))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	roomy(t, socket)
	conn, err := from.Dial(t.Context(), "udp", socket.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	read := make(chan struct{})
	go func() {
		defer close(read)
		buffer := make([]byte, 8)
		for {
			if size, _, err := socket.ReadFrom(buffer); err != nil {
				return // nothing came for a while
			} else if size == 4 {
				got = append(got, binary.BigEndian.Uint32(buffer))
			}
			_ = socket.SetReadDeadline(time.Now().Add(2 * time.Second))
		}
	}()
	for number := range n {
		if _, err := conn.Write(binary.BigEndian.AppendUint32(nil, number)); err != nil {
			t.Fatal(err)
		}
		if number%20 == 0 {
			time.Sleep(time.Millisecond) // wall time: paces the packets
		}
	}
	_ = socket.SetReadDeadline(time.Now().Add(2 * time.Second))
	<-read
	return got
}

// roomy gives a socket room for all packets: a reader that is not run for a moment would lose some.
func roomy(t *testing.T, socket net.PacketConn) {
	t.Helper()
	raw, err := socket.(*net.UDPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var failed error
	if err := raw.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 8<<20) }); err != nil || failed != nil {
		t.Fatal(err, failed)
	}
}

// stream sends a few megabytes over TCP and compares what comes.
func stream(t *testing.T, from, to *lab.Peer) {
	t.Helper()
	var listener net.Listener
	if err := to.Host.Do(func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(to.Address, "0"))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	sent := bytes.Repeat([]byte("0123456789abcdef"), 1<<15)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		_, _ = conn.Write(sent)
	}()
	conn, err := from.Dial(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(soon))
	sum := sha256.New()
	if _, err := io.Copy(sum, conn); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error(err)
	}
	if want := sha256.Sum256(sent); !bytes.Equal(sum.Sum(nil), want[:]) {
		t.Error("a stream came differently from how it was sent, or not in time")
	}
}
