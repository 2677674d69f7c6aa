package drift

import (
	"context"
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
)

func TestMountsAreWatched(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	reported, done := make(chan Change, 100), make(chan error)
	go func() { done <- watchMounts(ctx, func(c Change) { reported <- c }) }()
	other := t.TempDir()
	polling.Soon(t, "the watch has begun", func(context.Context) error {
		if len(reported) > 0 {
			return nil
		}
		return errors.Join(errors.New("no mount was reported"), unix.Mount("tmpfs", other, "tmpfs", 0, ""), unix.Unmount(other, 0))
	})
	for quiet := false; !quiet; { // other processes mount too
		select {
		case <-reported:
		case <-time.After(2 * mountsSettle):
			quiet = true
		}
	}
	if err := unix.Unmount(dir, 0); err != nil {
		t.Fatal(err)
	}
	select {
	case change := <-reported:
		if !change.Mounts {
			t.Errorf("the change is %+v", change)
		}
	case <-time.After(polling.Timeout()):
		t.Error("no change was reported")
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
