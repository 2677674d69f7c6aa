package meta

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/placement"
	"shoal/placement/repair"
)

// refusingAPI refuses every transaction that changes one node.
type refusingAPI struct {
	API
	refused string
	takes   time.Duration
	commits int
	lost    map[string]bool
}

func (a *refusingAPI) Commit(_ context.Context, changes []placement.Change) (store.Revision, error) {
	a.commits++
	time.Sleep(a.takes)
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
	view, silent := placement.NewView(), map[string]time.Time{}
	for i := range nodes {
		name := fmt.Sprintf("node-%02d", i)
		view.Upsert(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
		silent[name] = time.Time{}
	}
	changes := new(repair.Judge).PlanNodes(view, silent, repair.Defaults(), time.Now()).Changes
	for name, test := range map[string]struct {
		api           refusingAPI
		lost, commits int
	}{
		"all at once":        {lost: nodes, commits: 2},
		"one is refused":     {api: refusingAPI{refused: "node-39"}, lost: nodes - 1, commits: 2 + nodes - nodeBatch},
		"old verdicts lapse": {api: refusingAPI{refused: "node-00", takes: deadlines.Authority / 4}, lost: nodes - nodeBatch + 1, commits: 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := &test.api
			api.lost = map[string]bool{}
			(&Leader{API: api, view: view, Log: slog.New(slog.DiscardHandler)}).write(t.Context(), changes, time.Now())
			if len(api.lost) != test.lost || api.commits != test.commits {
				t.Errorf("%s: %d nodes in %d commits, want %d in %d", name, len(api.lost), api.commits, test.lost, test.commits)
			}
		})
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
