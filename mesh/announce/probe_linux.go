package announce

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// Hosts that are about to take an IPv4 address, as DHCP clients do, ask for it from no address (RFC 5227). The kernel answers such probes only for
// addresses that are on an interface, so the process does. It asks in the same way who else has one of its addresses.

// Conflict is an address that another machine answers for, too.
type Conflict struct {
	Address netip.Addr
	Other   net.HardwareAddr
}

// Conflicts are what Probe has found.
func (h *Host) Conflicts() <-chan Conflict { return h.conflicts }

// Probe asks the segment who else has addresses that this host answers for.
func (h *Host) Probe(addresses []netip.Addr) error {
	var failed []error
	for _, address := range addresses {
		if !address.Is4() {
			continue
		}
		link, err := h.link(address)
		if err == nil {
			err = sendARP(link.Attrs(), arp{arpRequest, link.Attrs().HardwareAddr, netip.IPv4Unspecified(), make([]byte, len(everybody)), address})
		}
		failed = append(failed, err)
	}
	return errors.Join(failed...)
}

// listen reads the segment's ARP packets as long as this host answers for an IPv4 address. h.mu is held.
func (h *Host) listen() error {
	address := like(h.answered, netip.IPv4Unspecified())
	if !address.IsValid() && h.listening != nil {
		defer func() { h.listening = nil }()
		return h.listening.Close()
	}
	if !address.IsValid() || h.listening != nil {
		return nil
	}
	link, err := h.link(address)
	if err != nil {
		return err
	}
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("open a packet socket: %w", err)
	}
	file := os.NewFile(uintptr(socket), "arp")
	if err := unix.Bind(socket, broadcast(link.Attrs())); err != nil {
		return errors.Join(fmt.Errorf("listen for ARP: %w", err), file.Close())
	}
	h.listening = file
	go h.hear(file, link.Attrs().HardwareAddr, broadcast(link.Attrs()))
	return nil
}

// hear answers probes and notes conflicts until the socket is closed. One whose interface is gone is opened anew by the next Answer.
func (h *Host) hear(file *os.File, own net.HardwareAddr, everyone unix.Sockaddr) {
	raw, err := file.SyscallConn()
	for packet := make([]byte, 64); err == nil; {
		var n int
		n, err = file.Read(packet)
		heard, is := parseARP(packet[:n])
		switch {
		case !is || bytes.Equal(heard.fromCard, own):
		case heard.operation == arpRequest && heard.from.IsUnspecified() && h.answers(heard.to):
			answer := arp{arpReply, own, heard.to, heard.fromCard, heard.from}
			err = raw.Control(func(socket uintptr) { _ = unix.Sendto(int(socket), answer.bytes(), 0, everyone) }) // it asks three times
		case heard.operation == arpReply && heard.to.IsUnspecified() && bytes.Equal(heard.toCard, own) && h.answers(heard.from):
			select {
			case h.conflicts <- Conflict{heard.from, slices.Clone(heard.fromCard)}:
			default:
			}
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.listening == file {
		_, h.listening = file.Close(), nil
	}
}

func (h *Host) answers(address netip.Addr) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Contains(h.answered, address)
}

// parseARP reads a packet about IPv4 on Ethernet. Its cards are parts of the packet.
func parseARP(packet []byte) (arp, bool) {
	if len(packet) < 28 || !bytes.Equal(packet[:6], arpHead) {
		return arp{}, false
	}
	return arp{
		binary.BigEndian.Uint16(packet[6:]), packet[8:14], netip.AddrFrom4([4]byte(packet[14:])), packet[18:24],
		netip.AddrFrom4([4]byte(packet[24:])),
	}, true
}
