// Package fence freezes or kills pods that must never run twice, from any process on their host.
//
// A peer that cannot renew its lease fences these pods itself. A killed or stalled peer cannot, and the cluster replaces the pods when the lease
// expires. So a Watchdog runs in the daemon (runtime/containerd/daemon), which outlives the peer. It only reads small files and acts on cgroups, so
// it also works when containerd hangs.
//
// # Files, below the peer's state directory
//
//	heartbeat               when the lease was renewed last, rewritten at each renewal;
//	                        in the future when the peer has announced its restart
//	fence/<podUID>          cgroups of one pod that must not run twice; written before
//	                        its first process starts, removed after its last has ended
//	exempt/<podUID>         the pod keeps running without the lease; see package fencing
//	freezable/<podUID>      the pod is frozen without the lease, instead of killed
//	frozen/<hold>/<podUID>  a symbolic link to the time since which the pod has this Hold
//	backup-deadline         when the watchdog releases the holds of a backup
//	barred/<podUID>         the pod has lost a volume, and none of its containers starts again
//
// Without a heartbeat file nothing is fenced: an Engine that is used without leases has no watchdog.
//
// # Time
//
// All times are CLOCK_BOOTTIME: all processes share it, it cannot be set, and it advances during suspend. A restarted watchdog therefore knows the
// exact age of the last renewal.
//
// # Limits
//
// Nothing fences if the peer and its containerd die together on a machine that keeps running, if the machine is frozen and resumes later, or if the
// peer uses the system's containerd. A replaced pod may then run twice until the peer is back.
package fence

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"shoal/internal/rules/deadlines"
)

const (
	// After is the age of the last renewal at which a peer fences the pods that must not run twice, and starts no more of them.
	After = deadlines.Fence
	// Grace is the grace period of the pods that the peer stops instead of freezing them.
	Grace = deadlines.FenceGrace
	// KillAfter is the age at which the Watchdog freezes or kills: after a live peer has had its chance to stop pods gracefully, and long before
	// the cluster replaces them.
	KillAfter = After + Grace
	// FreezeLimit is how long a pod stays frozen for the node lease before it is killed.
	FreezeLimit = deadlines.FreezeLimit
	// Kept is the age of the last renewal up to which the node cannot have been judged lost.
	Kept = deadlines.Kept
	// pollEvery is how often the Watchdog looks. It adds to KillAfter.
	pollEvery = deadlines.Watch
	// calmEvery is how often it looks while the lease is kept, since nothing can be overdue soon. A process that has nothing else to do is woken for
	// each look.
	calmEvery = 2 * time.Second
)

// aheadMax is how far in the future a renewal may lie: a peer that announces its
// restart has been granted patience.
const aheadMax = deadlines.RestartMax

// never is a renewal longer ago than any limit.
const never = time.Duration(math.MinInt64 / 2)

// heartbeatText formats a renewal, always with a sign.
//
// For 0.7: its watchdog kills instead of freezing if the heartbeat has no sign. A watchdog outlives upgrades, so the sign may go only when
// containerd.CheckHelpers refuses every daemon that records no level.
func heartbeatText(renewed time.Duration) []byte { return fmt.Appendf(nil, "%+d", int64(renewed)) }

// sight is what was seen of the heartbeat.
type sight struct {
	armed   bool          // there is one
	text    string        // its content
	renewed time.Duration // since boot
}

// next is the sight after the file was read at now. found is false when there
// is none. Content that makes no sense counts as a renewal of now: it is new, so
// somebody is alive.
func (s sight) next(now time.Duration, text string, found bool) sight {
	if !found {
		return sight{}
	}
	if s.armed && s.text == text {
		return s
	}
	renewed := now
	if stamp, err := strconv.ParseInt(text, 10, 64); err == nil {
		renewed = min(now+aheadMax, time.Duration(stamp))
	}
	return sight{armed: true, text: text, renewed: renewed}
}

// overdue decides: the last renewal is limit or more ago.
func (s sight) overdue(now, limit time.Duration) bool {
	return s.armed && now-s.renewed >= limit
}

// pause is how long the Watchdog can wait after a look at now. It is awake when a renewal that it has seen gets overdue.
func (s sight) pause(now, limit time.Duration) time.Duration {
	if left := s.renewed + limit - now; s.armed && now-s.renewed <= Kept && left > 0 {
		return min(left, calmEvery)
	}
	return pollEvery
}
