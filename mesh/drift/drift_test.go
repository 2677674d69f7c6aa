package drift

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// host is a kernel in which parts are there or not.
type host struct {
	tell  func(Change)
	takes time.Duration // to put something back
	again bool          // everything is taken away at once

	mu   sync.Mutex
	gone map[string]bool
	log  outcome
}

// outcome is what the reconciler has done.
type outcome struct {
	restored []string
	at       []time.Time
	told     []Loss
}

// after lets time pass, and returns the outcome once the reconciler is idle.
func (h *host) after(wait time.Duration) outcome {
	time.Sleep(wait)
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.log
}

func (h *host) isGone(name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.gone[name]
}

func (h *host) part(name string, always bool) Part {
	return Part{Name: name, Tables: []string{name}, Always: always, Restore: func(context.Context, Change) ([]string, error) {
		if !h.isGone(name) {
			return nil, nil
		}
		time.Sleep(h.takes)
		h.mu.Lock()
		defer h.mu.Unlock()
		h.log.restored = append(h.log.restored, name)
		h.log.at = append(h.log.at, time.Now())
		if h.gone[name] = h.again; h.again {
			go h.tell(Change{Tables: map[Table]struct{}{{Name: name}: {}}})
		}
		return []string{"table " + name}, nil
	}}
}

// removeAll takes everything away without a notification, and returns the tables.
func (h *host) removeAll() map[Table]struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	tables := map[Table]struct{}{}
	for name := range h.gone {
		h.gone[name] = true
		tables[Table{Name: name}] = struct{}{}
	}
	return tables
}

// flush takes everything away.
func (h *host) flush(by string) { h.tell(Change{Tables: h.removeAll(), By: by}) }

// begin runs a keeper of these parts until the test ends.
func (h *host) begin(t *testing.T, parts ...Part) *Reconciler {
	h.gone = map[string]bool{}
	for _, p := range parts {
		h.gone[p.Name] = false
	}
	ctx, cancel := context.WithCancel(t.Context())
	keeper := New(Config{Parts: parts, Log: slog.New(slog.DiscardHandler), Lost: func(l Loss) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.log.told = append(h.log.told, l)
	}, Watch: func(ctx context.Context, tell func(Change)) error {
		h.tell = tell
		<-ctx.Done()
		return nil
	}})
	done := make(chan error)
	go func() { done <- keeper.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	synctest.Wait()
	return keeper
}

// TestPoliciesComeFirst: what is gone is put back in the order of the parts, at once, and one word is said about each.
func TestPoliciesComeFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{}
		keeper := h.begin(t, h.part("policies", true), h.part("services", false), h.part("pods", false))
		h.flush("nft")
		got := h.after(0)
		if want := []string{"policies", "services", "pods"}; !slices.Equal(got.restored, want) {
			t.Errorf("put back: %q, want %q", got.restored, want)
		}
		if len(got.told) != 3 || got.told[0].String() != "policies: table policies, removed or changed by nft" {
			t.Errorf("said: %v", got.told)
		}
		if losses := keeper.Losses(); len(losses) != 3 {
			t.Errorf("remembered: %v", losses)
		}
		time.Sleep(remembered)
		if losses := keeper.Losses(); len(losses) != 0 {
			t.Errorf("a day later: %v", losses)
		}
	})
}

// TestAFirewallThatIsReplacedEveryMinute is a configuration tool: everything is back at once each time, and after the third time that is said seldom.
func TestAFirewallThatIsReplacedEveryMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{takes: 5 * time.Millisecond}
		h.begin(t, h.part("policies", true), h.part("services", false))
		var got outcome
		for range 120 {
			flushed := time.Now()
			h.flush("nft")
			got = h.after(time.Minute)
			if late := got.at[len(got.at)-1].Sub(flushed); late > 20*time.Millisecond {
				t.Fatalf("the last part is back after %v", late)
			}
		}
		if len(got.restored) != 240 || len(got.told) != 2*5 || got.told[4].Times != 3 || got.told[9].Times != 100 {
			t.Errorf("put back %d times, said: %v", len(got.restored), got.told)
		}
	})
}

// TestTwoToolsThatFight: what is taken away as soon as it is there comes back seldom, but policies as often as a fifth of a core allows.
func TestTwoToolsThatFight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{takes: 10 * time.Millisecond, again: true}
		h.begin(t, h.part("policies", true), h.part("services", false))
		h.flush("")
		got := h.after(10 * time.Minute)
		counts := map[string]int{}
		for _, name := range got.restored {
			counts[name]++
		}
		most := int(10 * time.Minute / (5 * h.takes))
		if counts["policies"] < most*9/10 || counts["policies"] > most+fightAfter || counts["services"] > 40 || counts["services"] < 20 {
			t.Errorf("put back in ten minutes: %v, of policies at most %d", counts, most)
		}
		if len(got.told) > 10 {
			t.Errorf("said %d times", len(got.told))
		}
	})
}

// TestWhatTheKernelRefusesIsTriedAgain, without a new change.
func TestWhatTheKernelRefusesIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tries atomic.Int32
		h := &host{}
		h.begin(t, Part{Name: "services", Tables: []string{"services"}, Restore: func(context.Context, Change) ([]string, error) {
			if tries.Add(1) < 3 {
				return []string{"table services"}, errors.New("no memory")
			}
			return []string{"table services"}, nil
		}})
		h.flush("")
		got := h.after(5 * time.Second)
		if tries.Load() != 3 || len(got.told) != 1 || got.told[0].Took != 3*retrySoon {
			t.Errorf("tried %d times, said: %v", tries.Load(), got.told)
		}
	})
}

func TestOnlyWhatIsUnannouncedIsLookedAtOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{}
		routes, tunnel := h.part("routes", false), h.part("tunnel", false)
		routes.Network, tunnel.Unannounced = true, true
		h.begin(t, routes, tunnel)
		h.removeAll()
		after := func(wait time.Duration, want ...string) {
			if got := h.after(wait); !slices.Equal(got.restored, want) {
				t.Errorf("put back: %q, want %q", got.restored, want)
			}
		}
		after(sweepEvery+time.Second, "tunnel")
		after((wholeSweep-1)*sweepEvery, "tunnel", "routes")
	})
}

// Rules are restored at the kernel's event. Routes, links and mounts wait for further events, but leave half of their second to the repair.
func TestRepairDeadlines(t *testing.T) {
	for _, c := range []struct {
		change Change
		limit  time.Duration
	}{
		{Change{Tables: map[Table]struct{}{{Name: "part"}: {}}}, 0},
		{Change{Network: true}, time.Second / 2},
		{Change{Mounts: true}, time.Second/2 - mountsSettle},
	} {
		synctest.Test(t, func(t *testing.T) {
			h := &host{}
			part := h.part("part", false)
			part.Network = true
			part.Mounts = true
			h.begin(t, part)
			h.removeAll()
			h.tell(c.change)
			if got := h.after(c.limit); len(got.restored) != 1 {
				t.Errorf("%+v: %d repairs within %s", c.change, len(got.restored), c.limit)
			}
		})
	}
}

// TestBusyNodeIsCheckedLessOften: pods that come and go cause few checks, and a real loss among their changes is still repaired in time.
func TestBusyNodeIsCheckedLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{}
		part := h.part("part", false)
		part.Network = true
		var checks atomic.Int64
		restore := part.Restore
		part.Restore = func(ctx context.Context, change Change) ([]string, error) {
			checks.Add(1)
			return restore(ctx, change)
		}
		h.begin(t, part)
		churn := func() {
			for range 500 {
				h.after(20 * time.Millisecond)
				h.tell(Change{Network: true})
			}
			synctest.Wait()
		}
		repairs := 0
		lose := func(what string, change Change, limit time.Duration) {
			h.removeAll()
			h.tell(change)
			if repairs++; len(h.after(limit).restored) != repairs {
				t.Fatalf("%s is not repaired within %s", what, limit)
			}
		}
		churn()
		if n := checks.Load(); n > 50 {
			t.Errorf("%d checks for 500 changes in 10 s", n)
		}
		lose("a route", Change{Network: true}, time.Second/2-mountsSettle)
		churn()
		lose("a table", Change{Tables: map[Table]struct{}{{Name: "part"}: {}}}, settle)
		churn()
		h.after(2 * calmAfter)
		lose("a route on a calm node", Change{Network: true}, settle)
	})
}
