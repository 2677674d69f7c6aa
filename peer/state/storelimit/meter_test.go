package storelimit

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus/store"
	"shoal/peer/wire/setting"
)

const mib, gib = 1 << 20, 1 << 30

// cluster is one peer with the namespace runaway in shard 1, and an empty shard 2.
type cluster struct {
	mu      sync.Mutex
	records map[string][]byte
	runaway int64
	hung    map[uint64]bool
}

func newCluster() *cluster { return &cluster{records: map[string][]byte{}, hung: map[uint64]bool{}} }

func (*cluster) Shards() []uint64                             { return []uint64{1, 2} }
func (*cluster) Voters(uint64) []string                       { return []string{"a"} }
func (*cluster) Now() time.Time                               { return time.Now() }
func (*cluster) FollowRecord(context.Context, string, func()) {}

func (c *cluster) with(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *cluster) Usage(ctx context.Context, shard uint64) (usage store.Usage, known bool) {
	c.with(func() {
		known = !c.hung[shard]
		if shard == 1 {
			usage = store.Usage{Bytes: c.runaway, Namespaces: 2, Largest: []store.NamespaceSize{{Name: "runaway", Bytes: c.runaway}}}
		}
	})
	if !known {
		<-ctx.Done()
	}
	return usage, known
}

func (c *cluster) ReadRecord(_ context.Context, key string, value any) (err error) {
	c.with(func() {
		if stored := c.records[key]; stored != nil {
			err = json.Unmarshal(stored, value)
		}
	})
	return err
}

func (c *cluster) TryChangeRecord(_ context.Context, key string, record any, alter func()) (_ bool, err error) {
	alter()
	c.with(func() { c.records[key], err = json.Marshal(record) })
	return true, err
}

func (c *cluster) set(t *testing.T, limit string) {
	t.Helper()
	if err := setting.StoreLimit.SetText(t.Context(), c, limit); err != nil {
		t.Fatal(err)
	}
}

func TestAutomaticLimitRefusesNothingThatWasThereFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster()
		for _, step := range []struct {
			what           string
			stored, memory int64
			unreported     bool
			want           Limit
		}{
			{"above the limit at the upgrade", 600 * mib, 4 * gib, false, Limit{512 * mib, 0}},
			{"just below it", 500 * mib, 4 * gib, false, Limit{512 * mib, 0}},
			{"a shard's size is unknown", 0, 4 * gib, true, Limit{512 * mib, 0}},
			{"cleaned up", 300 * mib, 4 * gib, false, Limit{512 * mib, 512 * mib}},
			{"a small host joins", 300 * mib, 1 * gib, false, Limit{256 * mib, 512 * mib}},
			{"cleaned up again", 100 * mib, 1 * gib, false, Limit{256 * mib, 256 * mib}},
			{"full, and the hosts grow", 900 * mib, 8*gib + 5*mib, false, Limit{gib, gib}},
		} {
			c.runaway = step.stored
			c.hung[2] = step.unreported
			if err := Adjust(t.Context(), c, c, step.memory); err != nil {
				t.Fatal(err)
			}
			if got, err := Read(t.Context(), c); err != nil || got != step.want {
				t.Errorf("%s: the limit is %+v (%v), want %+v", step.what, got, err, step.want)
			}
		}
		for text, want := range map[string]Limit{"off": {}, "8Mi": {8 * mib, 8 * mib}, "auto": {gib, gib}} {
			c.set(t, text)
			if got, err := Read(t.Context(), c); err != nil || got != want {
				t.Errorf("store-limit %s: the limit is %+v (%v), want %+v", text, got, err, want)
			}
		}
		for _, bad := range []string{"", "512", "500m", "-1Gi", "much"} {
			if err := setting.StoreLimit.SetText(t.Context(), c, bad); err == nil {
				t.Errorf("store-limit %q was accepted", bad)
			}
		}
	})
}

func TestMeterBoundsABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster()
		c.set(t, "64Mi")
		m := NewMeter(c, c)
		var err error
		for written := 0; err == nil; written++ { // no time passes
			if written > 64+2*64/batches {
				t.Fatalf("%d MiB were admitted", written)
			}
			if err = m.Admit(t.Context(), "runaway", mib); err == nil {
				c.with(func() { c.runaway += mib })
			}
		}
		if _, refused := errors.AsType[*Refusal](err); !refused || !strings.Contains(err.Error(), "allows 64 MiB, and namespace runaway") {
			t.Errorf("the refusal is %v", err)
		}

		// A shard that hangs delays no small write, and is not taken for empty.
		c.with(func() { c.hung[1] = true })
		time.Sleep(maxAge)
		begun := time.Now()
		if err := m.Admit(t.Context(), "shop", 1000); err != nil || time.Since(begun) != 0 {
			t.Errorf("another namespace waited for %s: %v", time.Since(begun), err)
		}
		if err := m.Admit(t.Context(), "runaway", 1000); err == nil || !m.Full(t.Context())[1] {
			t.Error("an unreadable shard counts as empty")
		}

		// A higher limit applies without a restart: https://github.com/etcd-io/etcd/issues/20753
		c.with(func() { c.hung[1] = false })
		c.set(t, "128Mi")
		time.Sleep(maxAge)
		if err := m.Admit(t.Context(), "runaway", mib); err != nil {
			t.Errorf("after the limit was raised: %v", err)
		}
	})
}
