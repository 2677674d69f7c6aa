package setup

import (
	"slices"
	"testing"
	"time"
)

func TestReconnectsStayBelowTheRateLimit(t *testing.T) {
	const window = 30 * time.Second // in which ufw admits five connections
	var now, lastQuiet time.Duration
	recent := []time.Duration{0} // the command's first login
	for attempt := 1; now < time.Hour; attempt++ {
		now += reconnectPause(attempt)
		recent = append(slices.DeleteFunc(recent, func(at time.Duration) bool { return now-at > window }), now)
		if len(recent) == 1 {
			lastQuiet = now
		}
		if len(recent) > 4 || now-lastQuiet > 2*time.Minute {
			t.Fatalf("connections at %v, and the last quiet window ended at %s", recent, lastQuiet)
		}
	}
}
