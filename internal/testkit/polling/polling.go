// Package polling lets tests wait for a condition by polling instead of sleeping for a fixed time.
package polling

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"testing"
	"time"
)

// scaleVariable multiplies Timeout, for slow machines and the race detector.
const scaleVariable = "SHOAL_TIMEOUT_SCALE"

// longestRest limits the pause after a costly check.
const longestRest = time.Second

// Timeout is how long a test waits for something that must happen: a minute, times $SHOAL_TIMEOUT_SCALE. Only a failing test waits that
// long. Timeout panics if the variable is set and is not a positive number.
func Timeout() time.Duration {
	text := cmp.Or(os.Getenv(scaleVariable), "1")
	timeout, err := time.ParseDuration(text + "m")
	if err != nil || timeout <= 0 {
		panic(fmt.Sprintf("%s=%s is not a positive number", scaleVariable, text))
	}
	return timeout
}

// Soon calls check until it returns nil, at intervals that grow from 1 to 100 ms. After [Timeout], the context of check expires and the
// test fails with the last error.
func Soon(t testing.TB, what string, check func(ctx context.Context) error) {
	t.Helper()
	begun := time.Now()
	poll(t, func() time.Duration { return min(time.Millisecond+time.Since(begun)/8, 100*time.Millisecond) }, Timeout(), what, check)
}

// Until is [Soon] with the caller's interval and limit. It is for limits that are promises, on virtual time or in a lab.
func Until(t testing.TB, every, limit time.Duration, what string, check func(ctx context.Context) error) {
	t.Helper()
	poll(t, func() time.Duration { return every }, limit, what, check)
}

// poll rests twice as long as a costly check took, which leaves the CPU to the code under test. If the limit interrupts the last check,
// the error before it is reported too, because the last one may only say that the time is over.
func poll(t testing.TB, interval func() time.Duration, limit time.Duration, what string, check func(ctx context.Context) error) {
	t.Helper()
	end := time.Now().Add(limit)
	ctx, cancel := context.WithDeadline(context.WithoutCancel(t.Context()), end) // cleanups wait as well
	defer cancel()
	var before error
	for {
		begun := time.Now()
		err := check(ctx)
		if err == nil {
			return
		}
		took := time.Since(begun)
		if time.Now().Before(end) {
			before = err
		} else if before != nil && before.Error() != err.Error() {
			err = fmt.Errorf("%w; at the limit: %w", before, err)
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%s: not within %s: %v", what, limit, err)
		case <-time.After(max(interval()-took, min(2*took, longestRest))):
		}
	}
}

// Throughout calls check every so often for as long as span, and fails the test at once at its first complaint. It is for what must not
// happen: there is nothing to wait for then but time.
func Throughout(t testing.TB, every, span time.Duration, what string, check func() error) {
	t.Helper()
	for end := time.Now().Add(span); ; {
		next := time.Now().Add(every)
		if err := check(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		time.Sleep(min(time.Until(next), time.Until(end)))
		if !time.Now().Before(end) {
			return
		}
	}
}
