package vip

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// destroySockets aborts the host's own sockets that send these flows. Such a socket cannot respond to a probe once the route to a deleted node
// is gone. It needs a kernel with CONFIG_INET_DIAG_DESTROY.
func destroySockets(flows map[Flow]bool) error {
	if len(flows) == 0 {
		return nil
	}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} { // an IPv6 socket can carry IPv4
		sockets, err := netlink.SocketDiagTCP(family)
		if err != nil {
			return fmt.Errorf("list the host's sockets: %w", err)
		}
		for _, s := range sockets {
			if !flows[Flow{addrPort(s.ID.Source, s.ID.SourcePort), addrPort(s.ID.Destination, s.ID.DestinationPort)}] {
				continue
			}
			if err := destroySocket(family, s.ID); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESTALE) {
				return fmt.Errorf("abort a socket of the host: %w", err)
			}
		}
	}
	return nil
}

// destroySocket sends an inet_diag_req_v2 of sock_diag(7). netlink.SocketDestroy omits the cookie, so it could hit a listener on the same port.
func destroySocket(family uint8, id netlink.SocketID) error {
	if family == unix.AF_INET {
		id.Source = id.Source.To4()
		id.Destination = id.Destination.To4()
	}
	body := []byte{0: family, 1: unix.IPPROTO_TCP, 55: 0}
	binary.BigEndian.PutUint16(body[8:], id.SourcePort)
	binary.BigEndian.PutUint16(body[10:], id.DestinationPort)
	copy(body[12:], id.Source)
	copy(body[28:], id.Destination)
	binary.NativeEndian.PutUint32(body[44:], id.Interface)
	binary.NativeEndian.PutUint32(body[48:], id.Cookie[0])
	binary.NativeEndian.PutUint32(body[52:], id.Cookie[1])
	request := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	request.AddRawData(body)
	_, err := request.Execute(unix.NETLINK_INET_DIAG, 0)
	return err
}
