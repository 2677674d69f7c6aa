//go:build linux

package containerd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

// volatileLayer also covers a peer that dies between the mount and the start: its successor finds the marker of a volatile mount.
func volatileLayer(t *testing.T, h *host) {
	uid := h.sandbox(nil)
	rootfs := func(id string) (options, work string) {
		mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(filepath.Join(h.stateDir, "b", id, "rootfs")))
		if err != nil || len(mounts) != 1 {
			t.Fatalf("the root filesystem of %s: %v, %v", id, mounts, err)
		}
		_, work, _ = strings.Cut(mounts[0].VFSOptions, "workdir=")
		work, _, _ = strings.Cut(work, ",")
		return mounts[0].VFSOptions, work
	}
	options, work := rootfs(h.run(h.spec(uid, "sleep")).ID)
	if strings.Contains(options, ",volatile") || strings.Contains(options, "=volatile") {
		t.Errorf("an ordinary container has the options %s", options)
	}

	spec := h.spec(uid, "sleep")
	spec.Name = "second"
	spec.Volatile = true
	created, err := h.engine.Create(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	var snapshot int // containerd numbers them in order
	if _, err := fmt.Sscan(filepath.Base(filepath.Dir(work)), &snapshot); err != nil {
		t.Fatal(err)
	}
	next := filepath.Join(work, "../..", fmt.Sprint(snapshot+1), "work")
	if err := os.MkdirAll(filepath.Join(next, "work/incompat/volatile/dirty"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := h.engine.Start(t.Context(), created.ID); err != nil {
		t.Fatal(err)
	}
	if options, work = rootfs(created.ID); work != next || !strings.Contains(options, ",volatile") && !strings.Contains(options, "=volatile") {
		t.Errorf("a volatile container with its marker in %s has the options %s", next, options)
	}
}
