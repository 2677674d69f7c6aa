package seed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tree makes a directory with entries "dir/", "file=content" and "link>target".
func tree(t *testing.T, entries ...string) string {
	dir := t.TempDir()
	for _, entry := range entries {
		if name, content, ok := strings.Cut(entry, "="); ok {
			must(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
		} else if name, target, ok := strings.Cut(entry, ">"); ok {
			must(t, os.Symlink(target, filepath.Join(dir, name)))
		} else {
			must(t, os.Mkdir(filepath.Join(dir, entry), 0o755))
		}
	}
	return dir
}

// listing is the reverse of tree.
func listing(dir string) string {
	var entries []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if target, err := os.Readlink(filepath.Join(dir, name)); err == nil {
			entries = append(entries, name+">"+target)
		} else if content, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
			entries = append(entries, name+"="+string(content))
		} else if entry.IsDir() {
			entries = append(entries, name+"/")
		}
		return nil
	})
	if err != nil {
		return err.Error()
	}
	return strings.Join(entries, " ")
}

func owner(t *testing.T, path string) string {
	var stat syscall.Stat_t
	must(t, syscall.Lstat(path, &stat))
	return fmt.Sprintf("%d:%d %o", stat.Uid, stat.Gid, stat.Mode&0o7777)
}

const files = "a=1 b/ b/c=2 d>/etc"

func TestFillStates(t *testing.T) {
	for name, c := range map[string]struct{ before, after string }{
		"empty": {"", files},
		// https://github.com/vmware-archive/vsphere-storage-for-docker/issues/2085
		"a new file system":       {"lost+found/", files + " lost+found/"},
		"in use":                  {".hidden=x", ".hidden=x"},
		"a crash while it copied": {".shoal-seed-X/ .shoal-seed-X/a=", files},
		"a crash while it moved":  {".shoal-seed/ .shoal-seed/b/ .shoal-seed/b/c=2 .shoal-seed/d>/etc a=1", files},
		"written since the crash": {".shoal-seed/ .shoal-seed/a=1 a=new", "a=new"},
	} {
		volume := tree(t, strings.Fields(c.before)...)
		wantFilled(t, name != "in use", volume, tree(t, strings.Fields(files)...))
		wantFilled(t, false, volume, tree(t, "newer=image"))
		if got := listing(volume); got != c.after {
			t.Errorf("%s: got %q, want %q", name, got, c.after)
		}
	}
	wantFilled(t, false, filepath.Join(tree(t, "file=x"), "file"), tree(t, "a=1"))
}

// An image's user could not write to its own data directory: https://github.com/socktainer/socktainer/issues/380
func TestFillOwner(t *testing.T) {
	for _, entries := range [][]string{nil, {"a=1"}} {
		for group, want := range map[int]string{0: "70:71 700", 2000: "70:2000 2770"} {
			volume, source := tree(t), tree(t, entries...)
			must(t, errors.Join(os.Chown(source, 70, 71), os.Chmod(source, 0o700)))
			if group != 0 {
				must(t, errors.Join(os.Chown(volume, 0, group), os.Chmod(volume, fs.ModeSetgid|0o777)))
			}
			_, err := Fill(t.Context(), volume, source)
			must(t, err)
			if got := owner(t, volume); got != want {
				t.Errorf("%q with fsGroup %d: got %s, want %s", entries, group, got, want)
			}
		}
	}
}

// Two containers that started at once copied over each other: https://github.com/moby/moby/issues/43068
func TestFillConcurrently(t *testing.T) {
	volume, source := tree(t), tree(t, strings.Fields(files)...)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if _, err := Fill(t.Context(), volume, source); err != nil || listing(volume) != files {
				t.Errorf("a container would start with %q, %v", listing(volume), err)
			}
		})
	}
	all.Wait()
}

func TestFillAndAnApplicationsLock(t *testing.T) {
	for entry, want := range map[string]error{"data=x": nil, "lost+found/": context.DeadlineExceeded} {
		volume := tree(t, entry)
		dir, err := os.Open(volume)
		must(t, err)
		defer dir.Close()
		must(t, unix.Flock(int(dir.Fd()), unix.LOCK_EX))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := Fill(ctx, volume, tree(t, "a=1")); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", entry, err, want)
		}
	}
}

func TestFillStaysInTheVolume(t *testing.T) {
	outside := tree(t, "kept=x")
	for _, link := range []string{complete, incomplete + "X"} {
		volume := tree(t, link+">"+outside)
		_, err := Fill(t.Context(), volume, tree(t, "a=1"))
		if listing(outside) != "kept=x" || strings.Contains(listing(volume), "kept") {
			t.Errorf("%s: outside is %q, the volume %q, %v", link, listing(outside), listing(volume), err)
		}
	}
}

func TestFillOpensNoNamedPipe(t *testing.T) {
	volume := t.TempDir()
	must(t, unix.Mkfifo(filepath.Join(volume, complete), 0o600))
	if _, err := Fill(t.Context(), volume, tree(t, "a=1")); !errors.Is(err, unix.ENOTDIR) {
		t.Errorf("error %v", err)
	}
}

func wantFilled(t *testing.T, want bool, volume, source string) {
	t.Helper()
	if filled, err := Fill(t.Context(), volume, source); err != nil || filled != want {
		t.Errorf("Fill reports %t, want %t: %v", filled, want, err)
	}
}
