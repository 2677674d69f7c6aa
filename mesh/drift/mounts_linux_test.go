package drift

import (
	"context"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
)

// What is unmounted is noticed within a second.
func TestMountsAreWatched(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	told, done := make(chan time.Time, 100), make(chan error)
	go func() { done <- watchMounts(ctx, func(Change) { told <- time.Now() }) }()
	for quiet := false; !quiet; { // others use this machine, too
		select {
		case <-told:
		case <-time.After(2 * mountsSettle):
			quiet = true
		}
	}
	begun := time.Now()
	if err := unix.Unmount(dir, 0); err != nil {
		t.Fatal(err)
	}
	select {
	case at := <-told:
		if took := at.Sub(begun); took > time.Second {
			t.Errorf("it was told after %v", took)
		}
	case <-time.After(polling.Timeout()):
		t.Error("nothing was told")
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
