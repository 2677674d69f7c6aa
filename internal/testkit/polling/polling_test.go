package polling

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// spy notes how a test would have failed, and ends the goroutine as a failed test does.
type spy struct {
	testing.TB
	failed string
}

func (s *spy) Fatalf(format string, args ...any) {
	s.failed = strings.TrimSpace(format)
	for _, arg := range args {
		if err, ok := arg.(error); ok {
			s.failed = err.Error()
		}
	}
	runtime.Goexit()
}

// failure is how a test fails that does this, "" if it passes.
func failure(t *testing.T, do func(testing.TB)) string {
	t.Helper()
	s := &spy{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		do(s)
	}()
	<-done
	return s.failed
}

func TestUntil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		within := func(limit time.Duration) string {
			return failure(t, func(t testing.TB) {
				Until(t, time.Second, limit, "ten seconds pass", func(context.Context) error {
					if time.Since(begun) < 10*time.Second {
						return errors.New("too early")
					}
					return nil
				})
			})
		}
		if failed := within(5 * time.Second); failed != "too early" {
			t.Errorf("within 5 s: %q", failed)
		}
		if failed := within(6 * time.Second); failed != "" || time.Since(begun) != 10*time.Second {
			t.Errorf("%q after %s", failed, time.Since(begun))
		}
	})
}

func TestTheLimitDoesNotHideTheComplaint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failed := failure(t, func(t testing.TB) {
			Until(t, time.Second, 5*time.Second, "it is made", func(ctx context.Context) error {
				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(3 * time.Second):
					return errors.New("it exists")
				}
			})
		})
		if failed != "it exists; at the limit: context deadline exceeded" {
			t.Errorf("it says %q", failed)
		}
	})
}

// A look that takes 300 ms begins every 900 ms, however often it was asked for.
func TestCostlyLooksAreFewer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		looks := 0
		failure(t, func(t testing.TB) {
			Until(t, 10*time.Millisecond, 8500*time.Millisecond, "nothing comes true", func(context.Context) error {
				looks++
				time.Sleep(300 * time.Millisecond)
				return errors.New("not yet")
			})
		})
		if looks != 10 {
			t.Errorf("it looked %d times in 8.5 s", looks)
		}
	})
}

func TestThroughout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		fine := func(span time.Duration) string {
			return failure(t, func(t testing.TB) {
				Throughout(t, time.Second, span, "all is well", func() error {
					if time.Since(begun) > 10*time.Second {
						return errors.New("too late")
					}
					return nil
				})
			})
		}
		if failed := fine(5 * time.Second); failed != "" || time.Since(begun) != 5*time.Second {
			t.Errorf("for 5 s: %q after %s", failed, time.Since(begun))
		}
		if failed := fine(7 * time.Second); failed != "too late" { // in the sixth second; at its very end either may come first
			t.Errorf("for too long: %q", failed)
		}
	})
}

func TestThroughoutFailsAtATimeoutOfItsCheck(t *testing.T) {
	failed := failure(t, func(t testing.TB) {
		Throughout(t, time.Second, time.Minute, "it responds", func() error { return context.DeadlineExceeded })
	})
	if failed == "" {
		t.Error("the test passes")
	}
}

func TestSoonScalesItsTimeout(t *testing.T) {
	for scale, want := range map[string]time.Duration{"": time.Minute, "5": 5 * time.Minute, "0.5": 30 * time.Second} {
		t.Setenv(scaleVariable, scale)
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			failed := failure(t, func(t testing.TB) { Soon(t, "never", func(context.Context) error { return errors.New("not yet") }) })
			if failed != "not yet" || time.Since(begun) != want {
				t.Errorf("scale %q: %q after %s, want %s", scale, failed, time.Since(begun), want)
			}
		})
	}
}

func TestTimeoutRefusesABadScale(t *testing.T) {
	for _, scale := range []string{"slow", "0", "-1", "5s"} {
		t.Run(scale, func(t *testing.T) {
			t.Setenv(scaleVariable, scale)
			defer func() { _ = recover() }()
			t.Errorf("the timeout is %s", Timeout())
		})
	}
}
