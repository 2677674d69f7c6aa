package replvol

import (
	"fmt"
	"time"
)

// HasStandby reports whether the volume can do without a replica: another one is in sync, on a live node with a working disk.
func (r *Record) HasStandby(m *Member, alive func(*Member) bool) bool {
	return r.find(func(other *Member) bool {
		return other.ID != m.ID && other.InSync && other.Usable() && !other.Full && !other.Hung && !other.Unlinked && alive(other)
	}) != nil
}

// Retry uses a failed replica again, with the data that it has.
func (m *Member) Retry() { m.Failed, m.FailedAt, m.Full, m.Hung = "", time.Time{}, false, false }

func (r *Record) countInSync() (n int) {
	for i := range r.Members {
		if r.Members[i].InSync {
			n++
		}
	}
	return n
}

func (r *Record) belowMinCopies(inSync int) string {
	return fmt.Sprintf("writes are paused: minCopies is %d, and %d in sync", r.MinCopies, inSync)
}
