package history

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal/consensus/store"
	"shoal/peer/state/codec"
	"shoal/peer/state/feed"
)

// replica is one shard with a fake clock.
type replica struct {
	*store.Store
	now time.Time
}

func newReplica() *replica {
	return &replica{Store: store.New(1, store.Limits{}), now: store.Epoch.Add(time.Hour)}
}

func (r *replica) Shards() []uint64                { return []uint64{1} }
func (r *replica) Local(uint64) (store.View, bool) { return r.View(), true }
func (r *replica) Now() store.Revision             { return store.At(r.now) }

func (r *replica) write(after time.Duration, ops ...store.Op) store.Revision {
	r.now = r.now.Add(after)
	result, _ := r.Apply(store.Transaction{Stamp: r.Now(), Ops: ops})
	return result.Revision
}

func (r *replica) archive(dir string, limits Limits) *Archive {
	a := &Archive{Dir: dir, Replicas: r, Log: slog.New(slog.DiscardHandler)}
	a.SetLimits(limits)
	return a
}

var ample = Limits{Age: 1000 * time.Hour, Bytes: 1 << 40}

func put(key, value string) store.Op { return store.Op{Key: feed.Pods + key, Value: []byte(value)} }

func stateAt(a *Archive, at store.Revision) (map[string]string, error) {
	out, err := a.respond(Query{About: aboutState, Shard: 1, Prefixes: []string{feed.Registry}, At: at})
	state := map[string]string{}
	for _, c := range out.changes {
		state[strings.TrimPrefix(c.Key, feed.Pods)] = string(c.Value)
	}
	return state, err
}

// TestEveryRevisionReadsBack writes for days, with restarts, and reads the state at each revision.
func TestEveryRevisionReadsBack(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		dir, shard := t.TempDir(), newReplica()
		a, state, moments := shard.archive(dir, ample), map[string]string{}, map[store.Revision]map[string]string{}
		for step := range rapid.IntRange(1, 40).Draw(r, "steps") {
			key := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(r, "key")
			op := store.Op{Key: feed.Pods + key, Delete: true}
			if size := rapid.SampledFrom([]int{0, 1, 1, 1, 200_000}).Draw(r, "size"); size == 0 {
				delete(state, key)
			} else {
				state[key] = fmt.Sprint(step, strings.Repeat("x", size))
				op = put(key, state[key])
			}
			moments[shard.write(rapid.SampledFrom([]time.Duration{0, time.Second, 7 * time.Hour}).Draw(r, "after"), op)] = maps.Clone(state)
			a.Keep()
			if rapid.IntRange(0, 5).Draw(r, "restart") == 0 {
				a = shard.archive(dir, ample)
			}
		}
		for at, want := range moments {
			if got, err := stateAt(a, at); err != nil || !maps.Equal(got, want) {
				r.Fatalf("at %d: %.20q, %v; want %.20q", at, got, err, want)
			}
		}
		if spans := a.current(1).spans(Query{}); len(spans) != 1 || len(a.Problems()) > 0 {
			r.Fatalf("spans %v, problems %v", spans, a.Problems())
		}
	})
}

func TestWhatIsKept(t *testing.T) {
	dir, shard := t.TempDir(), newReplica()
	a := shard.archive(dir, ample)
	shard.write(0, put("a", "first"), store.Op{Key: Leases + "n/l", Value: []byte("lease")}, store.Op{Key: "/shoal/keys", Value: []byte("record")})
	shard.write(0, store.Op{Key: codec.AuthorKey, Value: codec.Author("anna smith", 1)}, put("a", "second"))
	shard.write(0, put("a", "status"))
	last := shard.write(0, store.Op{Key: codec.AuthorKey, Value: codec.Author("bo", 2)},
		store.Op{Key: feed.Secrets + "n/s", Value: []byte("sealed")})
	out, err := a.respond(Query{About: aboutChanges, Shard: 1, Prefixes: []string{"/"}, At: last})
	var got []string
	for _, c := range out.changes {
		got = append(got, fmt.Sprintf("%s %s>%s %s", filepath.Base(c.Key), c.Before, c.Value, c.By))
	}
	if want := []string{"a >first ", "a first>second anna smith", "a >status ", "s > bo"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}

// days writes a version every 13 hours, so that each has a segment.
func days(shard *replica, a *Archive, n int) (moments []store.Revision) {
	for i := range n {
		moments = append(moments, shard.write(13*time.Hour, put("a", fmt.Sprint(i))))
		a.Keep()
	}
	return moments
}

func TestOldestSegmentIsDeletedFirst(t *testing.T) {
	dir, shard := t.TempDir(), newReplica()
	a := shard.archive(dir, Limits{Age: 48 * time.Hour, Bytes: 1 << 20})
	moments := days(shard, a, 12)
	known := func() (n int) {
		for _, at := range moments {
			if _, err := stateAt(a, at); err == nil {
				n++
			}
		}
		return n
	}
	if n := known(); n < 4 || n > 6 {
		t.Errorf("of two days, %d moments are known that are 13 hours apart", n)
	}
	a.SetLimits(Limits{Age: 48 * time.Hour, Bytes: 1})
	a.Keep()
	if known() != 1 {
		t.Errorf("without room %d are", known())
	}
}

func TestShrinkDeletesOnlyWhatIsMissing(t *testing.T) {
	dir, shard := t.TempDir(), newReplica()
	a := shard.archive(dir, ample)
	var overBudget int64
	a.OverBudget = func(bytes int64) { overBudget += bytes }
	var moments []store.Revision
	for i := range 12 {
		moments = append(moments, shard.write(13*time.Hour, put("a", noise(i, 1000))))
		a.Keep()
	}
	segments := func() int {
		files, _ := filepath.Glob(dir + "/*/*")
		return len(files)
	}
	whole := func() int {
		return len(slices.DeleteFunc(slices.Clone(a.shards[1].segments), func(s *segment) bool { return len(s.lost) > 0 }))
	}
	before, size := whole(), a.size()
	if freed := a.Shrink(1); whole() != before-1 || freed != size-a.size() || freed == 0 {
		t.Errorf("for one byte, %d of %d segments are left whole and %d bytes are reported", whole(), before, freed)
	}
	size = a.size()
	a.SetLimits(Limits{Age: ample.Age, Bytes: size - 1})
	a.Keep()
	if overBudget != size-a.size() || overBudget == 0 {
		t.Errorf("%d bytes are reported as over the budget, and %d were deleted", overBudget, size-a.size())
	}
	a.Shrink(1 << 40)
	if _, err := stateAt(a, moments[len(moments)-1]); err != nil || segments() != 1 || len(a.Problems()) > 0 {
		t.Errorf("the segment that is being written must stay: %v, %d segments, %v", err, segments(), a.Problems())
	}
}

// TestDamageIsSkipped flips every byte of a segment, and truncates it at every length. Each revision is then correct or unknown, and the archive
// continues.
func TestDamageIsSkipped(t *testing.T) {
	dir, shard := t.TempDir(), newReplica()
	a := shard.archive(dir, ample)
	moments := days(shard, a, 3)
	for i := range 2 {
		moments = append(moments, shard.write(time.Second, put("a", fmt.Sprint(3+i))))
		a.Keep()
	}
	shard.write(time.Hour, store.Op{Key: Leases + "n/l", Value: []byte("after which the store has forgotten")})
	files, _ := filepath.Glob(dir + "/1/*")
	whole, err := os.ReadFile(files[len(files)-1])
	if err != nil {
		t.Fatal(err)
	}
	for at := range 2 * len(whole) {
		damaged, flipped := slices.Clone(whole), at < len(whole)
		if flipped {
			damaged[at] ^= 0x10
		} else {
			damaged = damaged[:at-len(whole)]
		}
		copied := t.TempDir()
		if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(copied, "1", filepath.Base(files[len(files)-1])), damaged, 0o600); err != nil {
			t.Fatal(err)
		}
		a := shard.archive(copied, ample)
		for i, moment := range moments {
			if state, err := stateAt(a, moment); err == nil && state["a"] != fmt.Sprint(i) || err != nil && i < 2 {
				t.Fatalf("byte %d: moment %d is %v, %v", at, i, state, err)
			}
		}
		a.Keep()
		if flipped && !strings.Contains(fmt.Sprint(a.Problems()), "is passed over") {
			t.Errorf("byte %d: nothing is said", at)
		}
		if state, err := stateAt(a, shard.View().Revision()); err != nil || state["a"] != "4" {
			t.Fatalf("byte %d: the present is %v, %v", at, state, err)
		}
	}
}

// TestPowerLossIsNoDamage: a power failure leaves zeros where a file's size has reached the disk and its content has not.
func TestPowerLossIsNoDamage(t *testing.T) {
	dir, shard := t.TempDir(), newReplica()
	a := shard.archive(dir, ample)
	first := shard.write(time.Second, put("a", "0"))
	a.Keep()
	files, _ := filepath.Glob(dir + "/1/*")
	before, err := os.ReadFile(files[0])
	for _, value := range []string{"1", "2"} {
		shard.write(time.Second, put("a", value))
		a.Keep()
	}
	whole, second := os.ReadFile(files[0])
	if err != nil || second != nil || len(files) != 1 {
		t.Fatal(files, err, second)
	}
	for _, written := range []int{0, len(magic), len(magic) + headSize, len(before) - headSize, len(before), len(before) + 1, len(before) + headSize + 1} {
		if err := os.WriteFile(files[0], append(whole[:written:written], make([]byte, len(whole)-written)...), 0o600); err != nil {
			t.Fatal(err)
		}
		a := shard.archive(dir, ample)
		a.Keep()
		for moment, want := range map[store.Revision]string{first: "0", shard.View().Revision(): "2"} {
			if state, err := stateAt(a, moment); err != nil || state["a"] != want {
				t.Errorf("%d bytes were written: %v, %v; want %s", written, state, err, want)
			}
		}
		if problems := a.Problems(); len(problems) > 0 {
			t.Errorf("%d bytes were written: %q", written, problems)
		}
	}
}

func FuzzBlocks(f *testing.F) {
	var p packer
	p.add(&Change{Revision: 7, Key: "k", Value: []byte("v"), By: "u", Before: []byte("b"), Created: true})
	f.Add(slices.Clone(p.raw))
	p.close(7)
	f.Add(p.blocks)
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = unpack(b)
		var again packer
		var want []Change
		if eachChange(b, everything, func(c Change) { want = append(want, c); again.add(&c) }) != nil {
			return
		}
		again.close(0)
		if got, err := unpack(again.blocks); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%v, %v; want %v", got, err, want)
		}
	})
}
