//go:build linux

package shimapi

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal/internal/fdpass"
)

const (
	headerSize = 4       // the length of the JSON that follows, big-endian
	maxMessage = 8 << 20 // above what execve accepts as arguments and environment
	maxFDs     = 16
)

// Conn carries messages with file descriptors over a Unix stream socket. Descriptors are plain numbers, because wrapping one in an os.File
// would wake the receiver for every write to a pipe that it only keeps open.
type Conn struct{ *net.UnixConn }

// FileConn takes over the descriptor of a connected socket.
func FileConn(fd int) (Conn, error) {
	file := os.NewFile(uintptr(fd), "socket")
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		return Conn{}, err
	}
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return Conn{}, errors.Join(fmt.Errorf("descriptor %d is not a Unix socket", fd), conn.Close())
	}
	return Conn{socket}, nil
}

// Dial connects to the shim that has the directory.
func Dial(dir string) (Conn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: filepath.Join(dir, Socket), Net: "unix"})
	return Conn{conn}, err
}

// Exchange sends a request, receives the response and closes the connection. The caller must close the descriptors.
func (c Conn) Exchange(ctx context.Context, request Request) (response Response, fds []int, err error) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if err = c.Send(request); err == nil {
		fds, err = c.Receive(&response)
	}
	return response, fds, err
}

// Hangs reports whether a shim listens in the directory and has not answered a Ping when ctx ends.
func Hangs(ctx context.Context, dir string) bool {
	conn, err := Dial(dir)
	if err != nil {
		return errors.Is(err, unix.EAGAIN) // the backlog is full
	}
	_, _, err = conn.Exchange(ctx, Request{Op: Ping})
	return err != nil && ctx.Err() != nil
}

// Send writes one message. The caller keeps its descriptors.
func (c Conn) Send(message any, fds ...int) error {
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	frame := append(binary.BigEndian.AppendUint32(make([]byte, 0, headerSize+len(body)), uint32(len(body))), body...)
	n, _, err := c.WriteMsgUnix(frame, fdpass.Encode(fds...), nil)
	if err == nil && n < len(frame) {
		_, err = c.Write(frame[n:])
	}
	return err
}

// Receive reads one message. The caller must close the descriptors.
func (c Conn) Receive(message any) ([]int, error) {
	header, control := make([]byte, headerSize), fdpass.Buffer(maxFDs)
	n, controlSize, flags, _, err := c.ReadMsgUnix(header, control)
	if err != nil {
		return nil, err
	}
	fds := fdpass.Decode(control[:controlSize])
	if err = decode(io.MultiReader(bytes.NewReader(header[:n]), c), message); err == nil && flags&unix.MSG_CTRUNC != 0 {
		err = fmt.Errorf("receive file descriptors: %w", unix.EMFILE)
	}
	if err != nil {
		CloseFDs(fds...)
		return nil, err
	}
	return fds, nil
}

func decode(from io.Reader, message any) error {
	var size uint32
	if err := binary.Read(from, binary.BigEndian, &size); err != nil {
		return err
	}
	if size > maxMessage {
		return fmt.Errorf("a message of %d bytes is too long", size)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(from, body); err != nil {
		return err
	}
	return json.Unmarshal(body, message)
}

// CloseFDs closes descriptors through which nothing is waiting to be written.
func CloseFDs(fds ...int) {
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
}

// FD returns the number of an open file. Unlike File.Fd, it never makes the file blocking, which would affect every process that shares it.
func FD(file *os.File) int {
	number := -1
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { number = int(fd) }) // a closed file has no number
	}
	return number
}

// SetTerminalSize resizes the terminal whose master is given.
func SetTerminalSize(master *os.File, width, height uint16) error {
	raw, err := master.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		err = unix.IoctlSetWinsize(int(fd), unix.TIOCSWINSZ, &unix.Winsize{Col: width, Row: height})
	})
	return errors.Join(closed, err)
}
