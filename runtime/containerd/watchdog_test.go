//go:build linux

package containerd_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
	"shoal/runtime/engine"
)

func TestHungContainerdIsRestarted(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	steady := h.run(h.spec(h.sandbox(nil), "sleep"))
	hung := h.daemon.PID()
	if err := unix.Kill(hung, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var longest time.Duration
	polling.Soon(t, "another containerd responds", func(ctx context.Context) error {
		longest = max(longest, h.daemon.Unresponsive())
		if pid := h.daemon.PID(); pid == 0 || pid == hung || h.daemon.Unresponsive() > 0 {
			return fmt.Errorf("process %d, unresponsive for %s", pid, h.daemon.Unresponsive())
		}
		_, err := h.engine.Info(ctx)
		return err
	})
	if state := h.state(steady.ID); longest == 0 || state.Status != engine.StatusRunning || state.PID != steady.PID {
		t.Errorf("unresponsive for %s; the container is %+v", longest, state)
	}
	h.run(h.spec(h.sandbox(nil), "sleep"))
}
