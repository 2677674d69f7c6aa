package adminapi

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"shoal/internal/rules/protocol"
)

// TestCommandClientRefusesAnOldPeerUntilItIsUpgraded uses peers that state no level, as the releases up to 0.7.
func TestCommandClientRefusesAnOldPeerUntilItIsUpgraded(t *testing.T) {
	var upgraded atomic.Bool
	var writes atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == emptyPath && !upgraded.Load():
			http.NotFound(w, r)
		case r.URL.Path == emptyPath:
			handler(Calls{}).ServeHTTP(w, r) // as a guest, which has the route but does not offer the call
		case r.Method == http.MethodPost:
			writes.Add(1)
			fmt.Fprint(w, `{"done": true}`)
		default:
			fmt.Fprint(w, "{}")
		}
	}))
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err = errors.Join(err, server.Listener.Close()); err != nil {
		t.Fatal(err)
	}
	server.Listener = listener
	server.Start()
	defer server.Close()

	_, read := NewCommandClient(socket).Diagnose(t.Context())
	written := NewCommandClient(socket).Set(t.Context(), "voters", "5", nil)
	for _, err := range []error{read, written} {
		if !errors.As(err, new(LevelError)) || !strings.Contains(err.Error(), "Upgrade the cluster to "+protocol.Oldest.String()) ||
			writes.Load() > 0 {
			t.Errorf("%v, after %d writes", err, writes.Load())
		}
	}
	_, noStatus := NewCommandClient(socket).Status(t.Context())
	_, noProgram := NewCommandClient(socket).Program(t.Context(), "")
	if err := errors.Join(noStatus, noProgram); err != nil {
		t.Errorf("what an upgrade reads: %v", err)
	}

	upgraded.Store(true)
	if err := NewCommandClient(socket).Set(t.Context(), "voters", "5", nil); err != nil || writes.Load() != 1 {
		t.Errorf("after the upgrade: %v, and %d writes", err, writes.Load())
	}
}
