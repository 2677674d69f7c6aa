package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"shoal/internal/sleep"
	"shoal/peer/pki"
)

// Final marks an error that waiting does not mend: the next start ends with the same one, until an operator does what it says.
type Final struct{ Err error }

func (f Final) Error() string { return f.Err.Error() }

// Unwrap is the error itself.
func (f Final) Unwrap() error { return f.Err }

// final marks an error, unless it may pass by itself.
func final(err error) error {
	if err == nil || pki.Passes(err) {
		return err
	}
	return Final{err}
}

// Pauses between attempts grow from firstPause to longestPause.
const (
	firstPause   = 250 * time.Millisecond
	longestPause = 20 * time.Second // 15 s on average, with the jitter
)

// What one waits for is said at once, and again when it is another thing or sayAgain has passed. Reasons that take turns are not said more often
// than every sayOther.
const (
	sayOther = time.Minute
	sayAgain = time.Hour
)

// ErrStopped says that the peer was asked to end before it had begun.
var ErrStopped = errors.New("the peer was stopped while it waited")

// Retrier waits for what may come by itself.
type Retrier struct {
	Log    *slog.Logger
	reason atomic.Pointer[string]
}

// Reason is what is waited for now, "" if nothing is.
func (p *Retrier) Reason() string {
	if reason := p.reason.Load(); reason != nil {
		return *reason
	}
	return ""
}

// until tries until it succeeds, or fails with an error that does not pass. If ctx ends before, its error is ErrStopped.
func (p *Retrier) until(ctx context.Context, try func() error) error {
	defer p.reason.Store(nil)
	var said string
	var at time.Time
	retry := sleep.Backoff{First: firstPause, Max: longestPause}
	for {
		err := try()
		if !pki.Passes(err) {
			return err
		}
		reason := err.Error()
		p.reason.Store(&reason)
		if at.IsZero() || said != reason && time.Since(at) >= sayOther || time.Since(at) >= sayAgain {
			p.Log.Warn("waiting for this condition to clear", "reason", err)
			said, at = reason, time.Now()
		}
		if retry.Wait(ctx) != nil {
			return fmt.Errorf("%w: %w", ErrStopped, err)
		}
	}
}
