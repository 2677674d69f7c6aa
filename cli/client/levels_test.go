package client

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/rest"

	"shoal/cli/client/connect"
	"shoal/internal/logapi"
	"shoal/internal/moment"
	"shoal/internal/rules/protocol"
	"shoal/peer/wire/levelcheck"
)

// releasedPeer responds as a release does, as far as a client can tell releases apart. It serves every other request with an empty result.
type releasedPeer struct {
	level  atomic.Uint32
	writes atomic.Int32
}

func (p *releasedPeer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	level, kubernetes := protocol.Level(p.level.Load()), "v1.37.3"
	if level < protocol.V07 {
		kubernetes = "v1.37.2"
	} else if level > protocol.V07 && r.Header.Get(levelcheck.Header) != "" {
		w.Header().Set(levelcheck.Header, level.Decimal())
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set(moment.Header, "2026-01-02T03:04:05Z")
	switch {
	case r.URL.Path == "/version":
		fmt.Fprintf(w, `{"gitVersion": %q, "gitCommit": ""}`, kubernetes)
	case strings.HasPrefix(r.URL.Path, logapi.Prefix):
		fmt.Fprintln(w, `{"end": {}}`)
	case r.Method != http.MethodGet:
		p.writes.Add(1)
		fmt.Fprintln(w, `{"done": true}`)
	default:
		fmt.Fprintln(w, `{"ready": true}`)
	}
}

// ownCommands use Shoal's own APIs. So do ownVerbs, but as kubectl's verbs they exit the process when they fail.
var (
	ownCommands = []string{"set voters 5", "volume scrub shop/db", "releases -n shop", "diff --since 1h"}
	ownVerbs    = []string{"logs --grep panic", "get --raw /api/v1/pods --at 1h"}
)

func TestClientRefusesAnOldClusterUntilItIsUpgraded(t *testing.T) {
	peer := new(releasedPeer)
	useCluster(t, peer)
	ran := saveLogin(t)
	want := protocol.RefuseApart(protocol.Current, 0).Error()
	for _, line := range append([]string{"undo -n shop --yes", "image prune --yes"}, ownCommands...) {
		out, err := runClient(t, strings.Fields(line)...)
		if text := fmt.Sprint(out, err); err == nil || strings.Count(text, want) != 1 || peer.writes.Load() > 0 || ran() != "" {
			t.Errorf("peer %s, after %d writes: %s", line, peer.writes.Load(), text)
		}
	}
	for _, line := range []string{"version", "get --raw /api/v1/pods", "delete --raw /api/v1/namespaces/shop"} {
		if out, err := runClient(t, strings.Fields(line)...); err != nil {
			t.Errorf("peer %s: %v\n%s", line, err, out)
		}
	}

	for level := protocol.Oldest; level <= protocol.Current+1; level++ {
		peer.level.Store(uint32(level))
		for _, line := range slices.Concat(ownCommands, ownVerbs) {
			if out, err := runClient(t, strings.Fields(line)...); err != nil {
				t.Errorf("peer %s, with a cluster of %s: %v\n%s", line, level, err, out)
			}
		}
	}
}

func TestClientRefusesAClusterThatIsTwoReleasesNewer(t *testing.T) {
	peer := new(releasedPeer)
	peer.level.Store(uint32(protocol.Current + 2))
	useCluster(t, peer)
	for _, line := range ownCommands {
		out, err := runClient(t, strings.Fields(line)...)
		text := fmt.Sprint(out, err)
		if err == nil || !strings.Contains(text, "Upgrade the client to "+(protocol.Current+2).String()) || peer.writes.Load() > 0 {
			t.Errorf("peer %s, after %d writes: %s", line, peer.writes.Load(), text)
		}
	}
}

func TestHistoryOfAnOldClusterIsRefused(t *testing.T) {
	server := httptest.NewServer(new(releasedPeer))
	defer server.Close()
	past := &inThePast{at: "2026-01-02T03:04:05Z"}
	transport := past.wrapper(connect.CheckLevel(&rest.Config{Host: server.URL}))(server.Client().Transport)
	cluster := &connect.Cluster{Host: server.URL, HTTP: &http.Client{Transport: transport}}
	err := cluster.Ask(t.Context(), http.MethodGet, "/api/v1/pods", new(any))
	if want := protocol.RefuseApart(protocol.Current, 0); fmt.Sprint(err) != want.Error() {
		t.Errorf("got %v, want %v", err, want)
	}
}
