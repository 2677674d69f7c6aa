package drift

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Loss describes configuration that was missing, and has been restored.
type Loss struct {
	Part string
	What []string      // a short description of each item
	By   string        // the process that removed it, if known
	Back time.Time     // when it was restored
	Took time.Duration // from detection to repair
	// Times counts the losses since the part last went an hour without one.
	Times int
}

// maxNamed limits the items that String lists.
const maxNamed = 3

// String says what was lost, and by whom.
func (l Loss) String() string {
	named, more := l.What, ""
	if len(named) > maxNamed {
		named, more = named[:maxNamed], fmt.Sprintf(" and %d more", len(named)-maxNamed)
	}
	text := fmt.Sprintf("%s: %s%s", l.Part, strings.Join(named, ", "), more)
	if l.By != "" {
		text += ", removed or changed by " + l.By
	}
	return text
}

// Report is String for an event, which has its own timestamp. After repeated losses it adds advice.
func (l Loss) Report() string {
	text := fmt.Sprintf("%s; back after %s", l, l.Took.Round(time.Millisecond))
	if l.Times >= conflictAfter {
		text += fmt.Sprintf(". This has happened %d times: configure that process to leave Shoal's rules, routes and interfaces alone",
			l.Times)
	}
	return text
}

// Line is String for a list, with the time of the repair.
func (l Loss) Line() string {
	text := fmt.Sprintf("%s; back since %s", l, l.Back.Format(time.DateTime))
	if l.Times > 1 {
		text += fmt.Sprintf(", %d times so far", l.Times)
	}
	return text
}

const (
	// conflictAfter is the number of losses that indicates a conflict with another tool.
	conflictAfter = 3
	// incidentWindow merges losses into one incident, because a restarting firewall service flushes the rules twice.
	incidentWindow = 2 * time.Second
	// historyExpiry is how long a part must stay intact before its losses are forgotten.
	historyExpiry = time.Hour
	// conflictWindow is how soon an item must be lost again to count toward the backoff. A tool that runs every minute stays outside the window, so
	// what it removes is always restored immediately.
	conflictWindow = 30 * time.Second
	// maxBackoff is the longest pause between repairs during a conflict. It is shorter than conflictWindow, or the pause itself would end the
	// conflict.
	maxBackoff = 20 * time.Second
)

// history tracks the recent losses of a part.
type history struct {
	times       int       // see Loss
	began       time.Time // the start of the latest incident
	last        time.Time // the latest repair
	what        []string  // the items of that repair
	consecutive int       // consecutive repairs of the same item, each within conflictWindow
}

// record adds a repair, and says whether to report it: the first incidents are reported, and then the 10th, the 100th and so on.
func (h *history) record(now time.Time, what []string) (times int, report bool) {
	if now.Sub(h.last) >= historyExpiry {
		*h = history{}
	}
	if now.Sub(h.last) >= conflictWindow || !slices.ContainsFunc(what, func(one string) bool { return slices.Contains(h.what, one) }) {
		h.consecutive = 0
	}
	h.consecutive++
	h.last, h.what = now, what
	if now.Sub(h.began) < incidentWindow {
		return h.times, false
	}
	h.began = now
	h.times++
	report = h.times <= conflictAfter
	for n := 10; n <= h.times; n *= 10 {
		report = report || n == h.times
	}
	return h.times, report
}

// backoff returns the pause after a repair of this duration. There is a pause only during a conflict. A part with Always then uses at most a fifth
// of a core, and the other parts back off exponentially.
func (h *history) backoff(took time.Duration, always bool) time.Duration {
	const idleFactor = 4 // the pause, as a multiple of the repair's duration
	excess := h.consecutive - conflictAfter
	switch {
	case excess <= 0:
		return 0
	case always:
		return idleFactor * took
	}
	return max(idleFactor*took, min(time.Second<<min(excess-1, 10), maxBackoff))
}
