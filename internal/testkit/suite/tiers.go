package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const tiersFile = "hack/test/tiers.txt"

// The tiers; hack/test/tiers.txt says which command runs which.
const (
	fast = "fast"
	slow = "slow"
	full = "full"
)

// modes say how a test shares the machine.
var modes = []string{"shared", "heavy", "alone"}

// turns is the number of parts into which `just test --turn` divides the slow tier.
const turns = 4

// test is one line of hack/test/tiers.txt.
type test struct {
	tier string
	// name is that of a test or subtest of the package in dir.
	dir, name string
	expected  time.Duration
	// alone is set if other clusters on the machine would make the test fail.
	alone bool
	// heavy is set if the test needs more than three minutes of CPU. It counts as two tests.
	heavy bool
	// covers are prefixes of the paths whose changes select the test.
	covers []string
	// except are the test's subtests that have lines of their own.
	except []string
}

// result is the name under which a test is reported, like a package in the output of `go test`.
func (t test) result() string { return "shoal/" + t.dir + "/" + t.name }

// String returns the test's name in hack/test/tiers.txt.
func (t test) String() string { return strings.TrimPrefix(t.dir+":"+t.name, labs+":") }

func (t test) target() target {
	return target{dir: t.dir, tests: []string{t.name}, except: t.except, alone: t.alone}
}

// timeout is how long the test may run before it counts as hung.
func (t test) timeout() time.Duration { return 2*t.expected + 15*time.Minute }

// listedIn returns the tests of the package in dir that have a line, and whose names begin with prefix.
func listedIn(all []test, dir, prefix string) (names []string) {
	for _, t := range all {
		if t.dir == dir && strings.HasPrefix(t.name, prefix) {
			names = append(names, t.name)
		}
	}
	return names
}

// pattern matches exactly these tests in -test.run and -test.skip.
func pattern(names ...string) string {
	var each []string
	for _, name := range names {
		each = append(each, "^"+strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^")+"$")
	}
	return strings.Join(each, "|")
}

// readTiers reads hack/test/tiers.txt of the checkout in root.
func readTiers(root string) ([]test, error) {
	text, err := os.ReadFile(filepath.Join(root, tiersFile))
	if err != nil {
		return nil, err
	}
	all, err := parseTiers(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", tiersFile, err)
	}
	return all, nil
}

func parseTiers(text string) ([]test, error) {
	var all []test
	for n, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 4 || !slices.Contains([]string{fast, slow, full}, fields[0]) || !slices.Contains(modes, fields[3]) {
			return nil, fmt.Errorf("line %d: want fast|slow|full [DIRECTORY:]TEST SECONDS shared|heavy|alone [PATH...]", n+1)
		}
		seconds, err := strconv.ParseUint(fields[2], 10, 16)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n+1, err)
		}
		if slices.ContainsFunc(all, func(t test) bool { return t.String() == fields[1] }) {
			return nil, fmt.Errorf("line %d: %s is listed twice", n+1, fields[1])
		}
		dir, name, elsewhere := strings.Cut(fields[1], ":")
		if !elsewhere {
			dir, name = labs, fields[1]
		}
		all = append(all, test{
			tier: fields[0], dir: dir, name: name, expected: time.Duration(seconds) * time.Second,
			alone: fields[3] == "alone", heavy: fields[3] == "heavy", covers: fields[4:],
		})
	}
	for i, t := range all {
		all[i].except = listedIn(all, t.dir, t.name+"/")
	}
	return all, nil
}

// selectTests returns the tests of some tiers. A turn other than 0 takes only its part of the slow tier.
func selectTests(all []test, tiers []string, turn int) (selected []test) {
	for i, t := range all {
		if slices.Contains(tiers, t.tier) && (t.tier != slow || turn == 0 || i%turns == turn-1) {
			selected = append(selected, t)
		}
	}
	return selected
}

// byDuration orders a run without a deadline. The longest tests start first, so that all cores stay busy to the end.
func byDuration(tests []test) []test {
	longest := func(a, b test) int { return cmp.Compare(b.expected, a.expected) }
	return gatherAlone(slices.SortedStableFunc(slices.Values(tests), longest))
}

// gatherAloneNearby orders a run that may not reach its last tests. It is gatherAlone within each six tests, so that none loses its rank.
func gatherAloneNearby(tests []test) (ordered []test) {
	for nearby := range slices.Chunk(tests, 6) {
		ordered = append(ordered, gatherAlone(nearby)...)
	}
	return ordered
}

// gatherAlone moves the tests that run alone to the start, if one of them is first, or else to the end. Each of them would otherwise leave
// cores idle while it waits for the running tests.
func gatherAlone(tests []test) []test {
	var first, second []test
	for _, t := range tests {
		if t.alone == tests[0].alone {
			first = append(first, t)
		} else {
			second = append(second, t)
		}
	}
	return append(first, second...)
}
