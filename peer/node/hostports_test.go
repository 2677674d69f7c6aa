package node

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/mesh/vip"
)

func TestHostPortsAreFound(t *testing.T) {
	var config net.ListenConfig
	open := func(network, address string) int {
		t.Helper()
		if strings.HasPrefix(network, "udp") {
			p, err := config.ListenPacket(context.Background(), network, address)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { p.Close() })
			return p.LocalAddr().(*net.UDPAddr).Port
		}
		l, err := config.Listen(context.Background(), network, address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l.Addr().(*net.TCPAddr).Port
	}
	// A node whose address is the loopback's: what listens at another loopback address does not concern it.
	h := &hostPorts{
		addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}, own: []string{"tcp/22"},
		pods: func() []vip.HostPort { return []vip.HostPort{{Port: 5353, Protocol: corev1.ProtocolUDP}, {Port: 81}} },
	}
	low := func(network, host string) int { // the kernel chooses none below firstNodePort
		for port := 20000; port < firstNodePort; port++ {
			address := net.JoinHostPort(host, fmt.Sprint(port))
			if l, err := config.Listen(context.Background(), strings.Replace(network, "udp", "tcp", 1), address); err == nil {
				l.Close()
				return open(network, address)
			}
		}
		t.Fatal("no port is free")
		return 0
	}
	want := []string{
		"tcp/22", "udp/5353", "tcp/81", portName("tcp", low("tcp4", "127.0.0.1")), portName("udp", low("udp4", "127.0.0.1")),
	}
	foreign := portName("tcp", low("tcp4", "127.0.0.2"))
	got, err := h.taken(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	have := strings.Split(got, ",")
	for _, port := range want {
		if !slices.Contains(have, port) {
			t.Errorf("%s is not in %s", port, got)
		}
	}
	if !slices.Contains(want, foreign) && slices.Contains(have, foreign) {
		t.Errorf("%s, of another address, is in %s", foreign, got)
	}
}

// What comes for a moment is not written down, and what goes for a moment is not crossed out.
func TestHostPortsSettle(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "net"), 0o700); err != nil {
		t.Fatal(err)
	}
	h := &hostPorts{proc: dir, addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, pods: func() []vip.HostPort { return nil }}
	now := time.Now()
	for i, c := range []struct {
		after time.Duration
		ports []uint16
		want  string
	}{
		{0, []uint16{80}, "tcp/80"},
		{statusInterval, []uint16{80, 81}, "tcp/80"},
		{time.Second, []uint16{80, 81}, "tcp/80"}, // too early for a look
		{statusInterval, []uint16{81}, "tcp/80,tcp/81"},
		{statusInterval, []uint16{80, 81}, "tcp/80,tcp/81"},
		{statusInterval, nil, "tcp/80,tcp/81"},
		{statusInterval, nil, ""},
	} {
		text := "  sl  local_address rem_address   st\n"
		for i, port := range c.ports {
			text += fmt.Sprintf("%4d: 00000000:%04X 00000000:0000 0A 00000000:00000000\n", i, port)
		}
		text += "   9: 00000000:0016 00000000:1234 01 00000000:00000000\nwhat\n"
		if err := os.WriteFile(filepath.Join(dir, "net", "tcp"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		now = now.Add(c.after)
		if got, err := h.taken(now); err != nil || got != c.want {
			t.Errorf("look %d: %q, %v; want %q", i, got, err, c.want)
		}
	}
}
