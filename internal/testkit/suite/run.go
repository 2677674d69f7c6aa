package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// runSelect prints the selected tests, one per line. The reasons go to standard error.
func runSelect(args []string) error {
	flags := flag.NewFlagSet("select", flag.ExitOnError)
	tiers := flags.String("tiers", fast, "the tiers to run, separated by commas")
	turn := flags.Int("turn", 0, "select only this quarter of the slow tier, 1 to 4")
	except := flags.String("except", os.DevNull, "a file that lists results of tests to leave out")
	changed := flags.String("changed", "", "select only tests that cover a changed path; this file lists the commits that have passed the gate")
	rotate := flags.String("rotate", "", "begin with the tests that have waited longest; this file is the -history of `suite run`")
	_ = flags.Parse(args) // it exits on an error

	all, err := readTiers(".")
	if err != nil {
		return err
	}
	done, err := os.ReadFile(*except)
	if err != nil {
		return err
	}
	tests := slices.DeleteFunc(selectTests(all, strings.Split(*tiers, ","), *turn), func(t test) bool {
		return slices.Contains(strings.Fields(string(done)), t.result())
	})
	switch {
	case *changed != "":
		if tests, err = selectChanged(os.Stderr, tests, *changed); err != nil {
			return err
		}
	case *rotate != "":
		tests = byWait(tests, historyFile(*rotate).read())
	default:
		tests = byDuration(tests)
	}
	for _, t := range tests {
		fmt.Println(t)
	}
	return nil
}

// runTests runs the tests that runSelect has printed.
func runTests(args []string) error {
	flags := flag.NewFlagSet("run", flag.ExitOnError)
	until := flags.Int64("until", 0, "start only tests that should end before this Unix time, with their retry")
	passes := flags.String("history", os.DevNull, "the file that records when each test last passed")
	width := flags.Int("width", 1, "how many tests run at once")
	_ = flags.Parse(args) // it exits on an error

	all, err := readTiers(".")
	if err != nil {
		return err
	}
	s := scheduler{width: *width, out: os.Stdout}
	if *until > 0 {
		s.deadline = time.Unix(*until, 0)
	}
	var tests []test
	linked := binaries{}
	for _, name := range flags.Args() {
		i := slices.IndexFunc(all, func(t test) bool { return t.String() == name })
		if i < 0 {
			return fmt.Errorf("%s has no %s", tiersFile, name)
		}
		tests = append(tests, all[i])
		if !s.fits(all[i]) {
			continue
		}
		// Before any test starts, so that no linker competes with a cluster.
		if err := linked.add(all[i].dir); err != nil {
			return err
		}
	}
	s.run = func(t test) (string, error) {
		output, err := t.target().run(context.Background(), linked[t.dir], t.timeout(), nil)
		if err != nil {
			return output, err
		}
		return output, historyFile(*passes).add(t)
	}
	return s.runAll(tests)
}

// listPassed leaves out a package with a skipped test.
func listPassed(logs []string) error {
	return eachResult(logs, func(r result) {
		if r.name != "" && len(r.problems()) == 0 {
			fmt.Println(r.name)
		}
	})
}

func listFailed(logs []string) error {
	return eachResult(logs, func(r result) {
		for _, name := range topLevel(r.failedTests()) {
			fmt.Println(r.name, name)
		}
	})
}

func eachResult(logs []string, do func(result)) (failed error) {
	for _, path := range logs {
		text, err := os.ReadFile(path)
		failed = errors.Join(failed, err)
		for _, r := range parseResults(string(text)) {
			do(r)
		}
	}
	return failed
}
