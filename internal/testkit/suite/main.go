// Command suite selects and runs the tests of hack/test/tiers.txt, each in a process of its own, and judges the logs of a run. It also
// repeats tests under load, and measures their CPU time. The scripts in hack/test call it, in the root of the checkout.
//
//	suite select [FLAGS]                       lists tests of hack/test/tiers.txt, in the order in which they should run
//	suite run [FLAGS] TEST...                  runs those
//	suite measure [FLAGS] BINARY [ARG...]      runs a test binary in its package's directory, and prints its CPU time
//	suite verdict [FLAGS] LOG-DIRECTORY        retries what may be retried, prints the summary, and fails unless the run has passed
//	suite passed LOG...                        lists the packages and tests of hack/test/tiers.txt that have passed
//	suite failed LOG...                        prints "PACKAGE TEST" for each test that has failed
//	suite stress [FLAGS] [PACKAGE[:TEST]...]   repeats tests
package main

import (
	"errors"
	"fmt"
	"os"
)

// exitStatus is a failure that has been reported already.
type exitStatus int

func (e exitStatus) Error() string { return fmt.Sprint("exit status ", int(e)) }

var commands = map[string]func(args []string) error{
	"select": runSelect, "run": runTests, "measure": runMeasure, "verdict": runVerdict, "passed": listPassed, "failed": listFailed,
	"stress": runStress,
}

func main() {
	err := errors.New("usage: suite select|run|measure|verdict|passed|failed|stress ...; `go doc ./internal/testkit/suite` explains them")
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		err = commands[os.Args[1]](os.Args[2:])
	}
	if status, reported := errors.AsType[exitStatus](err); reported {
		os.Exit(int(status))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "suite:", err)
		os.Exit(1)
	}
}
