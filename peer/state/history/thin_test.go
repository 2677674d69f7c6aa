package history

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// noise is incompressible.
func noise(seed, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return string(b)
}

func object(kind, namespace, name, value string) store.Op {
	return store.Op{Key: feed.Registry + kind + "/" + namespace + "/" + name, Value: []byte(value)}
}

// read returns the objects of a query's namespace, or of all.
func read(a *Archive, q Query) (map[string]string, error) {
	q.About, q.Shard = aboutState, 1
	out, err := a.respond(q)
	state := map[string]string{}
	for _, c := range out.changes {
		if strings.Contains(c.Key, "/"+q.Namespace) {
			state[c.Key] = string(c.Value)
		}
	}
	return state, err
}

var all = []string{feed.Registry}

func TestBusyNamespaceLosesItsOwnHistory(t *testing.T) {
	for kind, write := range map[string]func(round int) []store.Op{
		"configmaps": func(round int) []store.Op {
			return []store.Op{object("configmaps", "busy", "large", noise(round, 450_000))}
		},
		"events": func(round int) (ops []store.Op) {
			for i := range 450 {
				ops = append(ops, object("events", "busy", fmt.Sprint(i), noise(round*450+i, 1000)))
			}
			return ops
		},
	} {
		dir, shard := t.TempDir(), newReplica()
		limits := Limits{Age: ample.Age, Bytes: 8 << 20}
		a := shard.archive(dir, limits)
		// A copy of this object in each segment would exceed the limit, too.
		quiet := object("configmaps", "quiet", "settings", noise(-1, 1<<20))
		before := shard.write(time.Second, quiet, object("pods", "busy", "web", "small"), write(0)[0])
		a.Keep()
		for round := range 100 {
			shard.write(10*time.Second, write(round)...)
			a.Keep()
			if a.size() > limits.Bytes {
				t.Fatalf("%s: the archive has %d bytes", kind, a.size())
			}
		}
		a = shard.archive(dir, limits)
		if state, err := read(a, Query{Prefixes: all, Namespace: "quiet", At: before}); err != nil || state[quiet.Key] != string(quiet.Value) {
			t.Errorf("%s: the neighbour has %d objects: %v", kind, len(state), err)
		}
		if state, err := read(a, Query{Prefixes: []string{feed.Pods}, At: before}); err != nil || len(state) != 1 {
			t.Errorf("%s: the pods are %q: %v", kind, state, err)
		}
		for _, namespace := range []string{"busy", ""} {
			if _, err := read(a, Query{Prefixes: all, Namespace: namespace, At: before}); !errors.Is(err, errNotHere) {
				t.Errorf("%s: namespace %q is read without its lost objects: %v", kind, namespace, err)
			}
		}
		changes := Query{About: aboutChanges, Shard: 1, Prefixes: all, At: before}
		if _, err := a.respond(changes); err == nil {
			t.Errorf("%s: a peer of 0.7 gets incomplete changes", kind)
		}
		changes.Partial = true
		if out, err := a.respond(changes); err != nil || !out.Partial || len(out.changes) != 2 {
			t.Errorf("%s: %d changes, partial %t: %v", kind, len(out.changes), out.Partial, err)
		}
		if spans := a.current(1).spans(Query{Prefixes: all, Namespace: "quiet"}); len(spans) != 1 || len(a.Problems()) > 0 {
			t.Errorf("%s: the neighbour has the spans %v; problems: %q", kind, spans, a.Problems())
		}
	}
}

// TestThinnedHistoryIsExactOrUnknown shrinks, restarts and damages an archive, and reads every revision in every scope.
func TestThinnedHistoryIsExactOrUnknown(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		dir, shard := t.TempDir(), newReplica()
		a, state, moments := shard.archive(dir, ample), map[string]string{}, map[store.Revision]map[string]string{}
		for step := range rapid.IntRange(1, 30).Draw(r, "steps") {
			size := rapid.SampledFrom([]int{0, 10, 3000, 3000}).Draw(r, "size")
			op := object(rapid.SampledFrom([]string{"pods", "events"}).Draw(r, "kind"), rapid.SampledFrom([]string{"n1", "n2"}).Draw(r, "namespace"),
				"x", noise(step, size))
			state[op.Key] = string(op.Value)
			if size == 0 {
				op.Delete = true
				delete(state, op.Key)
			}
			moments[shard.write(rapid.SampledFrom([]time.Duration{time.Second, time.Second, 7 * time.Hour}).Draw(r, "after"), op)] = maps.Clone(state)
			a.Keep()
			switch s := a.shards[1]; rapid.IntRange(0, 7).Draw(r, "then") {
			case 0:
				a = shard.archive(dir, ample)
			case 1, 2:
				a.Shrink(rapid.Int64Range(1, 8000).Draw(r, "bytes"))
			case 3, 4, 5: // as a busy writer would
				if last := s.segments[len(s.segments)-1]; last.To > last.From {
					if err := errors.Join(last.add(nil, last.To), s.begin(shard.View(), last.To)); err != nil {
						r.Fatal(err)
					}
				}
			}
		}
		if files, _ := filepath.Glob(dir + "/1/*"); rapid.Bool().Draw(r, "damage") {
			file := rapid.SampledFrom(files).Draw(r, "file")
			content, _ := os.ReadFile(file)
			content[rapid.IntRange(0, len(content)-1).Draw(r, "byte")] ^= rapid.SampledFrom([]byte{3, 0x10}).Draw(r, "bits")
			if err := os.WriteFile(file, content, 0o600); err != nil {
				r.Fatal(err)
			}
			a = shard.archive(dir, ample)
		}
		for at, whole := range moments {
			for _, q := range []Query{{Prefixes: all}, {Prefixes: all, Namespace: "n1"}, {Prefixes: []string{feed.Pods}}} {
				want := maps.Clone(whole)
				maps.DeleteFunc(want, func(key, _ string) bool {
					return !strings.HasPrefix(key, q.Prefixes[0]) || !strings.Contains(key, "/"+q.Namespace)
				})
				q.At = at
				if got, err := read(a, q); err == nil && !maps.Equal(got, want) {
					r.Fatalf("%+v: %.20q; want %.20q", q, got, want)
				}
			}
		}
	})
}

func TestLargestWriterLosesFirst(t *testing.T) {
	old, recent := &segment{}, &segment{}
	shares := []share{
		{old, "quiet", "q", 50}, {old, "busy", "small", 20}, {old, "busy", "large", 30}, {recent, "busy", "small", 5}, {recent, "busy", "large", 30},
	}
	for bytes, want := range map[int64]string{0: "[] []", 30: "[large] []", 31: "[large] [large]", 61: "[large q] [large]"} {
		if losses := chooseLosses(shares, bytes); fmt.Sprint(losses[old], losses[recent]) != want {
			t.Errorf("for %d bytes: %v %v, want %s", bytes, losses[old], losses[recent], want)
		}
	}
}
