package client

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"testing"
	"time"
)

// stuckVariable makes the test binary a command that notices an interrupt, and then never returns.
const stuckVariable = "SHOAL_TEST_STUCK_COMMAND"

func TestSecondInterruptEndsAnyCommand(t *testing.T) {
	if os.Getenv(stuckVariable) != "" {
		ctx, stop := interruptible(context.Background())
		defer stop()
		fmt.Println("started")
		<-ctx.Done()
		fmt.Println("interrupted")
		time.Sleep(time.Hour) // wall time: the child process hangs until a signal ends it
	}
	// A script's background job ignores SIGINT, and its children inherit that. With a handler here, the command gets the default action.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	command := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+t.Name()+"$")
	command.Env = append(os.Environ(), stuckVariable+"=1")
	out, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for _, want := range []string{"started", "interrupted"} {
		if !lines.Scan() || lines.Text() != want {
			t.Fatalf("the command printed %q, want %q", lines.Text(), want)
		}
		time.Sleep(10 * echoWindow) // wall time: a signal within the window counts as an echo of the last
		if err := command.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
	}
	err = command.Wait()
	if status := command.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGINT {
		t.Errorf("the command ended with %v, want the second interrupt", err)
	}
}
