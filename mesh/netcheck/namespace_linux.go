package netcheck

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"syscall"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// namespace opens sockets in a network namespace. The zero value is the host's.
type namespace struct{ handle *netns.NsHandle }

func newNamespace() (namespace, error) {
	leave, err := enter(func() error { return unix.Unshare(unix.CLONE_NEWNET) })
	if err != nil {
		return namespace{}, fmt.Errorf("create a network namespace: %w", err)
	}
	defer leave()
	handle, err := netns.Get()
	return namespace{&handle}, err
}

// enter moves the calling goroutine's thread into another namespace until leave is called. The thread is moved back instead of discarded: the
// main thread cannot exit, and /proc/self/net would show its namespace.
func enter(move func() error) (leave func(), err error) {
	runtime.LockOSThread()
	host, err := netns.Get()
	if err == nil {
		if err = move(); err != nil {
			host.Close()
		}
	}
	if err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	return sync.OnceFunc(func() {
		defer host.Close()
		if netns.Set(host) == nil { // otherwise the thread exits with its goroutine
			runtime.UnlockOSThread()
		}
	}), nil
}

func (n namespace) enter() (leave func(), err error) {
	if n.handle == nil {
		return func() {}, nil
	}
	return enter(func() error { return netns.Set(*n.handle) })
}

func (n namespace) path() string { return fmt.Sprintf("/proc/self/fd/%d", int(*n.handle)) }

func (n namespace) dial(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error) {
	leave, err := n.enter()
	if err != nil {
		return nil, err
	}
	defer leave()
	// The socket exists when Control is called, so a connection that hangs holds no thread.
	dialer := net.Dialer{Control: func(string, string, syscall.RawConn) error {
		leave()
		return nil
	}}
	return dialer.DialContext(ctx, network, to.String())
}

// listen opens a TCP port. The kernel completes the handshakes, so nothing has to accept the connections.
func (n namespace) listen(at netip.AddrPort) (net.Listener, error) {
	leave, err := n.enter()
	if err != nil {
		return nil, err
	}
	defer leave()
	return net.Listen("tcp", at.String())
}

func (n namespace) listenICMP() (net.PacketConn, error) {
	leave, err := n.enter()
	if err != nil {
		return nil, err
	}
	defer leave()
	return net.ListenPacket("ip4:icmp", "")
}
