package logstore

import (
	"testing"
	"time"
)

func TestSyncStats(t *testing.T) {
	var timer syncTimer
	now := time.Unix(1000, 0)
	for _, took := range []time.Duration{time.Millisecond, 3 * time.Second, SlowSync - time.Millisecond, SlowSync} {
		timer.begin(now)
		now = now.Add(took)
		timer.end(now)
	}
	check := func(what string, at time.Time, slow int, longest time.Duration) {
		t.Helper()
		if got, want := timer.stats(at), (SyncStats{Count: 4, Total: 5 * time.Second, Slow: slow, Longest: longest}); got != want {
			t.Errorf("%s: %+v, want %+v", what, got, want)
		}
	}
	check("afterwards", now, 2, 3*time.Second)
	now = now.Add(SlowSyncWindow)
	check("when the first slow sync has expired", now, 1, SlowSync)
	timer.begin(now)
	check("during a stall", now.Add(time.Minute), 1, time.Minute)
}
