package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
)

// baseVariable names the commit from which changes count.
const baseVariable = "SHOAL_TEST_BASE"

// releaseRow matches a row with a commit in the table of releases in docs/formats.md.
var releaseRow = regexp.MustCompile(`(?m)^\| \d+\.\d+ \| ([0-9a-f]{7,40}) \|`)

// findBase returns the commit from which changes count, and why it is that one. passes is a file with the commits that have passed the gate on
// this machine. HEAD is never its own base, so that a second run selects the same tests. The commit is "" if the clone has none of the candidates.
func findBase(passes string) (commit, reason string, err error) {
	if wanted := os.Getenv(baseVariable); wanted != "" {
		if commit = commitOf(wanted); commit == "" {
			return "", "", fmt.Errorf("%s=%s is not a commit of this clone", baseVariable, wanted)
		}
		return commit, "$" + baseVariable, nil
	}
	passed, _ := os.ReadFile(passes) // a new machine has none
	for ancestor := range strings.FieldsSeq(git("rev-list", "--topo-order", "HEAD^@")) {
		if strings.Contains(string(passed), ancestor) {
			return ancestor, "the newest ancestor that has passed the gate on this machine", nil
		}
	}
	formats, err := os.ReadFile("docs/formats.md")
	if err != nil {
		return "", "", err
	}
	if releases := releaseRow.FindAllStringSubmatch(string(formats), -1); len(releases) > 0 {
		commit = commitOf(releases[len(releases)-1][1])
	}
	if commit == "" {
		return "", "this clone lacks the last release, so all files count as changed", nil
	}
	return commit, "the last release", nil
}

// selectChanged returns the tests that cover a file which has changed since the base, and explains the choice.
func selectChanged(out io.Writer, tests []test, passes string) ([]test, error) {
	base, reason, err := findBase(passes)
	if err != nil {
		return nil, err
	}
	changed, err := changedFiles(base)
	if err != nil {
		return nil, err
	}
	changed = slices.DeleteFunc(changed, func(file string) bool { return file == flakesFile }) // the fast tier may just have written it
	if tests, err = withOwnFiles(tests); err != nil {
		return nil, err
	}
	covering := byCoverage(tests, changed)
	fmt.Fprintf(out, "suite: the base is %.12s: %s\n", cmp.Or(base, "empty"), reason)
	fmt.Fprintf(out, "suite: %d files have changed, and %d of %d tests cover one\n", len(changed), len(covering), len(tests))
	var selected []test
	for _, c := range covering {
		fmt.Fprintf(out, "suite:   %s covers %s\n", c.test, c.file)
		selected = append(selected, c.test)
	}
	return gatherAloneNearby(selected), nil
}

var testFunction = regexp.MustCompile(`(?m)^func (Test\w*)\(`)

// withOwnFiles lets each test also cover the file that declares it.
func withOwnFiles(tests []test) ([]test, error) {
	tests = slices.Clone(tests)
	declared := map[string]map[string]string{} // by directory and test
	for i, t := range tests {
		if declared[t.dir] == nil {
			files, err := declaringFiles(t.dir)
			if err != nil {
				return nil, err
			}
			declared[t.dir] = files
		}
		top, _, _ := strings.Cut(t.name, "/")
		if file := declared[t.dir][top]; file != "" {
			tests[i].covers = append(slices.Clone(t.covers), file)
		}
	}
	return tests, nil
}

// declaringFiles returns the file of each test of a package.
func declaringFiles(dir string) (map[string]string, error) {
	files := map[string]string{}
	for _, path := range testFiles(dir) {
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		for _, match := range testFunction.FindAllSubmatch(source, -1) {
			files[string(match[1])] = path
		}
	}
	return files, nil
}

// coversFile reports whether a change of the file selects the test. The tests of other packages cannot affect it.
func (t test) coversFile(file string) bool {
	if strings.HasSuffix(file, "_test.go") && !strings.HasPrefix(file, t.dir+"/") {
		return false
	}
	return slices.ContainsFunc(t.covers, func(prefix string) bool { return strings.HasPrefix(file, prefix) })
}

// coverage says how specifically a test covers a change.
type coverage struct {
	test test
	// file is the test's changed file that the fewest tests cover, and coveredBy is their number.
	file      string
	coveredBy int
	// share adds up the test's changed files. A file that n tests cover counts 1/n.
	share float64
}

// byCoverage returns the tests that cover a changed file. A test comes earlier if fewer others cover one of its files, and then if it has a
// larger share of the change. The result depends only on the arguments.
func byCoverage(tests []test, changed []string) []coverage {
	all := make([]coverage, len(tests))
	for _, file := range slices.Sorted(slices.Values(changed)) {
		var covering []*coverage
		for i, t := range tests {
			if t.coversFile(file) {
				all[i].test = t
				covering = append(covering, &all[i])
			}
		}
		for _, c := range covering {
			c.share += 1 / float64(len(covering))
			if c.file == "" || len(covering) < c.coveredBy {
				c.file, c.coveredBy = file, len(covering)
			}
		}
	}
	all = slices.DeleteFunc(all, func(c coverage) bool { return c.file == "" })
	slices.SortStableFunc(all, func(a, b coverage) int {
		return cmp.Or(cmp.Compare(a.coveredBy, b.coveredBy), cmp.Compare(b.share, a.share), cmp.Compare(a.test.expected, b.test.expected))
	})
	return all
}
