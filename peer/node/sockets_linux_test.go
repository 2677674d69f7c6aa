package node

import (
	"net"
	"net/netip"
	"slices"
	"testing"
)

// TestBothWaysFindWhoListens asks the kernel, and reads its tables as one has to without tcp_diag.
func TestBothWaysFindWhoListens(t *testing.T) {
	for _, address := range []string{"127.0.0.3:0", "[::1]:0"} {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { listener.Close() })
		client, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })

		asked, err := tcpListeners()
		if err != nil {
			t.Fatal(err)
		}
		read, err := waitingSockets("/proc", "tcp")
		if err != nil {
			t.Fatal(err)
		}
		listens, connected := listener.Addr().(*net.TCPAddr).AddrPort(), client.LocalAddr().(*net.TCPAddr).AddrPort()
		for way, found := range map[string][]netip.AddrPort{"sock_diag": asked, "/proc": read} {
			if !slices.Contains(found, listens) || slices.Contains(found, connected) {
				t.Errorf("%s listens and %s does not; %s says %s", listens, connected, way, found)
			}
		}
	}
}
