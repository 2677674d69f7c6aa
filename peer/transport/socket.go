package transport

import (
	"math"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Delivered reports whether the other host's kernel has acknowledged everything that was written, whether or not its peer has read it. It is false
// for a connection without a socket.
func (c *Conn) Delivered() (all bool) {
	if simulated, ok := c.NetConn().(failFastConn).Conn.(interface{ Delivered() bool }); ok {
		return simulated.Delivered()
	}
	c.withSocket(func(fd int) {
		unacknowledged, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		all = err == nil && unacknowledged == 0
	})
	return all
}

// stalledAfter is how many consecutive retransmissions make a connection stalled. On a LAN the third is sent after 1.4 s.
const stalledAfter = 3

// Stalled reports whether the other host has stopped acknowledging. A host whose peer merely does not read still answers zero-window probes, and is
// not stalled. It is false for a connection without a socket.
func (c *Conn) Stalled() (stalled bool) {
	if simulated, ok := c.NetConn().(failFastConn).Conn.(interface{ Stalled() bool }); ok {
		return simulated.Stalled()
	}
	c.withSocket(func(fd int) {
		// Data that could not even leave this host is retried by the probe timer. Any acknowledgement resets both counts.
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		stalled = err == nil && max(info.Retransmits, info.Probes) >= stalledAfter
	})
	return stalled
}

// wanRoundTrip is the round-trip time from which a connection is assumed to leave the data center.
const wanRoundTrip = 3 * time.Millisecond

// useBBROnWAN selects BBR for a connection over a wide-area link. With loss-based congestion control, the transfer of an image or a volume fills the
// buffer of a slow uplink, and the writes of other volumes time out behind it. If the kernel lacks BBR, the default stays.
func useBBROnWAN(fd int) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err == nil && info.Min_rtt != math.MaxUint32 && time.Duration(info.Min_rtt)*time.Microsecond >= wanRoundTrip {
		_ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
	}
}

// hungUp reports whether the other end has closed a connection, even if some of its data is still unread. It is false for a connection without a
// socket.
func hungUp(conn net.Conn) (closed bool) {
	withSocket(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		closed = err == nil && (info.State == unix.BPF_TCP_CLOSE_WAIT || info.State == unix.BPF_TCP_CLOSE)
	})
	return closed
}

func (c *Conn) withSocket(use func(fd int)) { withSocket(c.NetConn().(failFastConn).Conn, use) }

// withSocket calls use with the connection's descriptor, unless it has none or is closed.
func withSocket(conn net.Conn, use func(fd int)) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { use(int(fd)) })
	}
}
