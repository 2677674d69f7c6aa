package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// verdict judges the logs of a run, and prints what a reader needs. CI may show only the end, so the shortest summary comes last.
type verdict struct {
	// name begins each line of the verdict's own, and dir has the logs.
	name, dir  string
	recordings []recording
	// whole is all logs as one.
	whole result
	// flaky are the failures whose retry has passed.
	flaky []failure
}

var (
	passLine    = regexp.MustCompile(`(?m)^--- PASS`)
	noticeLine  = regexp.MustCompile(`(?m)simulated: .*`)
	leftOutLine = regexp.MustCompile(`(?m)^not run, .*`)
	crashStart  = regexp.MustCompile(`^panic:|^fatal error:|^WARNING: DATA RACE|\[build failed\]`)
)

// runVerdict removes the logs only if no test has failed even once.
func runVerdict(args []string) (err error) {
	v := &verdict{}
	flags := flag.NewFlagSet("verdict", flag.ExitOnError)
	flags.StringVar(&v.name, "name", "test", "the name of the run")
	retry := flags.Bool("retry", false, "run each failed test once more, unless the run has a failure that is final")
	seconds := flags.Int("seconds", 0, "how long the run has taken so far")
	_ = flags.Parse(args) // it exits on an error
	begun := time.Now().Add(-time.Duration(*seconds) * time.Second)
	v.dir = flags.Arg(0)
	if v.recordings, err = readRecordings(v.dir); err != nil {
		return err
	}
	problems := v.gather()
	costs := v.timings()
	timingsFile := ".tools/timings-" + v.name + ".txt"
	if err := os.WriteFile(timingsFile, []byte(strings.Join(costs, "\n")+"\n"), 0o644); err != nil {
		return err
	}
	printLines(noticeLine.FindAllString(v.whole.output, -1))
	if len(problems) == 0 {
		v.say("the costliest packages and tests; %s has all:", timingsFile)
		printLines(first(15, costs))
		err = os.RemoveAll(v.dir)
	} else {
		err = v.judgeFailures(problems, *retry)
	}
	for _, line := range leftOutLine.FindAllString(v.whole.output, -1) {
		v.say("%s", line)
	}
	took := int(time.Since(begun).Seconds())
	v.say("took %d min %d s", took/60, took%60)
	count := func(line *regexp.Regexp) int { return len(line.FindAllStringIndex(v.whole.output, -1)) }
	fmt.Printf("%d passed, %d failed, %d skipped", count(passLine)+len(v.flaky), count(failedTest)-len(v.flaky), count(skippedTest))
	if err != nil {
		fmt.Print("; the run FAILED")
	}
	fmt.Println()
	return err
}

// gather sets v.whole, and returns all that keeps the first attempt from being a pass.
func (v *verdict) gather() (problems []string) {
	var whole strings.Builder
	for _, recording := range v.recordings {
		problems = append(problems, recording.incomplete()...)
		for _, r := range recording.results {
			whole.WriteString(r.output)
			problems = append(problems, r.problems()...)
		}
	}
	v.whole.output = whole.String()
	return problems
}

// judgeFailures returns nil only if each failure could be retried, and has then passed.
func (v *verdict) judgeFailures(problems []string, retry bool) error {
	log := filepath.Join(v.dir, "all")
	if err := os.WriteFile(log, []byte(v.whole.output), 0o644); err != nil {
		return err
	}
	var final error
	if retry {
		final = v.retry()
	}
	passed := retry && final == nil
	if !passed {
		v.printFailures(problems)
	}
	for _, f := range v.flaky {
		v.say("FLAKY %s is now in %s; commit that line, and find the cause before the next release", f.target, flakesFile)
	}
	if passed {
		v.say("the full log is %s", log)
		return nil
	}
	if final != nil {
		v.say("%v", final)
	}
	v.say("FAILED; the full log is %s", log)
	return exitStatus(1)
}

// retry runs the failed tests one after the other. It stops at the first second failure, which decides the run.
func (v *verdict) retry() error {
	failures, err := retriesOf(v.recordings)
	if err != nil {
		return fmt.Errorf("nothing is retried: %w", err)
	}
	if len(failures) == 0 {
		return errors.New("nothing is retried: no test has failed")
	}
	linked := binaries{}
	for _, f := range failures {
		v.say("running %s once more, alone", f.target)
		if output, err := f.retry(linked); err != nil {
			log := filepath.Join(v.dir, "retry")
			v.say("output of the retry:")
			printLines(last(200, result{output: output}.failedOutput(400)))
			return errors.Join(fmt.Errorf("%s has failed again: %w; that log is %s", f.target, err, log), os.WriteFile(log, []byte(output), 0o644))
		}
		v.say("FLAKY %s has failed, and then passed. Its first log:", f.target)
		printLines(last(400, f.first.failedOutput(400)))
		if err := recordFlake(f.target); err != nil {
			return err
		}
		v.flaky = append(v.flaky, f)
	}
	return nil
}

func (v *verdict) printFailures(problems []string) {
	var long, short []string
	for _, recording := range v.recordings {
		for _, r := range recording.results {
			long = append(long, r.failedOutput(400)...)
			short = append(short, r.failedOutput(3)...)
		}
	}
	v.say("output of the failed tests:")
	printLines(last(400, long))
	printLines(last(300, around(v.whole.output, crashStart, 20, 60)))
	v.say("summary:")
	for _, line := range last(40, short) {
		fmt.Printf("%.400s\n", line)
	}
	printLines(last(12, around(v.whole.output, crashStart, 0, 5)))
	printLines(first(40, problems))
}

// timings returns a line with the CPU and wall time of each result, the costliest first.
func (v *verdict) timings() (lines []string) {
	var results []result
	for _, recording := range v.recordings {
		results = append(results, recording.results...)
	}
	cost := func(r result) time.Duration {
		cpu, _ := time.ParseDuration(r.cpu) // 0 if no binary has run
		return cpu
	}
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(cost(b), cost(a)) })
	for _, r := range results {
		if r.name != "" && r.cpu != "" {
			lines = append(lines, fmt.Sprintf("%8s CPU %9s wall  %s", r.cpu, r.wall, r.name))
		}
	}
	return lines
}

func (v *verdict) say(format string, args ...any) {
	fmt.Printf("%s: %s\n", v.name, fmt.Sprintf(format, args...))
}

// around returns the lines that match, with so many lines before and after each.
func around(text string, match *regexp.Regexp, before, after int) (found []string) {
	lines := strings.Split(text, "\n")
	end := 0
	for i, line := range lines {
		if match.MatchString(line) {
			begin := max(end, i-before)
			end = min(len(lines), i+after+1)
			found = append(found, lines[begin:end]...)
		}
	}
	return found
}

func first(n int, lines []string) []string { return lines[:min(n, len(lines))] }
func last(n int, lines []string) []string  { return lines[max(0, len(lines)-n):] }

func printLines(lines []string) {
	for _, line := range lines {
		fmt.Println(line)
	}
}
