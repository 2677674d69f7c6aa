// Package sockio has the socket primitives that the gateway's proxies share: pooled buffers, the sizes of the kernel's queues, and reads that hold
// no buffer while they wait.
package sockio

import (
	"errors"
	"io"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// LongAgo is an expired deadline. Setting it interrupts blocked reads or writes.
var LongAgo = time.Unix(1, 0)

// IsReset reports whether an error means that the other end has reset the connection.
func IsReset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// Queued returns how many bytes can be read from a socket without waiting.
func Queued(raw syscall.RawConn) (n int) {
	_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCINQ) }) // the next read reports any error
	return n
}

// Unsent returns how many written bytes the kernel has not sent yet.
func Unsent(raw syscall.RawConn) (n int) {
	_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) }) // a closed socket has none
	return n
}

// Await is Queued that waits for at least one byte. It returns io.EOF at the end of the stream.
func Await(raw syscall.RawConn) (n int, err error) {
	waitErr := raw.Read(func(fd uintptr) bool {
		if n, err = unix.IoctlGetInt(int(fd), unix.SIOCINQ); n > 0 || err != nil {
			return true
		}
		var one [1]byte
		n, _, err = syscall.Recvfrom(int(fd), one[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		return !errors.Is(err, syscall.EAGAIN)
	})
	switch {
	case waitErr != nil:
		return 0, waitErr
	case err != nil:
		return 0, err
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// Reader reads from a socket, and holds no buffer while it waits.
type Reader struct {
	raw     syscall.RawConn
	attempt func(fd uintptr) bool // tryRead, allocated once
	large   bool
	buffer  *[]byte
	n       int
	err     error
}

// NewReader returns a Reader for a socket.
func NewReader(raw syscall.RawConn) *Reader {
	r := &Reader{raw: raw}
	r.attempt = r.tryRead
	return r
}

// Read returns a borrowed buffer with n > 0 bytes, or an error.
func (r *Reader) Read(large bool) (buffer *[]byte, n int, err error) {
	r.large = large
	if err := r.raw.Read(r.attempt); err != nil {
		return nil, 0, err
	}
	buffer = r.buffer
	r.buffer = nil
	return buffer, r.n, r.err
}

func (r *Reader) tryRead(fd uintptr) bool {
	buffer := GetBuffer(r.large)
	r.err = syscall.EINTR
	for errors.Is(r.err, syscall.EINTR) {
		r.n, r.err = syscall.Read(int(fd), ReadSpace(buffer))
	}
	if r.n > 0 {
		r.buffer = buffer
		return true
	}
	PutBuffer(buffer)
	if r.err == nil {
		r.err = io.EOF
	}
	return !errors.Is(r.err, syscall.EAGAIN)
}
