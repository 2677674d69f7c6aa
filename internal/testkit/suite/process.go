package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

const (
	// labsBinary is the test binary of package e2e. hack/test/build-all.sh builds it, with the tools of labs.
	labsBinary = ".tools/e2e/e2e.test"
	// packageTimeout is how long the tests of a package may run before they count as hung.
	packageTimeout = 85 * time.Minute
)

// link links the test binary of the package in dir.
func link(ctx context.Context, dir, binary string) error {
	if out, err := exec.CommandContext(ctx, "bash", "hack/test/build-package.sh", dir, binary).CombinedOutput(); err != nil {
		return fmt.Errorf("build: %w\n%s", err, out)
	}
	return nil
}

// binaries has the paths of test binaries, by the directory of their package.
type binaries map[string]string

func (b binaries) add(dir string) error {
	switch {
	case dir == labs:
		b[dir] = labsBinary
	case b[dir] == "":
		binary := filepath.Join(".tools/tests", dir+".test")
		if err := link(context.Background(), dir, binary); err != nil {
			return err
		}
		b[dir] = binary
	}
	return nil
}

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
