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

// Socket is where the stand-in of a peer listens, in its state directory.
func Socket(stateDir string) string { return filepath.Join(stateDir, "standin.sock") }

// Things that are held, by name.
const (
	port       = "port"
	namesUDP   = "names-udp"
	namesTCP   = "names-tcp"
	messageMax = 4 << 10
)

// message is one packet. A peer's says what it holds and does, a stand-in's what it gives back.
type message struct {
	// Holds names the descriptor beside the message, which listens at Address.
	Holds   string `json:"holds,omitempty"`
	Address string `json:"address,omitempty"`
	// Guest says that the descriptor is a connection of a client that has no answer yet.
	Guest bool `json:"guest,omitempty"`
	// Returns asks for everything that is held, and says that the peer is there. End follows the last.
	Returns bool `json:"returns,omitempty"`
	End     bool `json:"end,omitempty"`
	// Names says whether the peer answers for names itself, Renews whether it renews its lease.
	Names  *bool `json:"names,omitempty"`
	Renews *bool `json:"renews,omitempty"`
	// Pongs says that the peer responds to Ping with Pong. Vouched tells a peer that the stand-in has vouched during its stall, and has stopped.
	Pongs   bool `json:"pongs,omitempty"`
	Ping    bool `json:"ping,omitempty"`
	Pong    bool `json:"pong,omitempty"`
	Vouched bool `json:"vouched,omitempty"`
	// Forget wants everything closed: what comes next knows no stand-in.
	Forget bool `json:"forget,omitempty"`
	// Yields comes from a peer with another data directory, and wants this port closed if it is unused in the same network: the inode of its
	// namespace. End is the answer.
	Yields  int    `json:"yields,omitempty"`
	Network uint64 `json:"network,omitempty"`
	// Tunnel is about the tunnel; Network is then that of the peer.
	Tunnel *tunnelWord `json:"tunnel,omitempty"`
}

// descriptor is an open socket that this process does not read. The runtime must not know it: its poller would wake for every packet.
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

// copy returns another one of the same.
func (d descriptor) copy() (descriptor, error) {
	copied, err := unix.FcntlInt(uintptr(d), unix.F_DUPFD_CLOEXEC, 0)
	return descriptor(copied), err
}

func (d descriptor) close() {
	if d != none {
		_ = unix.Close(int(d)) // nothing is written through it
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

// receive returns the next message and the descriptor that came with it, or none. What is no message comes as an empty one.
func receive(conn *net.UnixConn) (message, descriptor, error) {
	text, rights := make([]byte, messageMax), fdpass.Buffer(1)
	n, given, _, _, err := conn.ReadMsgUnix(text, rights)
	if errors.Is(err, unix.ECONNRESET) {
		// The other side has ended with something unread. The kernel says so once, and ahead of what that side has sent before.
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
