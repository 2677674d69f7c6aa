package main

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"shoal/internal/testkit/safety"
)

const safetyFile = "hack/test/safety.txt"

// safetyChecker is an entry of hack/test/safety.txt: tests of which every failure counts as a safety violation.
type safetyChecker struct {
	kind safety.Kind
	// dir is a package's directory. With the suffix "/..." it includes the packages below.
	dir string
	// test is a pattern of path.Match for a test or subtest. It is empty for all tests.
	test string
}

func parseSafety(text string) (checkers []safetyChecker, err error) {
	for _, fields := range rows(text) {
		kind := safety.Kind(fields[0])
		if len(fields) < 2 || !slices.Contains(safety.Kinds, kind) {
			return nil, fmt.Errorf("%s: %q: want one of %v, a directory, and any tests", safetyFile, strings.Join(fields, " "), safety.Kinds)
		}
		if len(fields) == 2 {
			fields = append(fields, "")
		}
		for _, test := range fields[2:] {
			if _, err := path.Match(test, ""); err != nil {
				return nil, fmt.Errorf("%s: %s: %w", safetyFile, test, err)
			}
			checkers = append(checkers, safetyChecker{kind: kind, dir: fields[1], test: test})
		}
	}
	return checkers, nil
}

// includes reports whether the entry names a test or subtest of the package in dir.
func (c safetyChecker) includes(dir, test string) bool {
	top, below := strings.CutSuffix(c.dir, "/...")
	inPackage := dir == top || (below && strings.HasPrefix(dir, top+"/"))
	matches, _ := path.Match(c.test, test) // parseSafety has checked the pattern
	return inPackage && (c.test == "" || matches)
}
