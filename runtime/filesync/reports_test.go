package filesync

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// These tests repeat the steps with which users of other tools have lost files.

func TestReportedLosses(t *testing.T) {
	t.Parallel()
	for report, c := range map[string]struct{ first, service, second, want string }{
		// A directory becomes a link to another one with a file of the same name.
		"https://github.com/syncthing/syncthing/issues/2571": {"A/a=1 B/a=1 B/b=1", "", "A>B B/a=1 B/b=1", "A>B B/a=1 B/b=1"},
		// A deletion arrives for a directory that has become a link on the receiving side.
		"https://github.com/nextcloud/desktop/issues/1295": {"d/a=1 z=1", "-d own/a=1 d>own", "z=1", "d>own own/a=1 z=1"},
		// A service adds to a directory of the repository, which is deployed again.
		"https://github.com/Dokploy/dokploy/issues/254": {"s/db=1 s/p/a=1", "s/db=s s/q/a=s", "s/db=1 s/p/a=2", "s/db=s s/p/a=2 s/q/a=s"},
	} {
		t.Log(report)
		volume := t.TempDir()
		deliver(t, volume, c.first, whole)
		change(t, filepath.Join(volume, "data"), c.service)
		for range 2 {
			deliver(t, volume, c.second, whole)
			wantData(t, volume, c.want)
		}
	}
}

// The steps of https://github.com/syncthing/syncthing/issues/2571, and then a restore of what they have displaced.
func TestRestoreFollowsNoLink(t *testing.T) {
	t.Parallel()
	volume := t.TempDir()
	deliver(t, volume, "0=1 A/a=1 B/a=2", whole)
	deliver(t, volume, "0=2 A>B B/a=2", whole)
	files := displacedIn(t, volume)
	if err := Restore(t.Context(), volume, files); err == nil {
		t.Error("a file was restored through a link")
	}
	wantData(t, volume, "0=2 A>B B/a=2")
	change(t, volume, "-data/A")
	must(t, Restore(t.Context(), volume, files))
	wantData(t, volume, "0=1 A/a=1 B/a=2")
}

// https://github.com/syncthing/syncthing/issues/10414
func TestFileAndDirectoryOfOneNameAreBothKept(t *testing.T) {
	t.Parallel()
	volume := t.TempDir()
	for _, source := range []string{"test=1 z=1", "z=1", "test/a=2 z=1", "z=1"} {
		deliver(t, volume, source, whole)
	}
	files := displacedIn(t, volume)
	must(t, Restore(t.Context(), volume, files[:1]))
	wantData(t, volume, "test=1 z=1")
	change(t, volume, "-data/test")
	must(t, Restore(t.Context(), volume, files[1:]))
	wantData(t, volume, "test/a=2 z=1")
}

// https://github.com/Backblaze/B2_Command_Line_Tool/issues/197
func TestOldFileIsKeptFromItsDeletionOn(t *testing.T) {
	t.Parallel()
	volume := t.TempDir()
	deliver(t, volume, "a=1 z=1", whole)
	must(t, os.Chtimes(filepath.Join(volume, "data/a"), time.Time{}, time.Now().AddDate(-1, 0, 0)))
	deliver(t, volume, "z=1", whole)
	wantData(t, volume, "z=1")
	_, _, err := Trim(t.Context(), volume)
	must(t, err)
	must(t, Restore(t.Context(), volume, displacedIn(t, volume)))
	wantData(t, volume, "a=1 z=1")
}
