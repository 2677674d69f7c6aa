package announce

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// tellARP sends a request and a reply that nobody asked for, since clients differ in which they believe (RFC 5227, 3).
func tellARP(link *netlink.LinkAttrs, address netip.Addr) error {
	return sendARP(link,
		arp{arpRequest, link.HardwareAddr, address, everybody, address}, arp{arpReply, link.HardwareAddr, address, everybody, address})
}

func sendARP(link *netlink.LinkAttrs, packets ...arp) error {
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open a packet socket: %w", err)
	}
	defer unix.Close(socket)
	for _, packet := range packets {
		err = errors.Join(err, unix.Sendto(socket, packet.bytes(), 0, broadcast(link)))
	}
	return err
}

var everybody = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// broadcast is where ARP packets for all on a link's segment go.
func broadcast(link *netlink.LinkAttrs) *unix.SockaddrLinklayer {
	return &unix.SockaddrLinklayer{
		Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)), Ifindex: link.Index,
		Halen: uint8(len(everybody)), Addr: [8]byte(append(slices.Clone(everybody), 0, 0)),
	}
}

// Operations of ARP (RFC 826).
const (
	arpRequest = 1
	arpReply   = 2
)

// arpHead says Ethernet and IPv4, and how long their addresses are.
var arpHead = []byte{0, 1, 8, 0, 6, 4}

// arp is a packet.
type arp struct {
	operation uint16
	fromCard  net.HardwareAddr
	from      netip.Addr
	toCard    net.HardwareAddr
	to        netip.Addr
}

func (a arp) bytes() []byte {
	return slices.Concat(arpHead, binary.BigEndian.AppendUint16(nil, a.operation), a.fromCard, a.from.AsSlice(), a.toCard, a.to.AsSlice())
}
