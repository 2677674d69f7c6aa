package volumes

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// TestRemoveTreeNeverEntersAMount: a bind mount from the same file system is the hard case, because its device number is that of its parent.
func TestRemoveTreeNeverEntersAMount(t *testing.T) {
	for _, target := range []string{".", "volume/sub", "volume/file"} {
		root := t.TempDir()
		pod, data := filepath.Join(root, "pod"), filepath.Join(root, "data")
		kept := filepath.Join(data, "kept")
		for _, err := range []error{
			os.MkdirAll(filepath.Join(pod, "volume/sub"), 0o750), os.WriteFile(filepath.Join(pod, "volume/file"), nil, 0o600),
			os.Symlink("/proc", filepath.Join(pod, "volume/link")), os.Mkdir(data, 0o750), os.WriteFile(kept, nil, 0o600),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		if !hasNoMounts(pod) {
			t.Error("a tree without mounts needs the mount table")
		}
		source := data
		if target == "volume/file" {
			source = kept
		}
		if err := unix.Mount(source, filepath.Join(pod, target), "", unix.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(filepath.Join(pod, target), unix.MNT_DETACH) })
		if hasNoMounts(pod) {
			t.Errorf("the mount at %s is not found", target)
		}
		if err := removeTree(pod); err != nil {
			t.Error(err)
		}
		if _, err := os.Lstat(pod); !os.IsNotExist(err) {
			t.Errorf("with a mount at %s, the directory remains: %v", target, err)
		}
		if _, err := os.Stat(kept); err != nil {
			t.Errorf("with a mount at %s: %v", target, err)
		}
	}
}
