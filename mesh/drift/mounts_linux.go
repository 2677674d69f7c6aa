package drift

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// mountsSettle is how long to wait for further changes of mounts, because a starting pod changes a dozen.
const mountsSettle = 200 * time.Millisecond

// watchMounts reports each mount or unmount on this host, until ctx is cancelled. The kernel does not say which mount changed (proc_pid_mounts(5)).
func watchMounts(ctx context.Context, notify func(Change)) error {
	// An os.File would not work: Go's poller would poll it too, and only the first poll sees the event.
	mounts, err := unix.Open("/proc/thread-self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("follow mounts: %w", err)
	}
	defer unix.Close(mounts)
	cancelRead, cancelWrite, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("follow mounts: %w", err)
	}
	defer cancelRead.Close()
	defer cancelWrite.Close()
	defer context.AfterFunc(ctx, func() { cancelWrite.Close() })()
	poll := []unix.PollFd{{Fd: int32(mounts), Events: unix.POLLPRI}, {Fd: int32(cancelRead.Fd())}}
	for {
		_, err := unix.Poll(poll, -1)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return fmt.Errorf("follow mounts: %w", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(mountsSettle):
			notify(Change{Mounts: true})
		}
	}
}
