package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// deadlineVariable has the Unix time at which every test binary times out. CI sets it, so that a hung test prints its stacks before CI's own
// limit ends the run.
const deadlineVariable = "SHOAL_TEST_DEADLINE"

// runMeasure runs a test binary. `go test -exec` calls it in the directory of the binary's package.
func runMeasure(args []string) error {
	flags := flag.NewFlagSet("measure", flag.ExitOnError)
	root := flags.String("fast", "", "leave out the tests that have a line in hack/test/tiers.txt of this checkout")
	_ = flags.Parse(args) // it exits on an error
	command := flags.Args()
	if len(command) == 0 {
		return errors.New("measure needs a test binary")
	}
	if *root != "" {
		listed, err := listedHere(*root)
		if err != nil {
			return err
		}
		command = append(command, "-test.skip="+pattern(listed...))
	}
	if text := os.Getenv(deadlineVariable); text != "" {
		deadline, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return fmt.Errorf("%s is not a Unix time: %w", deadlineVariable, err)
		}
		command = withTimeoutAtMost(command, time.Until(time.Unix(deadline, 0)))
	}
	status, err := measure(command)
	if err == nil && status != 0 {
		return exitStatus(status)
	}
	return err
}

// listedHere returns the tests of the current directory that have a line in hack/test/tiers.txt.
func listedHere(root string) ([]string, error) {
	all, err := readTiers(root)
	if err != nil {
		return nil, err
	}
	here, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	dir, err := filepath.Rel(root, here)
	return listedIn(all, dir, ""), err
}

// withTimeoutAtMost shortens the timeout in a test binary's arguments.
func withTimeoutAtMost(command []string, most time.Duration) []string {
	const option = "-test.timeout="
	for _, arg := range command {
		if text, found := strings.CutPrefix(arg, option); found {
			if own, err := time.ParseDuration(text); err == nil && own > 0 && own <= most {
				return command
			}
		}
	}
	return append(command, option+max(most, time.Millisecond).String()) // zero would mean no timeout
}

// measure runs a command, prints the CPU time of all its descendants, and returns its exit status. As a subreaper it also counts the daemons
// and containers that outlive their parents.
func measure(args []string) (status int, err error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("become a subreaper: %w", err)
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGQUIT)
	child, err := os.StartProcess(args[0], args, &os.ProcAttr{Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}})
	if err != nil {
		return 0, err
	}
	go func() {
		for received := range signals {
			_ = child.Signal(received) // it may have exited
		}
	}()
	var cpu time.Duration
	var exit unix.WaitStatus
	for pid := 0; pid != child.Pid; {
		var usage unix.Rusage
		if pid, err = unix.Wait4(-1, &exit, 0, &usage); err != nil && !errors.Is(err, unix.EINTR) {
			return 0, fmt.Errorf("wait for %s: %w", args[0], err)
		}
		cpu += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	fmt.Printf("CPU\t%.1fs\n", cpu.Seconds())
	if exit.Signaled() {
		return 0, fmt.Errorf("%s: %s", args[0], exit.Signal())
	}
	return exit.ExitStatus(), nil
}
