// Package safety marks the failures of tests that must never be retried: lost data, two writers, an exposure, a panic and a race. One such
// failure proves a fault, however many runs pass afterwards.
//
// A mark is text in the test's output, so it survives wrapped errors and other processes. Package suite reads it. Tests of which every failure
// is such a violation need no mark: hack/test/safety.txt lists them.
package safety

import (
	"fmt"
	"regexp"
)

// Kind is a kind of safety violation.
type Kind string

// The kinds of safety violations.
const (
	// LostData means that something acknowledged is missing, damaged or out of order.
	LostData Kind = "lost-data"
	// TwoWriters means that two parties held what only one may hold: a volume, a pod's identity, a leadership, a node's capacity.
	TwoWriters Kind = "two-writers"
	// Exposure means that somebody could read, change or reach what they may not.
	Exposure Kind = "exposure"
)

// Kinds lists all kinds.
var Kinds = []Kind{LostData, TwoWriters, Exposure}

const mark = "SAFETY VIOLATION"

// Errorf is [fmt.Errorf] with the mark of this kind. It is for checkers that return errors, and for the argument of a test's Fatal.
func (k Kind) Errorf(format string, args ...any) error {
	return fmt.Errorf("%s (%s): %w", mark, k, fmt.Errorf(format, args...))
}

var (
	markedText = regexp.MustCompile(mark + ` \(([a-z-]+)\)`)
	// The phrases are those of Go's runtime and package testing, net/http, Kubernetes' crash handler, and rapid.
	crashText = regexp.MustCompile(
		`(panic: |fatal error: |WARNING: DATA RACE|race detected during execution|panic serving|Observed a panic|\[rapid\] panic)[ -~]{0,200}`)
)

// Marked returns the kind of the first mark in a test's output, or "" if it has none.
func Marked(output string) Kind {
	if match := markedText.FindStringSubmatch(output); match != nil {
		return Kind(match[1])
	}
	return ""
}

// Crash returns the beginning of the first report of a panic or a race in a process's output, or "" if it has none.
func Crash(output string) string { return crashText.FindString(output) }
