package sleep

import (
	"testing"
	"time"
)

func TestBackoffDoublesWithJitter(t *testing.T) {
	distinct := map[time.Duration]bool{}
	b := Backoff{First: 100 * time.Millisecond, Max: 500 * time.Millisecond}
	for range 50 {
		for _, bound := range []time.Duration{100, 200, 400, 500, 500} {
			bound *= time.Millisecond
			pause := b.Next()
			if pause < bound/2 || pause > bound {
				t.Fatalf("paused %s, want %s to %s", pause, bound/2, bound)
			}
			distinct[pause] = true
		}
		b.Reset()
	}
	if len(distinct) < 200 {
		t.Errorf("250 pauses have %d distinct lengths", len(distinct))
	}
}
