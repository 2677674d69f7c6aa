package node

import (
	"net"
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
		if !slices.Contains(asked, listens) || !slices.Contains(read, listens) || slices.Contains(asked, connected) || slices.Contains(read, connected) {
			t.Errorf("%s listens and %s does not; the kernel says %s, its tables %s", listens, connected, asked, read)
		}
	}
}
