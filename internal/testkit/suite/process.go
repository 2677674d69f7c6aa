package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// run runs the target once. The tools of labs must have been built.
func (t target) run(ctx context.Context, binary string, timeout time.Duration, env []string, flags ...string) (output string, err error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	if binary, err = filepath.Abs(binary); err != nil {
		return "", err
	}
	args := []string{
		"measure", binary, "-test.v", "-test.paniconexit0", "-test.timeout=" + timeout.String(),
		"-test.run=" + pattern(t.tests...), "-test.skip=" + pattern(t.except...),
	}
	if t.dir == labs {
		args = append(args, "-built")
	}
	command := exec.CommandContext(ctx, self, append(args, flags...)...)
	command.Dir = t.dir
	command.Env = append(command.Environ(), env...)
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	command.WaitDelay = time.Minute // for a process that a failed test has left behind with the pipe
	out, err := command.CombinedOutput()
	if err == nil {
		err = checkOutput(string(out), t.tests...)
	}
	return string(out), err
}

var skippedTest = regexp.MustCompile(`(?m)^\s*--- SKIP`)

// checkOutput finds the runs that exit with 0 and still prove nothing.
func checkOutput(output string, tests ...string) error {
	if skippedTest.MatchString(output) {
		return errors.New("a test was skipped")
	}
	for _, name := range tests {
		if !strings.Contains(output, "--- PASS: "+name+" ") {
			return fmt.Errorf("there is no test %s", name)
		}
	}
	return nil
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
