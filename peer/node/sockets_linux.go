package node

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// waitingSockets returns the addresses of listening "tcp" sockets or of unconnected "udp" sockets. proc replaces /proc; "" is the host's.
func waitingSockets(proc, protocol string) ([]netip.AddrPort, error) {
	if proc == "" && protocol == "tcp" {
		if found, err := tcpListeners(); err == nil { // a kernel may be without tcp_diag
			return found, nil
		}
	}
	var found []netip.AddrPort
	err := scanSockets(cmp.Or(proc, "/proc"), protocol, func(at netip.AddrPort, _ string) { found = append(found, at) })
	return found, err
}

// scanSockets visits the sockets of [waitingSockets] in the tables of a directory of /proc.
func scanSockets(proc, protocol string, visit func(at netip.AddrPort, inode string)) error {
	for _, table := range []string{protocol, protocol + "6"} {
		file, err := os.Open(filepath.Join(proc, "net", table))
		if errors.Is(err, fs.ErrNotExist) { // no IPv6, or a simulated machine
			continue
		}
		if err != nil {
			return err
		}
		lines := bufio.NewScanner(file)
		lines.Scan() // the header line
		for lines.Scan() {
			if at, inode, waiting := parseSocket(lines.Text()); waiting {
				visit(at, inode)
			} else if protocol == "tcp" {
				break // the kernel lists listening sockets first, and there may be many others
			}
		}
		if err := errors.Join(lines.Err(), file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// From sock_diag(7): the size of inet_diag_req_v2 and the offset of its states, and the offsets of the local port and address in inet_diag_msg.
const (
	diagRequest = 56
	diagStates  = 4
	diagPort    = 4
	diagAddress = 8
)

// tcpListeners asks the kernel for the listening sockets only. Reading past them in /proc/net/tcp makes the kernel walk its hash table of
// all connections, which takes milliseconds.
func tcpListeners() (found []netip.AddrPort, err error) {
	conn, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	for family, size := range map[byte]int{unix.AF_INET: 4, unix.AF_INET6: 16} {
		request := make([]byte, diagRequest)
		request[0], request[1] = family, unix.IPPROTO_TCP
		binary.NativeEndian.PutUint32(request[diagStates:], 1<<unix.BPF_TCP_LISTEN)
		answers, err := conn.Execute(netlink.Message{
			Header: netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}, Data: request,
		})
		if err != nil {
			return nil, err
		}
		for _, answer := range answers {
			if len(answer.Data) < diagAddress+size {
				return nil, fmt.Errorf("the kernel describes a socket in %d bytes", len(answer.Data))
			}
			addr, _ := netip.AddrFromSlice(answer.Data[diagAddress:][:size])
			found = append(found, netip.AddrPortFrom(addr.Unmap(), binary.BigEndian.Uint16(answer.Data[diagPort:])))
		}
	}
	return found, nil
}

// States in /proc/net: a listening TCP socket, and an unconnected UDP socket.
const (
	stateListen = "0A"
	stateClose  = "07"
)

const inodeField = 9

// parseSocket parses one line of /proc/net/{tcp,udp}[6]: the local address, the inode, and whether the socket is listening or unconnected.
// Addresses are 32-bit words in host byte order.
func parseSocket(line string) (at netip.AddrPort, inode string, waiting bool) {
	fields := strings.Fields(line)
	if len(fields) > inodeField {
		inode = fields[inodeField]
	}
	if len(fields) < 4 {
		return at, inode, false
	}
	words, number, _ := strings.Cut(fields[1], ":")
	port, err := strconv.ParseUint(number, 16, 16)
	if err != nil {
		return at, inode, false
	}
	var raw []byte
	for ; len(words) >= 8; words = words[8:] {
		word, err := strconv.ParseUint(words[:8], 16, 32)
		if err != nil {
			return at, inode, false
		}
		raw = binary.NativeEndian.AppendUint32(raw, uint32(word))
	}
	addr, _ := netip.AddrFromSlice(raw) // any other length gives an invalid address, which matches nothing
	return netip.AddrPortFrom(addr.Unmap(), uint16(port)), inode, fields[3] == stateListen || fields[3] == stateClose
}
