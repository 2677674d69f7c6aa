package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"shoal/internal/testkit/safety"
)

// flakesFile lists the tests that have failed and then passed, until their cause is found.
const flakesFile = "hack/test/flakes.txt"

// failure is a failed test that may run once more.
type failure struct {
	target  target
	timeout time.Duration
	env     []string
	// first is the result in which it failed.
	first result
}

// orderlyEnd matches the output of a binary that ran all its tests, and then had nothing to add.
var orderlyEnd = regexp.MustCompile(`(?m)^FAIL\nCPU\t\S+\n(exit status 1\n|\n)?FAIL\t.*\n?\z`)

// failuresOf returns the tests to retry for a result that has not passed. The error says why there is no retry. Only the ordinary failure of a
// test gets one, so anything unexpected is final.
func failuresOf(r result, tiers []test, checkers []safetyChecker) ([]failure, error) {
	if kind := safety.Marked(r.output); kind != "" {
		return nil, fmt.Errorf("it reports a safety violation (%s)", kind)
	}
	if crash := safety.Crash(r.output); crash != "" {
		return nil, fmt.Errorf("it reports a panic or a race (%s)", crash)
	}
	if skippedTest.MatchString(r.output) {
		return nil, errors.New("a test was skipped")
	}
	failed := r.failedTests()
	if len(topLevel(failed)) == 0 || !orderlyEnd.MatchString(r.output) {
		return nil, errors.New("it is not the ordinary failure of a test")
	}
	dir := strings.TrimPrefix(r.name, "shoal/")
	var failures []failure
	if i := slices.IndexFunc(tiers, func(t test) bool { return t.result() == r.name }); i >= 0 {
		dir = tiers[i].dir
		failures = append(failures, failure{target: tiers[i].target(), timeout: tiers[i].timeout(), first: r})
	} else {
		for _, name := range topLevel(failed) {
			one := target{dir: dir, tests: []string{name}, except: listedIn(tiers, dir, name+"/")}
			failures = append(failures, failure{target: one, timeout: packageTimeout, first: r})
		}
	}
	for _, name := range failed {
		if i := slices.IndexFunc(checkers, func(c safetyChecker) bool { return c.includes(dir, name) }); i >= 0 {
			return nil, fmt.Errorf("%s lists %s as a safety checker (%s)", safetyFile, name, checkers[i].kind)
		}
	}
	return failures, nil
}

// planRetries returns the tests to retry. It fails if the run has a problem that no retry can undo.
func planRetries(recordings []recording, tiers []test, checkers []safetyChecker) (failures []failure, err error) {
	for _, recording := range recordings {
		if problems := recording.incomplete(); len(problems) > 0 {
			return nil, errors.New(problems[0])
		}
		for _, r := range recording.results {
			if len(r.problems()) == 0 {
				continue
			}
			more, err := failuresOf(r, tiers, checkers)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", strings.TrimSpace(recording.label+" "+r.name), err)
			}
			for _, f := range more {
				f.env = recording.env
				failures = append(failures, f)
			}
		}
	}
	return failures, nil
}

// retriesOf is planRetries with the checkout's lists.
func retriesOf(recordings []recording) ([]failure, error) {
	tiers, err := readTiers(".")
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(safetyFile)
	if err != nil {
		return nil, err
	}
	checkers, err := parseSafety(string(text))
	if err != nil {
		return nil, err
	}
	return planRetries(recordings, tiers, checkers)
}

// retry runs the test once more.
func (f failure) retry(linked binaries) (output string, err error) {
	if err := linked.add(f.target.dir); err != nil {
		return "", err
	}
	return f.target.run(context.Background(), linked[f.target.dir], f.timeout, f.env)
}

// recordFlake adds a test to hack/test/flakes.txt, unless it is there.
func recordFlake(t target) error {
	text, err := os.ReadFile(flakesFile)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(rows(string(text)), func(fields []string) bool { return fields[0] == t.String() }) {
		return nil
	}
	return appendLine(flakesFile, strings.TrimSpace(t.String()+" "+git("rev-parse", "--short", "HEAD")))
}
