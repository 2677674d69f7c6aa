package main

import (
	"fmt"
	"go/build"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// labs is the directory of the end-to-end tests.
const labs = "e2e"

// target is what one process of a repetition runs: tests of a package, or one lab.
type target struct {
	dir string
	// tests is empty for the whole package. except are subtests to leave out.
	tests, except []string
	alone         bool
}

func (t target) String() string {
	switch len(t.tests) {
	case 0:
		return t.dir
	case 1:
		return t.dir + ":" + t.tests[0]
	}
	return fmt.Sprintf("%s (%d tests)", t.dir, len(t.tests))
}

// testFiles returns the test files that Go builds on this machine.
func testFiles(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go")) // a malformed pattern names no package
	return slices.DeleteFunc(files, func(path string) bool {
		built, _ := build.Default.MatchFile(filepath.Split(path))
		return !built
	})
}

// expand turns arguments of the form PATTERN or PATTERN:TEST into DIRECTORY or DIRECTORY:TEST. The patterns are those of `go list`.
func expand(args []string) (specs []string, err error) {
	for _, arg := range args {
		packages, name, _ := strings.Cut(arg, ":")
		const withTests = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}"
		out, err := exec.Command("go", "list", "-find", "-f", withTests, "./"+strings.TrimPrefix(packages, "shoal/")).Output()
		if err != nil || len(out) == 0 {
			return nil, fmt.Errorf("%s matches no package with tests", packages)
		}
		for path := range strings.FieldsSeq(string(out)) {
			specs = append(specs, strings.TrimSuffix(strings.TrimPrefix(path, "shoal/")+":"+name, ":"))
		}
	}
	return specs, nil
}

// targetsOf groups specs by package. Each lab is a target of its own, and e2e without a test stands for its fast tier.
func targetsOf(specs []string, tiers []test) (targets []target, err error) {
	byDir := map[string][]string{}
	for _, spec := range slices.Compact(slices.Sorted(slices.Values(specs))) {
		dir, name, _ := strings.Cut(spec, ":")
		if dir == labs && name != "" && !slices.ContainsFunc(tiers, func(t test) bool { return t.String() == name }) {
			return nil, fmt.Errorf("%s has no %s", tiersFile, name)
		}
		byDir[dir] = append(byDir[dir], name)
	}
	for _, dir := range slices.Sorted(maps.Keys(byDir)) {
		switch names := byDir[dir]; {
		case dir == labs:
		case slices.Contains(names, ""):
			targets = append(targets, target{dir: dir})
		default:
			targets = append(targets, target{dir: dir, tests: names})
		}
	}
	for _, t := range byDuration(tiers) {
		wanted := slices.Contains(byDir[labs], t.name) || (t.tier == fast && slices.Contains(byDir[labs], ""))
		if t.dir == labs && wanted {
			targets = append(targets, t.target())
		}
	}
	return targets, nil
}
