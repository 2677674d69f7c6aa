package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestUpgradeWaitsForItsOwnHost pauses the only full peer as it restarts, until the command has lost its Lease and the guest its feeder.
func TestUpgradeWaitsForItsOwnHost(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 1, Guests: 1}, faults.Config{})
	peer, newer := c.Peers[0], newerPeer(t)
	image := fmt.Sprintf("/proc/%d/exe", peer.Pid())
	before, err := os.Stat(image)
	must(t, err)
	var out string
	done := make(chan error, 1)
	go func() {
		var err error
		out, err = peer.Command(t.Context(), "upgrade", newer)
		done <- err
	}()
	polling.Until(t, 5*time.Millisecond, 2*soon, "the peer runs the new binary", func(context.Context) error {
		now, err := os.Stat(image)
		if err == nil && os.SameFile(before, now) {
			err = errors.New("it runs the old one")
		}
		return err
	})
	must(t, syscall.Kill(peer.Pid(), syscall.SIGSTOP))
	time.Sleep(50 * time.Second) // wall time: longer than the Lease lasts
	must(t, syscall.Kill(peer.Pid(), syscall.SIGCONT))
	if err := <-done; err != nil || !strings.Contains(out, "All 1 guests run the new binary") {
		t.Fatalf("%v\n%s", err, out)
	}
	if s, err := status(t, c.Guests[0]); err != nil || s.Version != newerVersion {
		t.Errorf("the guest: %+v, %v", s, err)
	}
}
