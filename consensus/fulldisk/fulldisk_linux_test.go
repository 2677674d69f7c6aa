package fulldisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

const (
	// dirVariable makes the test binary a host that fills the named directory.
	dirVariable = "SHOAL_TEST_FILL"
	hostFailed  = 3
)

var timeout = polling.Timeout()

func TestMain(m *testing.M) {
	if dir := os.Getenv(dirVariable); dir != "" {
		fmt.Fprintln(os.Stderr, fill(dir))
		os.Exit(hostFailed)
	}
	os.Exit(m.Run())
}

func valueOf(key string) string { return key + strings.Repeat("x", 1<<20) }

// fill writes until the host fails, prints each acknowledged key, and returns the host's error.
func fill(dir string) error {
	ctx := context.Background()
	h, err := consensus.Open(ctx, consensustest.NewNetwork().Config("a", dir))
	if err != nil {
		return err
	}
	if err := h.Found(ctx); err != nil {
		return err
	}
	go func() {
		for i := range 100 {
			key := fmt.Sprint("k", i)
			if _, err := h.Propose(ctx, 1, store.Transaction{Ops: []store.Op{{Key: key, Value: []byte(valueOf(key))}}}); err != nil {
				return
			}
			fmt.Fprintln(os.Stdout, key)
		}
	}()
	err = h.Failed(ctx)
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return errors.Join(err, h.Shutdown(ctx))
}

// TestAFullDiskEndsTheHostInOrder fills a small file system faster than a check of free space could notice. The host exits with an error
// message and no stack trace, and has every acknowledged write when there is space again.
func TestAFullDiskEndsTheHostInOrder(t *testing.T) {
	dir := t.TempDir()
	if err := syscall.Mount("shoal-test", dir, "tmpfs", 0, "size=24m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	host := exec.CommandContext(ctx, os.Args[0])
	host.Env = append(os.Environ(), dirVariable+"="+dir)
	output, err := host.Output()
	acknowledged := strings.Fields(string(output))
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		t.Fatalf("after %d writes the host did not fail: %v", len(acknowledged), err)
	}
	text := string(exit.Stderr)
	if exit.ExitCode() != hostFailed || strings.Contains(text, "goroutine ") ||
		!strings.Contains(text, "no space left") || !strings.Contains(text, "cannot be written to") {
		t.Errorf("after %d writes the host ended with %v:\n%s", len(acknowledged), err, text)
	}
	if len(acknowledged) < 4 {
		t.Errorf("only %d writes fit", len(acknowledged))
	}

	if err := syscall.Mount("shoal-test", dir, "tmpfs", syscall.MS_REMOUNT, "size=200m"); err != nil {
		t.Fatal(err)
	}
	h := consensustest.NewNetwork().Open(t, "a", dir, nil)
	for _, key := range acknowledged {
		kv, _, _, err := h.Get(ctx, 1, key, consensus.Linearizable)
		if err != nil || string(kv.Value) != valueOf(key) {
			t.Fatalf("%s, one of %d acknowledged writes, has %d bytes: %v", key, len(acknowledged), len(kv.Value), err)
		}
	}
}
