package deadlines

import (
	"testing"
	"time"
)

// TestTheirOrder: a node has stopped what must not run twice long before others replace it, and no host is taken for lost too early.
func TestTheirOrder(t *testing.T) {
	const margin = 3 * time.Second // clocks that run unevenly, a slow kill, a machine that was paused for a moment
	for what, fits := range map[string]bool{
		"one renewal may fail":                                       2*Renew+RenewTimeout < Lost,
		"a node that was heard just now is not lost":                 Kept < Lost,
		"a short silence stops nothing":                              Lost < Fence,
		"what must not run twice has ended before it is replaced":    Fence+FenceGrace+Watch+margin < Lost+Replace,
		"a lease that a deposed leader granted is fenced in time":    Authority+Fence+FenceGrace+Watch < Replace,
		"a confirmation may take as long as the pause before it":     2*Confirm <= Authority && Authority < Settle,
		"a stalled peer is vouched for while its lease is kept":      Renew < Stall && Stall+Renew < Kept,
		"a node that is back waits for evictions that are under way": Stand > 2*Judge,
		"the watchdog is as patient as the others":                   Restart <= RestartMax,
	} {
		if !fits {
			t.Errorf("%s: not with these times", what)
		}
	}
}
