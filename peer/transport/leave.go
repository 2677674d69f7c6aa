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

// canPark reports whether a connection can be passed to another process. A simulated one cannot.
func canPark(raw net.Conn) bool {
	_, ok := raw.(*net.TCPConn)
	return ok
}

// park disposes of an API client's connection once this process has stopped serving the API, and reports whether it did. The client must not get a
// TLS alert: many clients treat one as a permanent error, but retry after a delay or a closed connection.
func (l *Link) park(ctx context.Context, raw net.Conn) bool {
	if !canPark(raw) {
		return false
	}
	client := raw.(*net.TCPConn)
	// The deadline is in the future, because an expired one would also hide a ClientHello that has already arrived.
	stop := context.AfterFunc(ctx, func() { _ = client.SetReadDeadline(time.Now().Add(firstRequestGrace)) }) // fails only on a closed connection
	defer stop()
	// Decide when the first byte arrives, not when the connection is accepted.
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
		<-ctx.Done() // an immediate retry would reach this process again
	}
	_ = client.Close()
	return true
}

func isService(protocol string) bool { return strings.HasPrefix(protocol, servicePrefix) }

// divertToRelay passes an API client to the API's listener before any handshake, because a guest only relays such clients. It returns the connection
// if it is for a peer service, and otherwise nil.
func (l *Link) divertToRelay(ctx context.Context, raw net.Conn) net.Conn {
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
