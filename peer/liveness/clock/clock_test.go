package clock

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal/peer/liveness/lease"
)

func TestJumpsOfTheClockCountAtOnce(t *testing.T) {
	c := New(nil)
	begin := c.Moment()
	later := func(wall, up time.Duration) lease.Moment {
		return lease.Moment{Wall: begin.Wall.Add(wall), Up: begin.Up + up}
	}
	if _, known := c.aheadAt(begin); known {
		t.Error("nothing was noted, yet the offset is known")
	}
	c.Note(lease.Verdict{Ahead: 100 * time.Millisecond, Clocks: 3, Nodes: 3}, begin)
	for name, check := range map[string]struct {
		now  lease.Moment
		want time.Duration
	}{
		"nothing happens":    {later(time.Second, time.Second), 100 * time.Millisecond},
		"hours forward":      {later(5*time.Hour+time.Second, time.Second), 5*time.Hour + 100*time.Millisecond},
		"hours back":         {later(-5*time.Hour+time.Second, time.Second), -5*time.Hour + 100*time.Millisecond},
		"a day went by well": {later(24*time.Hour, 24*time.Hour), 100 * time.Millisecond},
	} {
		if got, known := c.aheadAt(check.now); !known || got != check.want {
			t.Errorf("%s: %v, want %v", name, got, check.want)
		}
	}
}

func TestAWrongClockIsToldInOneSentence(t *testing.T) {
	c := New(nil)
	for by, want := range map[time.Duration]string{
		0: "", time.Second: "", 3 * time.Hour: "3h0m0s ahead", -3 * time.Hour: "3h0m0s behind", -time.Second: "",
	} {
		c.Note(lease.Verdict{Ahead: by, Clocks: 3, Nodes: 3}, c.Moment())
		if got := c.Problem(); (want == "") != (got == "") || !strings.Contains(got, want) {
			t.Errorf("%v: %q, want %q", by, got, want)
		}
	}
}

// TestTheClusterClockIsTheMedian: it stays right when this machine's clock is wrong, jumps, and is set right again.
func TestTheClusterClockIsTheMedian(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jumped := -30 * time.Second
		c := New(func() time.Time { return time.Now().Add(jumped) })
		if off := time.Until(c.Now()); (off + 30*time.Second).Abs() > time.Second {
			t.Errorf("as long as nothing is known it is the machine's own, not %s off", off)
		}
		c.Note(lease.Verdict{Ahead: jumped, Clocks: 3, Nodes: 3}, c.Moment())
		before := c.Now()
		for _, jumped = range []time.Duration{-30 * time.Second, 3 * time.Hour, 0} {
			now := c.Now()
			if off := time.Until(now); off.Abs() > time.Second {
				t.Errorf("%s ahead, the machine takes the cluster's clock for %s off", jumped, off)
			}
			if passed := now.Sub(before); passed.Abs() > time.Second {
				t.Errorf("%s ahead, %s have passed", jumped, passed)
			}
		}
	})
}
