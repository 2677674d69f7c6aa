package plan

import "time"

// The back-off of restarts and image pulls, as in the kubelet: it doubles from 10 s to 5 min, and resets after 10 min.
// https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-policy
const (
	backoffFirst = 10 * time.Second
	backoffMax   = 5 * time.Minute
	backoffReset = 2 * backoffMax
)

// RetryFirst and RetryMax bound the back-off after a failed step that runs no user code (sandbox, volumes, configuration).
const (
	RetryFirst = 500 * time.Millisecond
	RetryMax   = 10 * time.Second
)

// Backoff is the restart back-off of one container.
type Backoff struct {
	Delay time.Duration // applies after the next exit; zero before the first restart
	Since time.Time     // the start of the attempt whose exit Delay applies to
}

// wait returns when a container that exited at exit may restart, or zero if it may restart at once.
func (b Backoff) wait(exit time.Time) time.Time {
	if b.Delay == 0 || b.expired(exit) {
		return time.Time{}
	}
	return exit.Add(b.Delay)
}

// next returns the back-off after a container that exited at exit is restarted at now.
func (b Backoff) next(exit, now time.Time) Backoff {
	if b.Delay == 0 || b.expired(exit) {
		return Backoff{Delay: backoffFirst, Since: now}
	}
	return Backoff{Delay: min(2*b.Delay, backoffMax), Since: now}
}

func (b Backoff) expired(exit time.Time) bool { return exit.Sub(b.Since) > backoffReset }
