package fleet

import (
	"context"
	"net"
	"net/netip"
	goruntime "runtime"
	"sync"
	"time"

	"shoal/peer/daemon/config"
	"shoal/peer/transport"
)

// Hollow returns the machine of a hollow peer. It has a fleet's simulated kernel, disk and containers, but real time and real sockets, all bound to
// one address of this host. dir is the peer's data directory.
func Hollow(dir string, address netip.Addr) (config.Machine, error) {
	m := newMachine(NewNetwork(0), "", address, dir, dir+".proc")
	if err := m.disk.Make(dir); err != nil {
		return config.Machine{}, err
	}
	parts := process{m, func() bool { return true }}.parts()
	parts.Wire, parts.Admin, parts.Now, parts.Elapsed = boundNetwork{address}, nil, nil, nil
	return parts, makeProc(m.proc)
}

// boundNetwork is the host's network, with one source address.
type boundNetwork struct{ source netip.Addr }

// Listen implements config.Network.
func (boundNetwork) Listen(ctx context.Context, address string) (net.Listener, error) {
	return transport.OpenPort(ctx, address)
}

// ListenPacket implements config.Network.
func (boundNetwork) ListenPacket(address string) (net.PacketConn, error) {
	return net.ListenPacket("udp", address)
}

// Dial implements config.Network.
func (n boundNetwork) Dial(ctx context.Context, address string) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: n.source.AsSlice()}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return takingTurns{conn.(*net.TCPConn)}, nil
}

// takingTurns makes the hollow peers of a process start large reads one at a time. Otherwise a change that all of them receive would queue seconds of
// work ahead of their lease renewals. Each node marked lost is another such change, so the cluster would not recover. Real hosts do not share a CPU.
type takingTurns struct{ *net.TCPConn }

var turn sync.Mutex

// largeRead is more than the response to a renewal, a heartbeat or the change of an endpoint, in bytes.
const largeRead = 512

func (c takingTurns) Read(p []byte) (int, error) {
	n, err := c.TCPConn.Read(p)
	if n >= largeRead {
		turn.Lock()
		defer turn.Unlock()
		time.Sleep(200 * time.Microsecond)
		goruntime.Gosched() // yield to the work of the previous read
	}
	return n, err
}
