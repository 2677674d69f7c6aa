package cputime

import (
	"testing"
	"time"

	"shoal/internal/testkit/polling"
)

func TestUsedCountsWork(t *testing.T) {
	begun, before := time.Now(), Used()
	for Used()-before < 10*time.Millisecond {
		if time.Since(begun) > polling.Timeout() {
			t.Fatalf("a loop that works has used %s in %s", Used()-before, time.Since(begun))
		}
	}
}
