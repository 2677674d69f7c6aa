package fleet

import (
	"context"
	"net"
	"net/netip"

	"shoal/peer/daemon/config"
	"shoal/peer/transport"
)

// Hollow is the machine of a hollow peer: the kernel, disk and containers of a fleet's machine, but real time and real sockets, all bound to one
// address of this host. dir is the peer's data directory.
func Hollow(dir string, address netip.Addr) (config.Machine, error) {
	m := newMachine(nil, "", address, dir, dir+".proc")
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
	return dialer.DialContext(ctx, "tcp", address)
}
