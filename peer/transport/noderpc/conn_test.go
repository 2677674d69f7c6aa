package noderpc

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

// The connection survives refused requests. It is replaced for another peer, and after it has closed.
func TestConnReusesItsConnection(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("POST /double", Handler(func(_ *http.Request, in int) (int, error) {
		if in < 0 {
			return 0, errors.New("too little")
		}
		return 2 * in, nil
	}))
	hold := make(chan struct{})
	mux.Handle("POST /late", Handler(func(*http.Request, int) (int, error) {
		<-hold
		return 0, nil
	}))
	server := httptest.NewServer(mux)
	defer server.Close()
	defer close(hold)
	var dialled atomic.Int32
	conn := NewClient(func(ctx context.Context, _, _ string) (net.Conn, error) {
		dialled.Add(1)
		return (&net.Dialer{}).DialContext(ctx, "tcp", server.Listener.Addr().String())
	}).Conn()
	defer conn.Close()

	call := func(peer string, in int, want string, connections int32) {
		t.Helper()
		var out int
		err := conn.Post(t.Context(), peer, "/double", in, &out)
		if got := errorText(err); got != want || err == nil && out != 2*in || dialled.Load() != connections {
			t.Errorf("twice %d is %d, %q, over connection %d", in, out, got, dialled.Load())
		}
	}
	call("a", 1, "", 1)
	call("a", -1, "too little", 1)
	call("a", 2, "", 1)
	if err := conn.Post(t.Context(), "a", "/nothing", 1, new(int)); !errors.Is(err, ErrUnknownCall) {
		t.Errorf("an unknown path: %v", err)
	}
	call("a", 3, "", 1)
	call("b", 4, "", 2)
	server.CloseClientConnections()
	call("b", 5, "", 3)

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := conn.Post(ctx, "b", "/late", 1, new(int)); err == nil {
		t.Error("no error from a peer that does not answer")
	}
	call("b", 6, "", 4)
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
