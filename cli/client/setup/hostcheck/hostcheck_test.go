package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
)

func TestUnreachableNamesOnlyClosedPorts(t *testing.T) {
	listen := func(network string) (Port, io.Closer) {
		listener, err := Listen(NewPort(network, netip.MustParseAddrPort("127.0.0.1:0")))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = listener.Close() })
		var bound net.Addr
		if packets, ok := listener.(net.PacketConn); ok {
			bound = packets.LocalAddr()
		} else {
			bound = listener.(net.Listener).Addr()
		}
		return Port(fmt.Sprint(network, "/127.0.0.1:", netip.MustParseAddrPort(bound.String()).Port())), listener
	}
	tcp, tcpListener := listen("tcp")
	udp, udpListener := listen("udp")
	ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
	defer cancel()
	if closed := Unreachable(ctx, []Port{tcp, udp}); len(closed) > 0 {
		t.Errorf("closed although they respond: %v", closed)
	}
	if _, err := Listen(udp); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("a port in use: %v", err)
	}
	if err := errors.Join(tcpListener.Close(), udpListener.Close()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if closed := Unreachable(ctx, []Port{tcp, udp}); !slices.Equal(closed, []Port{tcp, udp}) {
		t.Errorf("closed: %v", closed)
	}
}
