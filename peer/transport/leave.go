package transport

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"shoal/peer/transport/hello"
)

// canWait reports whether leave decides about a connection: not about simulated ones.
func canWait(raw net.Conn) bool {
	_, ok := raw.(*net.TCPConn)
	return ok
}

// leave reports whether a connection is not served here: it is from a client of the API, which this peer has ended to serve. The client must not be
// told so. Many take an alert for a lasting fault, while one that waits, or whose connection merely ends, asks again.
func (l *Link) leave(ctx context.Context, raw net.Conn) bool {
	if !canWait(raw) {
		return false
	}
	client := raw.(*net.TCPConn)
	// An expired deadline would also hide a ClientHello that has already arrived.
	stop := context.AfterFunc(ctx, func() { _ = client.SetReadDeadline(time.Now().Add(lastCall)) }) // it has one
	defer stop()
	// What counts is the moment at which the client speaks.
	if err := hello.Await(client); err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) && errors.Is(ctx.Err(), context.Canceled) && l.config.Keep != nil {
			l.config.Keep(client) // the port is closing before the client's handshake has timed out
		}
		_ = client.Close()
		return true
	}
	if !l.api.leaving.Load() {
		return false
	}
	protocols, err := hello.Protocols(client)
	if err == nil && slices.ContainsFunc(protocols, isService) {
		return false
	}
	if err == nil && (l.config.Keep == nil || !l.config.Keep(client)) {
		<-ctx.Done() // if it asked again now, it would be here again
	}
	_ = client.Close()
	return true
}

func isService(protocol string) bool { return strings.HasPrefix(protocol, servicePrefix) }

// setAside hands a client of the API to the API's listener before any handshake, because a guest only relays it. It returns the connection of
// any other caller, and else nil.
func (l *Link) setAside(ctx context.Context, raw net.Conn) net.Conn {
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	protocols, conn, err := hello.Read(raw)
	if stop() && err == nil {
		if slices.ContainsFunc(protocols, isService) {
			return conn
		}
		if l.api.put(conn) == nil {
			return nil
		}
	}
	_ = raw.Close()
	return nil
}
