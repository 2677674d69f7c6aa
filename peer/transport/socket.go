package transport

import (
	"math"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Delivered reports whether the other host has acknowledged all that was written, whether its peer has read that or not. It is false where no
// kernel can be asked.
func (c *Conn) Delivered() (all bool) {
	if simulated, ok := c.NetConn().(wholeConn).Conn.(interface{ Delivered() bool }); ok {
		return simulated.Delivered()
	}
	c.withSocket(func(fd int) {
		unacknowledged, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		all = err == nil && unacknowledged == 0
	})
	return all
}

// stalledAfter is how many retransmissions in a row make a connection stalled. On a LAN the third is sent after 1.4 s.
const stalledAfter = 3

// Stalled reports whether the other host has stopped acknowledging. A host whose peer merely does not read still answers the probes of its closed
// window, and is not stalled. It is false where no kernel can be asked.
func (c *Conn) Stalled() (stalled bool) {
	if simulated, ok := c.NetConn().(wholeConn).Conn.(interface{ Stalled() bool }); ok {
		return simulated.Stalled()
	}
	c.withSocket(func(fd int) {
		// Data that could not even leave this host is retried by the probe timer. Any acknowledgement resets both counts.
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		stalled = err == nil && max(info.Retransmits, info.Probes) >= stalledAfter
	})
	return stalled
}

// wideRoundTrip is the least round trip of a connection that is taken to leave the data center.
const wideRoundTrip = 3 * time.Millisecond

// keepQueuesShort selects BBR for a connection over a wide-area link. With congestion control that waits for loss, the copy of an image or a volume
// fills the buffer of a slow uplink, and the writes of other volumes time out behind it. Without BBR in the kernel, the default stays.
func keepQueuesShort(fd int) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err == nil && info.Min_rtt != math.MaxUint32 && time.Duration(info.Min_rtt)*time.Microsecond >= wideRoundTrip {
		_ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr")
	}
}

// hungUp reports whether the other end has closed a connection, also if some of its data is still unread. It is false where no kernel can be asked.
func hungUp(conn net.Conn) (closed bool) {
	withSocket(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		closed = err == nil && (info.State == unix.BPF_TCP_CLOSE_WAIT || info.State == unix.BPF_TCP_CLOSE)
	})
	return closed
}

func (c *Conn) withSocket(use func(fd int)) { withSocket(c.NetConn().(wholeConn).Conn, use) }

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
