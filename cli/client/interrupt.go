package client

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"shoal/internal/sleep"
)

// echoWindow is how long further interrupts count as the first. Wrappers such as npx and timeout forward a signal that the process has also
// received from its group.
const echoWindow = 100 * time.Millisecond

// interruptible returns a context that ends with SIGINT or SIGTERM. A second SIGINT ends the process, whatever the command is doing. A second
// SIGTERM does not: a service manager has SIGKILL for that.
func interruptible(ctx context.Context) (_ context.Context, stop func()) {
	ctx, stopTerm := signal.NotifyContext(ctx, syscall.SIGTERM)
	ctx, stopInterrupt := signal.NotifyContext(ctx, os.Interrupt)
	running, finish := context.WithCancel(context.Background())
	context.AfterFunc(ctx, func() {
		if sleep.For(running, echoWindow) == nil {
			stopInterrupt()
		}
	})
	return ctx, func() {
		finish()
		stopInterrupt()
		stopTerm()
	}
}
