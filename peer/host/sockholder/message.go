package sockholder

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal/internal/fdpass"
)

// Socket returns the path of the holder's Unix socket in a peer's state directory.
func Socket(stateDir string) string { return filepath.Join(stateDir, "standin.sock") }

// The names of the held sockets, and the size limit of a message.
const (
	port       = "port"
	namesUDP   = "names-udp"
	namesTCP   = "names-tcp"
	messageMax = 4 << 10
)

// message is one packet of the protocol. The peer sends its sockets and its state, and the holder sends back what it held.
type message struct {
	// Holds names the attached socket, which listens at Address.
	Holds   string `json:"holds,omitempty"`
	Address string `json:"address,omitempty"`
	// Guest marks the attached descriptor as a client connection that has not been served yet. It is unrelated to guest peers.
	Guest bool `json:"guest,omitempty"`
	// Returns announces a running peer, and requests all held descriptors. End follows the last of them.
	Returns bool `json:"returns,omitempty"`
	End     bool `json:"end,omitempty"`
	// Names is whether the peer serves DNS itself, and Renews whether it renews its lease.
	Names  *bool `json:"names,omitempty"`
	Renews *bool `json:"renews,omitempty"`
	// For 0.7: its holder pings only a peer that sends Pongs with Renews. A holder outlives upgrades, so the field may go only when
	// containerd.CheckHelpers refuses every daemon that records no level.
	Pongs bool `json:"pongs,omitempty"`
	// The peer responds to Ping with Pong. Vouched notifies a peer that the holder vouched during its stall, and has stopped.
	Ping    bool `json:"ping,omitempty"`
	Pong    bool `json:"pong,omitempty"`
	Vouched bool `json:"vouched,omitempty"`
	// Yields is a port that a peer with another data directory needs. The holder closes it if its own peer is down and Network is
	// the inode of its own network namespace. The response is End.
	Yields  int    `json:"yields,omitempty"`
	Network uint64 `json:"network,omitempty"`
	// Tunnel is a tunnel request or response. In a request, Network is the peer's network namespace.
	Tunnel *tunnelMessage `json:"tunnel,omitempty"`
}

// descriptor is the raw file descriptor of a socket that this process does not read. It must stay out of Go's netpoller, which
// would wake for every packet.
type descriptor int

const none descriptor = -1

// duplicate returns another descriptor of an open socket.
func duplicate(socket any) (descriptor, error) {
	file, ok := socket.(unixSocket)
	if !ok {
		return none, fmt.Errorf("%T has no descriptor", socket)
	}
	raw, err := file.SyscallConn()
	if err != nil {
		return none, err
	}
	var copied int
	var failed error
	if err := raw.Control(func(fd uintptr) { copied, failed = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return none, err
	}
	return descriptor(copied), failed
}

// copy duplicates the descriptor.
func (d descriptor) copy() (descriptor, error) {
	copied, err := unix.FcntlInt(uintptr(d), unix.F_DUPFD_CLOEXEC, 0)
	return descriptor(copied), err
}

func (d descriptor) close() {
	if d != none {
		_ = unix.Close(int(d)) // no data is written through this descriptor
	}
}

// send sends a message, with a descriptor unless it is none.
func send(conn *net.UnixConn, m message, with descriptor) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	var rights []byte
	if with != none {
		rights = fdpass.Encode(int(with))
	}
	_, _, err = conn.WriteMsgUnix(text, rights, nil)
	return err
}

// receive returns the next message and its descriptor, or none. A malformed packet yields an empty message.
func receive(conn *net.UnixConn) (message, descriptor, error) {
	text, rights := make([]byte, messageMax), fdpass.Buffer(1)
	n, given, _, _, err := conn.ReadMsgUnix(text, rights)
	if errors.Is(err, unix.ECONNRESET) {
		// The other side exited with unread messages. The kernel reports that once, before it delivers the messages that are still queued.
		n, given, _, _, err = conn.ReadMsgUnix(text, rights)
	}
	if err != nil {
		return message{}, none, err
	}
	if n == 0 && given == 0 {
		return message{}, none, errEnded
	}
	with := none
	for _, fd := range fdpass.Decode(rights[:given]) {
		with.close()
		with = descriptor(fd)
	}
	var m message
	if json.Unmarshal(text[:n], &m) != nil {
		m = message{}
	}
	return m, with, nil
}

var errEnded = errors.New("the other process has exited")
