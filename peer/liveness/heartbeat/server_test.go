package heartbeat

import (
	"testing"
	"time"

	"shoal/consensus/store"
	"shoal/peer/liveness/clock"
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
		asked, err := parseRequest([]byte(body))
		if err != nil {
			return
		}
		if out := server.take(t.Context(), "peer of mine", asked); out.Refused == "" && asked.Node != "mine" {
			t.Fatalf("the renewal of %q was granted", asked.Node)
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
