package vip

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"shoal/mesh/podnet"
)

// openPodNetwork creates the bridge, whose address is the source of the route to the Service CIDR.
func openPodNetwork(t testing.TB) {
	t.Helper()
	node := testNode()
	n, err := podnet.Open(t.Context(), podnet.Config{PodCIDR: node.PodCIDR, ClusterCIDR: node.ClusterCIDR})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(context.Background()); err != nil {
			t.Errorf("close pod network: %v", err)
		}
	})
}

// newKernelRuleset returns the kernel's ruleset, which is removed when the test finishes.
func newKernelRuleset(t testing.TB) Ruleset {
	t.Helper()
	openPodNetwork(t)
	ruleset, err := hostRuleset(testNode().Gateway())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := ruleset.Remove(context.Background()); err != nil {
			t.Errorf("remove: %v", err)
		}
	})
	return ruleset
}

// After any sequence of changes, the kernel has exactly the table's state.
func TestKernelFollowsTable(t *testing.T) {
	ruleset := newKernelRuleset(t)
	rapid.Check(t, func(rt *rapid.T) {
		table := NewTable()
		if err := ruleset.Replace(t.Context(), testNode(), table.State()); err != nil {
			rt.Fatal(err)
		}
		for range rapid.IntRange(1, 5).Draw(rt, "batches") {
			for range rapid.IntRange(1, 3).Draw(rt, "changes") {
				owner := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(rt, "owner")
				table.Set(owner, rapid.SliceOfN(rapid.Custom(drawFront), 0, 4).Draw(rt, "fronts"))
			}
			if err := ruleset.Apply(t.Context(), table.Flush()); err != nil {
				rt.Fatal(err)
			}
			dump, err := ruleset.Dump(t.Context())
			if err != nil {
				rt.Fatal(err)
			}
			state, base, _ := strings.Cut(dump, "base ")
			if state != table.State().String() {
				rt.Fatalf("the kernel has\n%swant\n%s", state, table.State())
			}
			if !strings.Contains(base, "postrouting") {
				rt.Fatalf("the base chains are gone: %q", base)
			}
		}
	})
}

func TestRemoveLeavesNothing(t *testing.T) {
	openPodNetwork(t)
	ruleset, err := hostRuleset(testNode().Gateway())
	if err != nil {
		t.Fatal(err)
	}
	table, _ := fill(10)
	if err := ruleset.Replace(t.Context(), testNode(), table.State()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := ruleset.Remove(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if dump, err := ruleset.Dump(t.Context()); err != nil || dump != "" {
		t.Errorf("left: %q, %v", dump, err)
	}
}

// A starting peer adopts the previous table, unless its rules were changed while no peer ran. Session affinity survives in both cases.
func TestAdoptionRequiresIntactRules(t *testing.T) {
	ruleset := newKernelRuleset(t)
	table, _ := fill(10)
	if err := ruleset.Replace(t.Context(), testNode(), table.State()); err != nil {
		t.Fatal(err)
	}
	run := func(command string) string {
		t.Helper()
		out, err := exec.Command("sh", "-ec", command).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		return string(out)
	}
	run("nft add element ip shoal-services affinity '{ 10.32.7.9 . 10.96.0.1 . tcp . 80 timeout 1h : 10.32.0.1 . 8080 }'")
	handle := func() string { return run("nft -a list table ip shoal-services | grep ' handle' | head -1") }
	before := handle()
	for _, c := range []struct {
		command string
		adopted bool
	}{{"true", true}, {"nft flush chain ip shoal-services prerouting", false}, {"nft flush chain ip shoal-services lb_3", false},
		{"nft add rule ip shoal-services output accept", false}} {
		run(c.command)
		next, err := hostRuleset(testNode().Gateway())
		if err != nil {
			t.Fatal(err)
		}
		if err := next.Replace(t.Context(), testNode(), table.State()); err != nil {
			t.Fatal(err)
		}
		now := handle()
		if (now == before) != c.adopted {
			t.Errorf("after %q the table is %s, before it was %s", c.command, now, before)
		}
		before = now
		if clients := run("nft list map ip shoal-services affinity"); !strings.Contains(clients, "10.32.7.9 . 10.96.0.1 . tcp . 80 timeout") {
			t.Errorf("after %q the affinity entry is lost: %s", c.command, clients)
		}
	}
}

// The nft tool aborts at a type whose size it does not know, and then lists no other table either.
func TestNftCanListTheRules(t *testing.T) {
	ruleset := newKernelRuleset(t)
	table, _ := fill(10)
	if err := ruleset.Replace(t.Context(), testNode(), table.State()); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("nft", "list", "ruleset").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "map endpoints") {
		t.Errorf("%v: %s", err, out)
	}
}

func BenchmarkKernelOneService(b *testing.B) {
	benchKernel(b, func(b *testing.B, ruleset Ruleset, n int) {
		table, fronts := fill(n)
		if err := ruleset.Replace(b.Context(), testNode(), table.State()); err != nil {
			b.Fatal(err)
		}
		b.ResetTimer()
		for i := range b.N {
			table.Set("service 7", fronts(7, i+1))
			if err := ruleset.Apply(b.Context(), table.Flush()); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkKernelReplace(b *testing.B) {
	benchKernel(b, func(b *testing.B, ruleset Ruleset, n int) {
		table, _ := fill(n)
		b.ResetTimer()
		for range b.N {
			if err := ruleset.Replace(b.Context(), testNode(), table.State()); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// benchKernel runs a benchmark with 1,000 and with 10,000 Services.
func benchKernel(b *testing.B, measure func(b *testing.B, ruleset Ruleset, services int)) {
	for _, n := range []int{1000, 10000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			measure(b, newKernelRuleset(b), n)
		})
	}
}
