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

// Final marks an error that a retry cannot fix: every start fails with it until an operator follows its instructions.
type Final struct{ Err error }

func (f Final) Error() string { return f.Err.Error() }

// Unwrap returns the underlying error.
func (f Final) Unwrap() error { return f.Err }

// final wraps err in Final, unless err is nil or retryable.
func final(err error) error {
	if err == nil || pki.IsRetryable(err) {
		return err
	}
	return Final{err}
}

// Pauses between attempts grow from firstPause to longestPause.
const (
	firstPause   = 250 * time.Millisecond
	longestPause = 20 * time.Second // 15 s on average, with the jitter
)

// The reason for a wait is logged at once, and repeated every sayAgain. A different reason is logged no sooner than sayOther after the last message.
const (
	sayOther = time.Minute
	sayAgain = time.Hour
)

// ErrStopped means that the peer was told to stop while its startup was waiting.
var ErrStopped = errors.New("the peer was stopped while it waited")

// Retrier retries the steps of startup whose errors are transient.
type Retrier struct {
	Log    *slog.Logger
	reason atomic.Pointer[string]
}

// Reason returns the error that is being retried, or "".
func (p *Retrier) Reason() string {
	if reason := p.reason.Load(); reason != nil {
		return *reason
	}
	return ""
}

// until calls try until it succeeds or returns an error that is not retryable. If ctx is done first, until returns ErrStopped.
func (p *Retrier) until(ctx context.Context, try func() error) error {
	defer p.reason.Store(nil)
	var said string
	var at time.Time
	retry := sleep.Backoff{First: firstPause, Max: longestPause}
	for {
		err := try()
		if !pki.IsRetryable(err) {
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
