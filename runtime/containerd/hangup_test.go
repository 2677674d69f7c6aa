//go:build linux

package containerd_test

import (
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
)

// A process inherits an ignored signal, and a shell script cannot trap one. The test ignores SIGHUP for the whole process, so it is not parallel.
func TestContainerOfAPeerUnderNohupIgnoresNoSignal(t *testing.T) {
	signal.Ignore(syscall.SIGHUP)
	t.Cleanup(func() {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // Reset alone would leave the signal ignored
	})
	h := newHost(t, nil)
	_, status := h.finished(h.spec(h.sandbox(nil), "cat", "/proc/self/status"))
	if !strings.Contains(status, "SigIgn:\t0000000000000000") {
		t.Errorf("the container ignores a signal:\n%s", status)
	}
}
