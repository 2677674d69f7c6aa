package meta

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/liveness/lease"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
	"shoal/placement/repair"
)

// refusingAPI refuses every transaction that changes one node.
type refusingAPI struct {
	API
	refused string
	commits int
	lost    map[string]bool
}

func (a *refusingAPI) Commit(_ context.Context, changes []placement.Change) (store.Revision, error) {
	a.commits++
	if slices.ContainsFunc(changes, func(c placement.Change) bool { return c.Object.GetName() == a.refused }) {
		return 0, errors.New("refused")
	}
	for _, c := range changes {
		a.lost[c.Object.GetName()] = true
	}
	return 0, nil
}

func TestLostNodesAreWrittenInBatches(t *testing.T) {
	const nodes = 40
	book := records.New(consensustest.NewHost(t, 1), time.Now)
	for refused, want := range map[string]struct{ lost, commits int }{"": {nodes, 2}, "node-39": {nodes - 1, 2 + 2*nodes - nodeBatch}} {
		api := &refusingAPI{refused: refused, lost: map[string]bool{}}
		l := &Leader{
			Records: book, Leases: heartbeat.NewTable(clock.New(nil)), Members: gossip(nil), API: api, Log: slog.New(slog.DiscardHandler),
			queue: feed.NewQueue(), view: placement.NewView(), judge: lease.Judge{Since: time.Now().Add(-time.Hour), Repair: repair.Defaults()},
		}
		for i := range nodes {
			l.view.Upsert(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("node-%02d", i)}})
		}
		l.judgeNodes(t.Context(), time.Now())
		if len(api.lost) != want.lost || api.commits != want.commits {
			t.Errorf("with %q refused: %d nodes in %d commits, want %+v", refused, len(api.lost), api.commits, want)
		}
	}
}

func TestKubernetesServiceIsCapped(t *testing.T) {
	var peers []netip.AddrPort
	for i := range 3 * maxServers {
		peers = append(peers, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 7443))
	}
	if got := fewServers(slices.Clone(peers[:maxServers])); !slices.Equal(got, peers[:maxServers]) {
		t.Errorf("of %d peers, %d serve", maxServers, len(got))
	}
	before, after := fewServers(slices.Clone(peers)), fewServers(slices.Clone(peers[1:]))
	if len(before) != maxServers || len(after) != maxServers {
		t.Fatalf("%d and %d endpoints, want %d", len(before), len(after), maxServers)
	}
	if added := slices.DeleteFunc(after, func(p netip.AddrPort) bool { return slices.Contains(before, p) }); len(added) > 1 {
		t.Errorf("one lost peer brings %d other endpoints", len(added))
	}
}
