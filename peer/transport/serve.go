package transport

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"shoal/peer/transport/h2"
)

// Serve serves HTTP on one of the port's services, or any other listener, until ctx ends, and returns when the requests that were under way
// then have been answered. Where the listener proves who calls, Caller tells handlers.
func Serve(ctx context.Context, listener net.Listener, handler http.Handler, log *slog.Logger) error {
	server := &http.Server{
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			if proven, ok := conn.(*Conn); ok && proven.Guest() {
				ctx = context.WithValue(ctx, guestCaller{}, proven)
			}
			if proven, ok := conn.(interface{ PeerID() string }); ok {
				return WithCaller(ctx, proven.PeerID())
			}
			return ctx
		},
		Handler: endStreams(ctx, limitGuests(handler)), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
		// Not ctx: a write must not be cut off because the peer that took it in is being stopped.
		BaseContext: func(net.Listener) context.Context { return context.WithoutCancel(ctx) },
		ErrorLog:    slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Protocols:   new(http.Protocols),
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	if err := h2.Configure(server); err != nil {
		return err
	}
	answered := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(answered)
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerTimeout)
		defer cancel()
		if door, ok := listener.(interface{ Leave() }); ok {
			// Who is inside already gets the time to ask; everybody else waits for the next peer without having asked in vain.
			door.Leave()
			time.Sleep(lastCall)
		}
		// What is still open after the grace is cut: its client asks another peer.
		if server.Shutdown(grace) != nil {
			_ = server.Close()
		}
	})
	err := server.Serve(listener)
	if !stop() {
		<-answered // Serve returns as soon as Shutdown has been called
		return nil
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// caller is the key under which a connection's proven peer ID stands in a request's context.
type caller struct{}

// WithCaller returns a context in which Caller finds a peer.
func WithCaller(ctx context.Context, peerID string) context.Context {
	return context.WithValue(ctx, caller{}, peerID)
}

// Caller is the ID of the peer that makes a request, "" if no peer's certificate has proved one.
func Caller(r *http.Request) string {
	id, _ := r.Context().Value(caller{}).(string)
	return id
}

// answerTimeout is how long a peer that is being stopped goes on answering what it was asked before.
const answerTimeout = 5 * time.Second

// lastCall is the time between the end of a handshake and its first request.
const lastCall = 150 * time.Millisecond

// endStreams ends, with ctx, the requests that would not end by themselves: watches, followed logs, sessions. Clients begin them again at once, some
// over the connection that they have: they are asked to come back in a moment, and find the next peer.
func endStreams(ctx context.Context, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isStream(r) {
			if ctx.Err() != nil {
				w.Header().Set("Retry-After", "1")
				http.Error(w, "this peer is shutting down: try again", http.StatusServiceUnavailable)
				return
			}
			inner, cancel := context.WithCancel(r.Context())
			defer cancel()
			defer context.AfterFunc(ctx, cancel)()
			r = r.WithContext(inner)
		}
		handler.ServeHTTP(w, r)
	})
}

func isStream(r *http.Request) bool {
	if r.Header.Get("Upgrade") != "" {
		return true
	}
	query := r.URL.Query()
	for _, name := range []string{"watch", "follow"} {
		if value := query.Get(name); query.Has(name) && value != "false" && value != "0" {
			return true
		}
	}
	return false
}
