package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// result is the part of a log that one test binary wrote, in the format of `go test -v`.
type result struct {
	// name is that of a package, or of a test of hack/test/tiers.txt. It is empty for the output after a log's last result.
	name string
	// output ends with the line that has the name.
	output    string
	failed    bool
	wall, cpu string
}

var (
	resultLine = regexp.MustCompile(`(?m)^(ok  |FAIL|\?   )\t(\S+)[ \t]*([^\t\n]*).*\n?`)
	cpuLine    = regexp.MustCompile(`(?m)^CPU\t(\S+)$`)
	// failedAtAnyLevel also matches subtests.
	failedAtAnyLevel = regexp.MustCompile(`(?m)^ *--- FAIL: (\S+)`)
	problemLine      = regexp.MustCompile(`(?m)^([ \t]*--- SKIP|--- FAIL|FAIL[ \t]|panic:).*`)
)

func parseResults(log string) (results []result) {
	for {
		at := resultLine.FindStringSubmatchIndex(log)
		if at == nil {
			return append(results, result{output: log})
		}
		r := result{name: log[at[4]:at[5]], output: log[:at[1]], failed: log[at[2]:at[3]] == "FAIL", wall: log[at[6]:at[7]]}
		if all := cpuLine.FindAllStringSubmatch(r.output, -1); len(all) > 0 {
			r.cpu = all[len(all)-1][1]
		}
		results = append(results, r)
		log = log[at[1]:]
	}
}

// problems returns the lines that keep a result from being a pass.
func (r result) problems() []string { return problemLine.FindAllString(r.output, -1) }

// failedTests returns the tests and subtests that have failed.
func (r result) failedTests() (names []string) {
	for _, match := range failedAtAnyLevel.FindAllStringSubmatch(r.output, -1) {
		names = append(names, match[1])
	}
	return names
}

// topLevel leaves out the subtests.
func topLevel(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return strings.Contains(name, "/") })
}

// failedOutput returns up to most lines of each failed test, with its name in front. Parallel tests interleave; lines such as "=== NAME" say
// whose output follows.
func (r result) failedOutput(most int) (lines []string) {
	failed := r.failedTests()
	printed := map[string]int{}
	current := ""
	for line := range strings.Lines(r.output) {
		line = strings.TrimSuffix(line, "\n")
		switch fields := strings.Fields(line); {
		case len(fields) > 1 && fields[0] == "===":
			current = strings.Join(fields[2:], " ")
		case len(fields) > 1 && fields[0] == "---":
			if fields[1] == "FAIL:" {
				lines = append(lines, line)
			}
		case slices.Contains(failed, current) && printed[current] < most:
			printed[current]++
			lines = append(lines, current+": "+line)
		}
	}
	return lines
}

// recording is what `record` of hack/test/gotest.sh has kept of one command.
type recording struct {
	label string
	// status is the command's exit status, or "" if it has none.
	status string
	// packages must each have a result.
	packages []string
	// env has the variables that chose the tests' inputs.
	env     []string
	results []result
}

func readRecordings(dir string) (all []recording, err error) {
	lists, err := filepath.Glob(filepath.Join(dir, "*.packages"))
	if err != nil {
		return nil, err
	}
	for _, list := range lists {
		prefix := strings.TrimSuffix(list, ".packages")
		texts := map[string]string{}
		for _, kind := range []string{"packages", "status", "env", "log"} {
			text, err := os.ReadFile(prefix + "." + kind)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			texts[kind] = string(text)
		}
		all = append(all, recording{
			label: filepath.Base(prefix), status: strings.TrimSpace(texts["status"]), packages: strings.Fields(texts["packages"]),
			env: strings.Fields(texts["env"]), results: parseResults(texts["log"]),
		})
	}
	return all, nil
}

// incomplete returns what is wrong with a recording beyond its results. Failed results explain only the exit status 1.
func (r recording) incomplete() (problems []string) {
	explained := r.status == "1" && slices.ContainsFunc(r.results, func(one result) bool { return one.failed })
	switch {
	case r.status == "":
		problems = append(problems, fmt.Sprintf("go test (%s) has no exit status", r.label))
	case r.status != "0" && !explained:
		problems = append(problems, fmt.Sprintf("go test (%s) exited with status %s", r.label, r.status))
	}
	for _, name := range r.packages {
		if !slices.ContainsFunc(r.results, func(one result) bool { return one.name == name }) {
			problems = append(problems, "no result for "+name)
		}
	}
	return problems
}
