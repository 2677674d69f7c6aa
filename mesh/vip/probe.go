package vip

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

const (
	flagSYN = 0x02
	flagRST = 0x04
	flagACK = 0x10
)

// probeOf returns an IP packet from the remote end, to which the survivor must respond whatever its sequence numbers are.
//
// The packet repeats the remote end's part of the handshake. Conntrack translates that without checking the window, and an established socket
// responds with a challenge ACK (RFC 5961, section 4). A client that is still connecting gets a SYN, and responds as in a simultaneous open.
func probeOf(c Connection) (packet []byte, survivor netip.Addr) {
	switch {
	case c.Inbound:
		return tcpPacket(c.Original, flagSYN), c.Reply.From.Addr()
	case c.HalfOpen:
		return tcpPacket(c.Reply, flagSYN), c.Original.From.Addr()
	}
	return tcpPacket(c.Reply, flagSYN|flagACK), c.Original.From.Addr()
}

// tcpPacket has no data, and a window and sequence numbers of 0. The kernel fills in the length and the checksum of an IPv4 header.
func tcpPacket(flow Flow, flags byte) []byte {
	const length, hopLimit = 20, 64
	addresses := append(flow.From.Addr().AsSlice(), flow.To.Addr().AsSlice()...)
	segment := []byte{12: length / 4 << 4, 13: flags, length - 1: 0}
	binary.BigEndian.PutUint16(segment[0:], flow.From.Port())
	binary.BigEndian.PutUint16(segment[2:], flow.To.Port())
	binary.BigEndian.PutUint16(segment[16:], checksum(slices.Concat(addresses, []byte{0, byte(TCP), 0, length}, segment)))
	if flow.From.Addr().Is4() {
		return slices.Concat([]byte{0: 0x45, 8: hopLimit, 9: byte(TCP), 11: 0}, addresses, segment)
	}
	return slices.Concat([]byte{0: 0x60, 5: length, 6: byte(TCP), 7: hopLimit}, addresses, segment)
}

// checksum is that of RFC 1071, for an even number of bytes.
func checksum(data []byte) uint16 {
	var sum uint32
	for word := range slices.Chunk(data, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
