package noderpc

import (
	"context"
	"errors"
	"net"
	"net/http"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

// The peers have quarantined replicas, have none, are too old for the request, hang, send invalid JSON, or are unreachable.
func TestQuarantined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listen := func(handler http.Handler) *bufconn.Listener {
			listener := bufconn.Listen(4096)
			server := &http.Server{Handler: handler}
			go func() { _ = server.Serve(listener) }() // until Close
			t.Cleanup(func() { _ = server.Close() })
			return listener
		}
		serve := func(handler http.Handler) *bufconn.Listener {
			mux := http.NewServeMux()
			mux.Handle("POST "+QuarantinedPath, handler)
			return listen(mux)
		}
		over := make(chan struct{})
		listeners := map[string]*bufconn.Listener{
			"broken": serve(QuarantinedHandler(func() map[uint64]string { return map[uint64]string{0: "it broke", 7: "it broke too"} })),
			"second": serve(QuarantinedHandler(func() map[uint64]string { return map[uint64]string{7: "so did this"} })),
			"well":   serve(QuarantinedHandler(func() map[uint64]string { return nil })),
			"older":  listen(http.NotFoundHandler()),
			"hangs":  serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-over })),
			"babble": serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"-1":`)) })),
		}
		t.Cleanup(func() { close(over) })
		nodes := NewClient(func(ctx context.Context, peer, service string) (net.Conn, error) {
			if listeners[peer] == nil || service != Service {
				return nil, errors.New("nobody is there")
			}
			return listeners[peer].DialContext(ctx)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got := nodes.Quarantined(ctx, []string{"broken", "second", "well", "older", "hangs", "babble", "gone"})
		want := map[uint64]map[string]string{0: {"broken": "it broke"}, 7: {"broken": "it broke too", "second": "so did this"}}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
