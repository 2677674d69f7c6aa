package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A target is short if one of its first fewRuns runs takes less than shortRun. Only a short target is repeated further.
const (
	fewRuns  = 3
	shortRun = 10 * time.Second
)

// tally is the result of a target's repetitions.
type tally struct {
	runs, failures int
	fastest        time.Duration
	// failedTests has a name for each failure of a test.
	failedTests []string
}

var failedTest = regexp.MustCompile(`(?m)^--- FAIL: (\S+)`)

// repeat calls run with 1, 2, and so on: short times for a short target, and long times for any other. A failure does not end the repetitions.
func repeat(ctx context.Context, short, long int, run func(n int) (output string, err error)) (result tally) {
	for ctx.Err() == nil && (result.runs < long || result.runs < short && result.fastest < shortRun) {
		begun := time.Now()
		output, err := run(result.runs + 1)
		if ctx.Err() != nil {
			break // an interrupted run is neither a pass nor a failure
		}
		if took := time.Since(begun); result.runs == 0 || took < result.fastest {
			result.fastest = took
		}
		result.runs++
		if err != nil {
			result.failures++
			for _, match := range failedTest.FindAllStringSubmatch(output, -1) {
				result.failedTests = append(result.failedTests, match[1])
			}
		}
	}
	return result
}

func (t tally) String() string {
	text := fmt.Sprintf("%d of %d runs failed; the fastest took %.1fs", t.failures, t.runs, t.fastest.Seconds())
	if len(t.failedTests) > 0 {
		text += ": " + strings.Join(slices.Compact(slices.Sorted(slices.Values(t.failedTests))), " ")
	}
	return text
}
