package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestFullDisk fills the file system under a peer: it ends and says why, no write that was confirmed is lost, and with room again
// everything goes on.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 1}, faults.Config{Disk: 600 << 20})
	small, err := c.AddPeer()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if err := errors.Join(small.Start(), small.Await(ctx)); err != nil {
		t.Fatal(err)
	}
	create := func(n int) error {
		_, err := small.Command(t.Context(), "create", "configmap", fmt.Sprintf("kept-%d", n), "--from-literal=text="+strings.Repeat("x", 100_000), "--request-timeout=10s")
		return err
	}
	var confirmed []int
	for n := range 5 {
		if err := create(n); err != nil {
			t.Fatal(err)
		}
		confirmed = append(confirmed, n)
	}
	if err := faults.FillDisk(small); err != nil {
		t.Fatal(err)
	}
	var refusal error
	for n := 5; n < 300 && refusal == nil; n++ {
		if refusal = create(n); refusal == nil {
			confirmed = append(confirmed, n)
		}
	}
	if refusal == nil {
		t.Fatal("300 writes were confirmed on a full disk")
	}
	_, why, _ := strings.Cut(refusal.Error(), "exit status")
	t.Logf("after %d writes: %s", len(confirmed), why)
	// The store cannot go on without its log, so the peer has ended, or is about to. Started again, it says why it does not run.
	select {
	case <-small.Exited():
		if said := read(t, small.Log); !strings.Contains(said, "no space left on device") {
			t.Errorf("nobody said that the disk is full:\n%s", said)
		}
		fails(t, small, []string{"the data directory cannot be written to", "no space left on device"})
	case <-time.After(soon):
		t.Error("the peer neither writes nor ends")
	}
	if err := faults.FreeDisk(small); err != nil {
		t.Fatal(err)
	}
	again, cancelAgain := context.WithTimeout(t.Context(), soon)
	defer cancelAgain()
	if err := errors.Join(small.Start(), small.Await(again)); err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, 2*soon, "with room again, writes are confirmed", func(context.Context) error { return create(1000) })
	out, err := small.Command(t.Context(), "get", "configmaps", "-o", "name")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range confirmed {
		if !strings.Contains(out, fmt.Sprintf("/kept-%d\n", n)) {
			t.Error(safety.LostData.Errorf("kept-%d was confirmed and is lost", n))
		}
	}
	// The other cluster never noticed.
	if _, err := c.client.CoreV1().Namespaces().List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Error(err)
	}
}
