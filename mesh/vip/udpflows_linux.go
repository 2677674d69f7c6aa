package vip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// Each rollout removes UDP targets, because a Service for all ports has them. A busy site has tens of thousands of TCP entries then, and no Service
// changes while they are read. So the kernel filters the dump, which the conntrack functions of vishvananda/netlink cannot ask for.

const (
	ctaFilter          = 25     // CTA_FILTER of nfnetlink_conntrack.h; kernels before 5.8 ignore it
	ctaFilterOrigFlags = 1      // CTA_FILTER_ORIG_FLAGS
	filterByProtocol   = 1 << 3 // CTA_FILTER_F_CTA_PROTO_NUM of the kernel's nf_internals.h
)

// udpFlows are the UDP entries of one IP family in the conntrack table.
type udpFlows struct {
	conn   *netlink.Conn
	family byte
}

func openUDPFlows(family nft.Family) (udpFlows, error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return udpFlows{}, fmt.Errorf("open ctnetlink: %w", err)
	}
	return udpFlows{conn: conn, family: byte(family.Table)}, nil
}

func (u udpFlows) request(operation netlink.HeaderType, flags netlink.HeaderFlags, data []byte) ([]netlink.Message, error) {
	header := netlink.Header{Type: unix.NFNL_SUBSYS_CTNETLINK<<8 | operation, Flags: netlink.Request | flags}
	return u.conn.Execute(netlink.Message{Header: header, Data: data})
}

func (u udpFlows) dump() ([]netlink.Message, error) {
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_ORIG, nil)
	tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil).AddRtAttr(nl.CTA_PROTO_NUM, []byte{byte(UDP)})
	filter := nl.NewRtAttr(unix.NLA_F_NESTED|ctaFilter, nil)
	filter.AddRtAttr(ctaFilterOrigFlags, nl.Uint32Attr(filterByProtocol))
	header := []byte{u.family, unix.NFNETLINK_V0, 0, 0}
	return u.request(nl.IPCTNL_MSG_CT_GET, netlink.Dump, slices.Concat(header, tuple.Serialize(), filter.Serialize()))
}

// deleteIf deletes the entries for which stale returns true. It gets the address that the client sends to, and the one that responds.
func (u udpFlows) deleteIf(stale func(original, target netip.AddrPort) bool) error {
	entries, err := u.dump()
	if err != nil {
		return fmt.Errorf("read the conntrack table: %w", err)
	}
	var failed error
	for _, entry := range entries {
		attributes := entry.Data[nl.SizeofNfgenmsg:]
		protocol := nested(attributes, nl.CTA_TUPLE_ORIG, nl.CTA_TUPLE_PROTO, nl.CTA_PROTO_NUM)
		if len(protocol) != 1 || Protocol(protocol[0]) != UDP || !stale(u.ends(attributes)) {
			continue
		}
		if _, err := u.request(nl.IPCTNL_MSG_CT_DELETE, netlink.Acknowledge, entry.Data); err != nil && !errors.Is(err, unix.ENOENT) {
			failed = fmt.Errorf("delete a stale conntrack entry: %w", err)
		}
	}
	return failed
}

// ends returns the destination of an entry's original direction, and the source of its replies.
func (u udpFlows) ends(attributes []byte) (original, target netip.AddrPort) {
	end := func(direction, address, port uint16) netip.AddrPort {
		tuple := nested(attributes, direction)
		number := nested(tuple, nl.CTA_TUPLE_PROTO, port)
		if len(number) != 2 {
			return netip.AddrPort{} // equals no front
		}
		return addrPort(nested(tuple, nl.CTA_TUPLE_IP, address), binary.BigEndian.Uint16(number))
	}
	var source, destination uint16 = nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	if u.family == unix.AF_INET6 {
		source = nl.CTA_IP_V6_SRC
		destination = nl.CTA_IP_V6_DST
	}
	return end(nl.CTA_TUPLE_ORIG, destination, nl.CTA_PROTO_DST_PORT), end(nl.CTA_TUPLE_REPLY, source, nl.CTA_PROTO_SRC_PORT)
}

// nested returns the value of the attribute at a path of types, or nil.
func nested(attributes []byte, path ...uint16) []byte {
	if len(path) == 0 {
		return attributes
	}
	decoder, err := netlink.NewAttributeDecoder(attributes)
	for err == nil && decoder.Next() {
		if decoder.Type() == path[0] {
			return nested(decoder.Bytes(), path[1:]...)
		}
	}
	return nil
}
