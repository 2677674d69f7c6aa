package releases

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/internal/logapi"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// Wait follows a revision until its state is final, and calls progress, which may be nil, whenever the state, the serving or waiting
// workloads or their diagnoses change.
// The error is nil only if the revision is Good or Removed, and a *FailedError for the other final states.
func (c *Client) Wait(ctx context.Context, release *releaseapi.Release, progress func(Progress)) (*releaseapi.Release, error) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	watcher := c.NewWatcher()
	shown := progressOf(ctx, release, nil)
	err := sleep.Until(ctx, sleep.Poll{Every: c.Interval, Timeout: sleep.Forever}, func() (string, error) {
		switch {
		case release.State.Final():
			return "", nil
		case ctx.Err() != nil:
			return "", ctx.Err()
		}
		next, err := c.reread(ctx, release)
		if err != nil {
			return "", err
		}
		if next.State != release.State { // a rollback has other pods
			watcher = c.NewWatcher()
		}
		release = next
		if progress != nil {
			now := progressOf(watching, release, watcher)
			if !now.equal(shown) {
				progress(now)
				shown = now
			}
		}
		return sleep.Unless(release.State.Final(), "its state is "+string(release.State)), nil
	})
	if err != nil {
		stopped := fmt.Sprintf("stopped waiting for revision %d of release %s; the cluster continues, and `peer releases -n %s` shows the result",
			release.Revision, release.Name, c.namespace)
		if errors.Is(ctx.Err(), context.Canceled) {
			return release, errors.New(stopped)
		}
		return release, fmt.Errorf("%s: %w", stopped, err)
	}
	if release.State != releaseapi.Good && release.State != releaseapi.Removed {
		return release, &FailedError{Release: release}
	}
	return release, nil
}

// WaitUntilGone follows a removal until the pods and claims that it deleted are gone, or overdue.
func (c *Client) WaitUntilGone(ctx context.Context, removal *releaseapi.Release, progress func(Progress)) error {
	err := sleep.Until(ctx, sleep.Poll{Every: c.Interval, Timeout: sleep.Forever}, func() (string, error) {
		next, err := c.reread(ctx, removal)
		if err != nil {
			return "", err
		}
		progress(progressOf(ctx, next, nil))
		return sleep.Unless(len(next.Waiting) == 0, "stopped waiting"), nil
	})
	if err != nil && !apierrors.IsNotFound(err) { // not found: a later removal has deleted the record
		return fmt.Errorf("release %s is removed, but its pods may still be stopping: %w", removal.Name, err)
	}
	return nil
}

// reread gets the current record of a revision, with retries.
func (c *Client) reread(ctx context.Context, release *releaseapi.Release) (current *releaseapi.Release, err error) {
	err = c.retry(ctx, func() (err error) {
		current, err = c.Get(ctx, release.Name, release.Revision)
		return err
	})
	return current, err
}

// FailedError reports a revision that did not become good.
type FailedError struct{ Release *releaseapi.Release }

// Error has the cause, the failed container's last log lines, and what the cluster did about the failure.
func (e *FailedError) Error() string {
	r := e.Release
	var lines []string
	if f := r.Failure; f == nil {
		lines = append(lines, fmt.Sprintf("revision %d of release %s did not become ready", r.Revision, r.Name))
	} else {
		lines = append(lines, fmt.Sprintf("revision %d of release %s failed: %s: %s", r.Revision, r.Name, f.Workload, f.Message))
		if f.Advice != "" {
			lines = append(lines, f.Advice)
		}
		if len(f.Log) > 0 {
			lines = append(lines, fmt.Sprintf("last log lines of container %s in pod %s:", f.Container, f.Pod))
		}
		for _, line := range f.Log {
			lines = append(lines, "  "+line)
		}
		if f.Pod != "" {
			lines = append(lines, "full log: "+logapi.Command(r.Namespace, f.Pod, f.Container))
		}
		why := fmt.Sprintf("`peer why -n %s %s` looks for the cause", r.Namespace, f.Workload)
		if r.State == releaseapi.RolledBack {
			why += "; add --at with a time before the rollback"
		}
		lines = append(lines, why)
	}
	if r.Message != "" {
		lines = append(lines, r.Message)
	}
	for _, text := range r.Warnings {
		lines = append(lines, warning.Relayed.Linef("%s", text))
	}
	return printable(strings.Join(lines, "\n"))
}

// printable removes control characters, so that a container's output cannot drive the terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' || unicode.Is(unicode.Bidi_Control, r) {
			return -1
		}
		return r
	}, text)
}
