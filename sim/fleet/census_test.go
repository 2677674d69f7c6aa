package fleet

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
	"shoal/internal/testkit/census"
)

// censusBounds lists what grows in the first minutes of churn, and what bounds it. The field Most is per peer.
var censusBounds = []census.Bound{
	{Names: `consensus/logstore\.group\.runs$`, Limit: "a snapshot truncates the raft log at 16 MiB"},
	{Names: `consensus/store\.(fifo|requestIndex|tree)\.`, Limit: "10 minutes of history and 32,768 requests; keys are counted apart"},
	{Names: `consensus/store\.(Usage\.Largest|state\.namespaces)$`, Limit: "a deleted namespace's kept Secrets expire; keys are counted apart"},
	{Names: `api/storage\.journal\.events$`, Limit: "256 events for each reader"},
	{Names: `keys /shoal/served/`, Limit: "1,000 deleted Secrets for each guest; 90 days after the guest's removal"},
	{Names: `records\.Revoked\.peers$|membership\.Membership\.removed$`, Limit: "a guest's removal expires after 400 days"},
	{Names: `lease\.Table\.at$`, Limit: "a deleted node is dropped after an hour"},
	{Names: `podnet\.Pool\.released$`, Limit: "the node's pod CIDR", Most: 256},
	{Names: `access\.certificates\.known$`, Limit: "1,024 certificates", Most: 1024},
	{Names: `datashard\.Events\.made$`, Limit: "one recorder for each shard and controller"},
	{Names: `user\.DefaultInfo\.(Extra|Groups)$`, Limit: "the users of those certificates"},
	{Names: `guestlimit\.Limiter\.budgets$`, Limit: "8,192 budgets", Most: 8192 * lruEntry},
	{Names: `lifecycle\.Lifecycle\.forceLiveLookupCache$`, Limit: "100 namespaces", Most: 100 * lruEntry},
	{Names: `limitranger\.LimitRanger\.liveLookupCache$`, Limit: "10,000 namespaces", Most: 10000 * lruEntry},
	{Names: `encrypt/aes\.simpleCache\.cache$`, Limit: "a derived key expires after 10 minutes"},
	{Names: `goroutines in shoal/sim/fleet\.`, Limit: "the watchdogs of the simulated machines"},
	{Names: `resourcequota\.quotaEvaluator\.work$`, Limit: "an evaluator is replaced after 16,384 requests", Most: 16384},
}

// lruEntry is the count of one LRU cache entry: once in the map, and once in the list.
const lruEntry = 2

// plantedLeak keeps the name of every namespace that it has seen.
type plantedLeak struct{ namespaces map[string]bool }

// plantedName is the name of that leak in a census.
const plantedName = "shoal/sim/fleet.plantedLeak.namespaces"

// TestCensus runs identical rounds of churn with fresh names, and fails for anything of which the peers hold more after each round. A leak grows in
// all rounds, so whatever has grown in the first four gets further rounds to level off. SHOAL_FLEET_FOR=15m waits that long after each round; with -v
// the test lists the bounded growth too.
func TestCensus(t *testing.T) {
	const leastRounds, mostRounds = 4, 8
	dir := t.TempDir()
	rest := virtualWanted(t, 45*time.Second)
	leak := &plantedLeak{namespaces: map[string]bool{}}
	bounds := slices.Clone(censusBounds)
	for i := range bounds {
		bounds[i].Most *= peersWanted(t, 3)
	}
	var taken []census.Counts
	var unbounded []census.Growth
	synctest.Test(t, func(t *testing.T) {
		f := Open(dir, 1, peerLog)
		defer f.Close()
		ctx, cancel := context.WithTimeout(context.Background(), mostRounds*(rest+10*time.Minute))
		defer cancel()
		if err := f.Grow(ctx, peersWanted(t, 3)); err != nil {
			t.Fatal(err)
		}
		for round := 0; round < leastRounds || round < mostRounds && len(unbounded) > 1; round++ {
			c := &churn{t: t, ctx: ctx, fleet: f, round: round}
			c.run()
			for _, name := range c.names() {
				leak.namespaces[name] = true
			}
			time.Sleep(rest)
			counts, err := f.census(ctx, leak)
			if err != nil {
				t.Fatal(err)
			}
			taken = append(taken, counts)
			unbounded = census.Unbounded(census.Growing(churnEach/2, taken...), bounds)
		}
	})
	if t.Failed() {
		return
	}
	for _, growth := range census.Growing(churnEach/2, taken...) {
		t.Log(growth)
	}
	if !slices.ContainsFunc(unbounded, func(g census.Growth) bool { return g.Name == plantedName }) {
		t.Error("the planted leak was not found")
	}
	for _, growth := range unbounded {
		if growth.Name != plantedName {
			t.Errorf("grows in every round: %v; remove the entries, or add their limit to censusBounds", growth)
		}
	}
	// Check that the census reaches each part of the peer. Otherwise it would silently miss leaks there.
	for _, part := range []string{"peer/transport", "peer/api/storage", "placement/turn", "runtime/pods", "consensus/store"} {
		found := false
		for name, count := range taken[0] {
			found = found || count > 0 && strings.HasPrefix(name, "shoal/"+part+".")
		}
		if !found {
			t.Errorf("nothing of %s was counted", part)
		}
	}
}

// census counts the keys of the store, and the files, goroutines and memory of the running peers. more is counted as a peer's memory.
func (f *Fleet) census(ctx context.Context, more any) (census.Counts, error) {
	counts := census.Counts{}
	roots := []any{more}
	var store *consensus.Host
	for _, m := range f.Machines() {
		if inside, running := f.Inside(m); running {
			roots = append(roots, inside.Root)
			counts.Files("data", m.dir, nil)
			if store == nil {
				store = inside.Store
			}
		}
	}
	if store == nil {
		return nil, errors.New("no peer runs")
	}
	for _, shard := range store.Status() {
		list, err := store.List(ctx, shard.Shard, consensus.ListOptions{Prefix: "/"}, consensus.Linearizable)
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", shard.Shard, err)
		}
		for _, kv := range list.KVs {
			if kv.Expires == 0 {
				counts["keys "+census.Pattern(kv.Key)]++
			}
		}
	}
	synctest.Wait() // from here on no other goroutine runs, until this one blocks
	dump := make([]byte, 64<<20)
	counts.Goroutines(string(dump[:goruntime.Stack(dump, true)]))
	counts.Heap(outsideOfPeers, roots...)
	return counts, nil
}

// outsideOfPeers accepts the simulated machine, the test, and API objects, of which only the number counts.
func outsideOfPeers(t reflect.Type) bool {
	for _, prefix := range []string{
		"shoal/sim/fleet", "shoal/runtime/pods/podstest", "shoal/consensus/consensustest", "github.com/lni/vfs", "testing", "k8s.io/api/",
		"k8s.io/apimachinery/pkg/apis/meta/v1",
	} {
		if strings.HasPrefix(t.PkgPath(), prefix) {
			return t != reflect.TypeFor[plantedLeak]()
		}
	}
	return false
}
