package main

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"shoal/internal/testkit/safety"
)

// failedLog returns the log of a binary in which tests have failed. extra is printed before the binary's last line.
func failedLog(name, extra string, tests ...string) string {
	log := "--- PASS: TestOther (0.00s)\n"
	for _, test := range tests {
		log += strings.Repeat("    ", strings.Count(test, "/")) + "--- FAIL: " + test + " (0.00s)\n"
	}
	return log + extra + "FAIL\nCPU\t0.1s\nFAIL\t" + name + "\t0.1s\n"
}

func TestOnlyOrdinaryFailuresAreRetried(t *testing.T) {
	tiers := parsed(t, "slow TestLab 1 shared\nslow TestLab/own 1 shared\nslow p:TestA/slow 1 shared")
	checkers, err := parseSafety("lost-data store/...\nexposure e2e TestLab/keys_*\ntwo-writers p TestFenc*")
	if err != nil {
		t.Fatal(err)
	}
	ordinary := failedLog("shoal/p", "", "TestA")
	lab := strings.Replace(failedLog("shoal/e2e/TestLab", "", "TestLab", "TestLab/a"), "0.1s\nFAIL", "0.1s\n\nFAIL", 1)
	for name, c := range map[string]struct{ log, status, want string }{
		"two tests":             {failedLog("shoal/p", "", "TestA", "TestA/b", "TestB"), "1", "p:TestA [TestA/slow], p:TestB [], "},
		"a lab":                 {lab + "suite: failed: [TestLab]\n", "1", "e2e:TestLab [TestLab/own], "},
		"a similar package":     {failedLog("shoal/storefront", "", "TestA"), "1", "storefront:TestA [], "},
		"a mark":                {failedLog("shoal/p", fmt.Sprintln("    a.go:1:", safety.TwoWriters.Errorf("x")), "TestA"), "1", "(two-writers)"},
		"a listed package":      {failedLog("shoal/store/log", "", "TestA"), "1", "safety checker (lost-data)"},
		"a listed test":         {failedLog("shoal/p", "", "TestA", "TestFencing"), "1", "safety checker (two-writers)"},
		"a listed subtest":      {failedLog("shoal/e2e/TestLab", "", "TestLab", "TestLab/keys_expire"), "1", "safety checker (exposure)"},
		"a peer's panic":        {failedLog("shoal/p", "    a.go:1: peer.log has \"panic: nil map\"\n", "TestA"), "1", "a panic or a race"},
		"a skip":                {failedLog("shoal/p", "    --- SKIP: TestB/c (0.00s)\n", "TestA"), "1", "skipped"},
		"a skip elsewhere":      {ordinary + "--- SKIP: TestB (0.00s)\nok  \tshoal/q\t1s\n", "1", "skipped"},
		"a failed build":        {ordinary + "FAIL\tshoal/q [build failed]\n", "1", "not the ordinary failure"},
		"an exit in a test":     {strings.Replace(ordinary, "FAIL\nCPU", "CPU", 1), "1", "not the ordinary failure"},
		"a failure of TestMain": {strings.Replace(ordinary, "CPU", "the network has changed\nCPU", 1), "1", "not the ordinary failure"},
		"an unfinished package": {ordinary + "--- FAIL: TestB (0.00s)\n", "1", "not the ordinary failure"},
		"go was killed":         {ordinary, "137", "exited with status 137"},
		"go has not ended":      {ordinary, "", "no exit status"},
	} {
		failures, err := planRetries([]recording{{status: c.status, results: parseResults(c.log)}}, tiers, checkers)
		got := ""
		for _, f := range failures {
			got += fmt.Sprint(f.target, " ", f.target.except, ", ")
		}
		if (err == nil && got != c.want) || (err != nil && (got != "" || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%s: it retries %q, %v; want %q", name, got, err, c.want)
		}
	}
	missing := recording{status: "1", packages: []string{"shoal/p", "shoal/q"}, results: parseResults(ordinary)}
	if failures, err := planRetries([]recording{missing}, tiers, checkers); err == nil {
		t.Errorf("beside a missing result, it retries %v", failures)
	}
}

func TestParseSafety(t *testing.T) {
	for _, bad := range []string{"lost-data", "lost p", "exposure p Test["} {
		if _, err := parseSafety(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func safetyList(t *testing.T) []safetyChecker {
	t.Helper()
	checkers, err := parseSafety(read(t, safetyFile))
	if err != nil {
		t.Fatal(err)
	}
	return checkers
}

// declaredTests returns the directories that declare each test of the checkout.
func declaredTests(t *testing.T) map[string][]string {
	t.Helper()
	dirs := map[string][]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() || dir == "." {
			return err
		}
		if strings.HasPrefix(entry.Name(), ".") || entry.Name() == "testdata" || entry.Name() == "node_modules" {
			return fs.SkipDir
		}
		files, err := declaringFiles(filepath.Join(root, dir))
		for name := range files {
			dirs[name] = append(dirs[name], dir)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return dirs
}

// A renamed test would otherwise be retried without anybody noticing.
func TestSafetyListNamesWhatExists(t *testing.T) {
	declared := declaredTests(t)
	var labSources strings.Builder
	for _, file := range testFiles(filepath.Join(root, labs)) {
		labSources.WriteString(read(t, path.Join(labs, filepath.Base(file))))
	}
	for _, c := range safetyList(t) {
		entry := c.dir + " " + c.test
		var subtest string
		c.test, subtest, _ = strings.Cut(c.test, "/")
		exists := false
		for name, dirs := range declared {
			exists = exists || slices.ContainsFunc(dirs, func(dir string) bool { return c.includes(dir, name) })
		}
		title := strings.NewReplacer(`\*`, `[^"\n]*`, "_", "[ _]").Replace(regexp.QuoteMeta(subtest))
		if !exists || (subtest != "" && !regexp.MustCompile(`"`+title+`"`).MatchString(labSources.String())) {
			t.Errorf("%s names %s, which matches no test", safetyFile, entry)
		}
	}
}

// A new invariant counts as one about safety until otherSubjects has its number.
func TestInvariantsAreNeverRetried(t *testing.T) {
	otherSubjects := []int{6, 12, 13, 14, 16, 19, 26, 27, 31, 37, 38, 48, 49, 50, 53, 54, 56}
	markThemselves := []string{"TestLifecycle"}
	declared := declaredTests(t)
	checkers := safetyList(t)
	invariants := regexp.MustCompile(`(?m)^\| (\d+) \|.*`).FindAllStringSubmatch(read(t, "ARCHITECTURE.md"), -1)
	if len(invariants) == 0 {
		t.Fatal("ARCHITECTURE.md has no table of invariants")
	}
	for _, row := range invariants {
		if number, _ := strconv.Atoi(row[1]); slices.Contains(otherSubjects, number) {
			continue
		}
		for _, name := range regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(row[0], -1) {
			isListed := slices.ContainsFunc(checkers, func(c safetyChecker) bool {
				c.test, _, _ = strings.Cut(c.test, "/") // of a lab with many subjects, some subtests are enough
				return slices.ContainsFunc(declared[name], func(dir string) bool { return c.includes(dir, name) })
			})
			if !isListed && !slices.Contains(markThemselves, name) {
				t.Errorf("%s lacks %s, which tests invariant %s", safetyFile, name, row[1])
			}
		}
	}
}
