package deliveries

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/runtime/filesync"
)

// up deploys some edits.
func (p *project) up(edits files) revision {
	p.Helper()
	p.write(p.local(), edits)
	p.release()
	_, err := p.start()
	p.must(err)
	return p.current
}

// wantServed starts a pod, and compares its files.
func (p *project) wantServed(want files) filesync.Result {
	p.Helper()
	result, err := p.start()
	if got := p.read(p.served()); err != nil || !maps.Equal(got, want) {
		p.Fatalf("the service has %.20q (%v), want %.20q", got, err, want)
	}
	return result
}

func TestRollbackAfterAnExportKeepsTheData(t *testing.T) {
	p := newProject(t)
	good := p.up(files{"app.db": "day-1", "app.ini": "1", "install.php": "1"})
	p.write(p.served(), files{"app.db": "day-90", "upload.jpg": "photo"})
	p.must(errors.Join(os.Remove(filepath.Join(p.served(), "install.php")), p.export()))
	p.up(files{"app.ini": "2", "broken.ini": "2"})
	p.revert(good)
	if result := p.wantServed(files{"app.db": "day-90", "upload.jpg": "photo", "app.ini": "1"}); len(result.Conflicts) > 0 {
		t.Errorf("the rollback has the conflicts %q", result.Conflicts)
	}
}

func TestRollbackTurnsADirectoryBackIntoAFile(t *testing.T) {
	p := newProject(t)
	good := p.up(files{"conf": "1"})
	p.must(os.Remove(filepath.Join(p.local(), "conf")))
	p.up(files{"conf/sites/main": "2"})
	p.wantServed(files{"conf/sites/main": "2"})
	p.revert(good)
	p.wantServed(files{"conf": "1"})
}

func TestDeletionWithoutGitArrivesUntilTheServiceWrites(t *testing.T) {
	p := newProject(t)
	p.up(files{"page": "1", "document": "1", "app.ini": "1"})
	p.must(os.Remove(filepath.Join(p.local(), "page")))
	p.up(nil)
	p.write(p.served(), files{"added": "s"})
	p.must(os.Remove(filepath.Join(p.local(), "document")))
	p.release()
	p.wantServed(files{"document": "1", "added": "s", "app.ini": "1"})
}

func TestFullVolumeStartsItsService(t *testing.T) {
	p := newProject(t)
	large := strings.Repeat("1", 1<<20)
	first := p.up(files{"conf": large})
	p.fill()
	second := p.up(files{"conf": "2"}) // the reserve takes the edit
	p.fill()
	p.write(p.local(), files{"conf": large + "3"})
	p.release()
	if _, err := p.start(); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("a release that does not fit: %v", err)
	}
	_, err := filesync.Apply(t.Context(), p.volume, p.current.image, rule, filesync.Options{Step: p.current.Step, MayPostpone: true})
	p.must(err)

	p.must(os.Remove(filepath.Join(p.volume, ".shoal-sync/reserve"))) // as in a volume of version 0.5
	p.fill()
	p.revert(second)
	p.wantServed(files{"conf": "2"})
	p.revert(first)
	if result := p.wantServed(files{"conf": "2"}); !slices.Equal(result.Postponed, []string{"conf"}) {
		t.Errorf("an undo that does not fit reports %+v", result)
	}
	p.free()
	p.wantServed(files{"conf": large})
}

func TestDisplacedFilesGiveWay(t *testing.T) {
	p := newProject(t)
	p.up(files{"film": strings.Repeat("1", 1<<20)})
	p.up(files{"film": "2"})
	if held, discarded, err := filesync.Trim(t.Context(), p.volume); err != nil || held != 1<<20 || len(discarded) > 0 {
		t.Fatalf("with free space, %d bytes are kept, and %q discarded (%v)", held, discarded, err)
	}
	p.fill()
	if held, discarded, err := filesync.Trim(t.Context(), p.volume); err != nil || held != 0 || !slices.Equal(discarded, []string{"data/film"}) {
		t.Fatalf("in a full volume, %d bytes are kept, and %q discarded (%v)", held, discarded, err)
	}
	p.free()
	p.up(files{"film": strings.Repeat("3", 1<<20)})
	p.up(files{"film": "4"})
	p.up(files{"film": strings.Repeat("5", 7<<19)}) // it fits only without the third
}

func TestExportCrossesNoMount(t *testing.T) {
	p := newProject(t)
	p.up(files{"app.db": "1"})
	nas, media := p.newDir(), filepath.Join(p.local(), "media")
	p.write(nas, files{"film": "1"})
	p.must(errors.Join(os.Mkdir(media, 0o755), unix.Mount(nas, media, "", unix.MS_BIND, ""))) // it goes with the scratch file system
	if err := p.export(); err == nil || !strings.Contains(err.Error(), media+" is a mount point") || p.read(p.local())["media/film"] != "1" {
		t.Errorf("the error is %v, and the directory has %v", err, p.read(p.local()))
	}
}
