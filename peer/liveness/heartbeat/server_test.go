package heartbeat

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"shoal/consensus/store"
	"shoal/peer/liveness/clock"
	"shoal/peer/transport"
)

// FuzzRenewals answers what other peers may send as a renewal. Whatever it is, nothing panics, and a peer renews no lease but its own.
func FuzzRenewals(f *testing.F) {
	for _, seed := range []string{
		`{"node":"mine","now":"2026-01-01T00:00:00Z","quarantined":[1,2,18446744073709551615]}`,
		`{"node":"other","now":"9999-12-31T23:59:59Z"}`,
		`{"node":"mine","now":"0001-01-01T00:00:00Z"}`,
		`{"node":"mine","now":"x"}`,
		`[`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, body string) {
		table := NewTable(clock.New(nil))
		table.Judge(always{}, map[string]bool{}, 1)
		table.Renew("third", time.Now(), 0, nil)
		peer := &leader{}
		peer.leads.Store(true)
		server := &Server{Table: table, Peer: peer}
		mux := http.NewServeMux()
		server.Handle(mux)
		r := httptest.NewRequest(http.MethodPost, renewPath, strings.NewReader(body))
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r.WithContext(transport.WithCaller(r.Context(), "peer of mine")))
		if w.Code != http.StatusOK && w.Code != http.StatusBadRequest && w.Code != http.StatusServiceUnavailable {
			t.Fatalf("%d: %s", w.Code, w.Body)
		}
		for node := range table.Times() {
			if node != "mine" && node != "third" {
				t.Fatalf("the lease of %q was renewed", node)
			}
		}
		if len(table.Quarantined("mine")) > store.MaxShard+1 {
			t.Fatal("more replicas are quarantined than there can be shards")
		}
	})
}
