// Command suite runs the end-to-end tests of hack/test/tiers.txt, each in a process of its own, repeats tests under load, and measures
// their CPU time. hack/test/run.sh and hack/test/stress.sh call it.
//
//	suite run [FLAGS] TEST-BINARY
//	suite stress [FLAGS] [PACKAGE[:TEST]...]
//	suite measure COMMAND...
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

func main() {
	status := 0
	err := errors.New("usage: suite run [FLAGS] TEST-BINARY | suite stress [FLAGS] [PACKAGE[:TEST]...] | suite measure COMMAND")
	switch {
	case len(os.Args) > 2 && os.Args[1] == "measure":
		status, err = measure(os.Args[2:])
	case len(os.Args) > 2 && os.Args[1] == "run":
		err = runTiers(os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == "stress":
		err = runStress(os.Args[2:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "suite:", err)
		status = 1
	}
	os.Exit(status)
}

func readTiers() ([]test, error) {
	text, err := os.ReadFile("hack/test/tiers.txt")
	if err != nil {
		return nil, err
	}
	all, err := parseTiers(string(text))
	if err != nil {
		return nil, fmt.Errorf("hack/test/tiers.txt: %w", err)
	}
	return all, nil
}

// runTiers must be called in the root of the checkout.
func runTiers(args []string) error {
	flags := flag.NewFlagSet("run", flag.ExitOnError)
	tiers := flags.String("tiers", fast, "the tiers to run, separated by commas")
	turn := flags.Int("turn", 0, "run only this quarter of the slow tier, 1 to 4")
	until := flags.Int64("until", 0, "start only tests that should end before this Unix time")
	except := flags.String("except", os.DevNull, "a file that lists results of tests to leave out")
	passes := flags.String("history", os.DevNull, "the file that records when each test last passed")
	width := flags.Int("width", 1, "how many tests run at once")
	_ = flags.Parse(args) // it exits on an error

	all, err := readTiers()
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
	record := historyFile(*passes)
	s := scheduler{width: *width, out: os.Stdout}
	s.run = func(t test) (string, error) {
		lab := target{dir: labs, tests: []string{t.name}, except: t.except}
		output, err := lab.run(context.Background(), flags.Arg(0), 2*t.expected+15*time.Minute, nil)
		if err == nil {
			err = record.add(t.name)
		}
		return output, err
	}
	if *until > 0 {
		s.deadline = time.Unix(*until, 0)
		return s.runAll(byPriority(tests, record.read(tests), commitCount()))
	}
	return s.runAll(byDuration(tests))
}
