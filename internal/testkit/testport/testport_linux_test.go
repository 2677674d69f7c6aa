package testport

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
)

func TestReserveOutlastsAListener(t *testing.T) {
	address := Reserve(t)
	for range 2 {
		if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("a connection without a listener: %v", err)
		}
		other := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address))}
		if _, err := other.Dial("tcp", Reserve(t)); !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatalf("another socket binds the port: %v", err)
		}
		listener, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		listener.Close()
	}
}
