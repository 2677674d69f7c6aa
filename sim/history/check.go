package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// The names of the checkers, as used in Violation.Checker.
const (
	CheckLinearizable = "linearizable"
	CheckOrdered      = "ordered"
	CheckUnique       = "unique"
	CheckReliable     = "reliable"
	CheckAtomic       = "atomic"
	CheckResumable    = "resumable"
	CheckBookmarkable = "bookmarkable"
	CheckReads        = "reads"
	CheckMonotonic    = "monotonic"
	CheckDurable      = "durable"
	// CheckUndecided is not a violation by the store: the linearizability search timed out.
	CheckUndecided = "undecided"
)

// Violation is a broken consistency guarantee.
type Violation struct {
	Checker string
	// At is when the violation became visible.
	At      time.Duration
	Key     string
	Message string
	// Operations and Watches are the IDs of the operations and watches involved.
	Operations []int
	Watches    []int
}

func (v Violation) String() string {
	return fmt.Sprintf("%s: at %.3f s: %s: %s", v.Checker, v.At.Seconds(), v.Key, v.Message)
}

// Options limit the checking.
type Options struct {
	// Timeout limits the linearizability search per object; 0 means a minute. A search that times out is reported as undecided.
	Timeout time.Duration
	// Most limits the number of reported violations, because one bug often causes many; 0 means 50.
	Most int
}

// Check runs all checkers and returns the violations in time order.
func Check(h *History, options Options) []Violation {
	if options.Timeout == 0 {
		options.Timeout = time.Minute
	}
	if options.Most == 0 {
		options.Most = 50
	}
	log, found := newLog(h)
	found = append(found, checkWatches(h, log)...)
	found = append(found, checkReads(h, log)...)
	found = append(found, checkMonotonic(h)...)
	found = append(found, checkDurable(h, log)...)
	found = append(found, checkLinearizable(h, log, options.Timeout)...)
	slices.SortStableFunc(found, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	return found[:min(len(found), options.Most)]
}
