package filesync

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/rules/annotations"
)

const (
	// stateDir is in the root of the volume, which containers do not mount.
	stateDir = ".shoal-sync"
	baseFile = stateDir + "/base.json"
	stageDir = stateDir + "/stage"
	// maxBaseSize is in bytes.
	maxBaseSize = 128 << 20
)

// Result names files relative to the rule's path, which itself is ".".
type Result struct {
	// Conflicts changed in both the source and the volume, and keep the volume's version.
	Conflicts []string
	// Removed left the source, and no container had changed them.
	Removed []string
}

// Apply applies a rule to the directory volumeDir. sourceDir is the directory of the rule's source, if it has one.
func Apply(ctx context.Context, volumeDir, sourceDir string, rule annotations.SyncRule) (Result, error) {
	if within(rule.Path, stateDir) {
		return Result{}, fmt.Errorf("%s is reserved", stateDir)
	}
	volume, err := os.OpenRoot(volumeDir)
	if err != nil {
		return Result{}, err
	}
	defer volume.Close()
	if rule.From == "" && rule.Owner == nil {
		return Result{}, makeParents(volume, rule.Path)
	}
	d := &delivery{volume: volume, rule: rule}
	want := tree{rule.Path: {content: content{Kind: directory}}}
	if rule.From != "" {
		if d.source, err = os.OpenRoot(sourceDir); err != nil {
			return Result{}, err
		}
		defer d.source.Close()
		if want, err = scanSource(ctx, d.source, rule.Path); err != nil {
			return Result{}, err
		}
	}
	if o := rule.Owner; o != nil {
		want[rule.Path] = entry{want[rule.Path].content, owner{o.UID, o.GID}, fs.FileMode(o.Mode).Perm()}
	}
	if d.lock, err = lock(ctx, volume); err != nil {
		return Result{}, err
	}
	defer d.lock.Close()
	return d.run(ctx, want)
}

// delivery is one application of a rule.
type delivery struct {
	volume, source *os.Root
	rule           annotations.SyncRule
	// lock is the open stateDir.
	lock *os.File
}

func (d *delivery) run(ctx context.Context, want tree) (Result, error) {
	recorded, err := readBase(d.volume)
	if err != nil {
		return Result{}, err
	}
	// A rule without a source says nothing about the files in its directory.
	covers := func(name string, _ entry) bool {
		return name == d.rule.Path || d.source != nil && within(name, d.rule.Path)
	}
	base := maps.Clone(recorded)
	maps.DeleteFunc(base, func(name string, e entry) bool { return !covers(name, e) })
	have, err := scanVolume(ctx, d.volume, base, want)
	if err != nil {
		return Result{}, err
	}
	// A pod that mounts a path below this one has created the directory, without knowing its owner.
	if top := have[d.rule.Path]; base[d.rule.Path].Kind == "" && top.Kind == directory && top.owner == (owner{}) && top.Mode == fs.ModePerm {
		base[d.rule.Path] = top
	}
	p := merge(base, want, have)
	var result Result
	for _, name := range p.conflicts {
		result.Conflicts = append(result.Conflicts, d.relative(name))
	}
	if len(p.remove)+len(p.write)+len(p.adjust) == 0 && maps.Equal(p.base, base) {
		return result, nil
	}
	staged, err := d.stage(ctx, p.write)
	if err == nil {
		result.Removed, err = d.remove(p.remove, have)
	}
	if err == nil {
		err = d.publish(p, staged, have)
	}
	if err == nil {
		maps.DeleteFunc(recorded, covers)
		maps.Copy(recorded, p.base)
		err = d.writeBase(recorded)
	}
	return result, errors.Join(err, d.volume.RemoveAll(stageDir))
}

func (d *delivery) relative(name string) string {
	return path.Clean("." + strings.TrimPrefix(name, d.rule.Path))
}

// makeParents creates missing directories as a node does for a subPath: any user may write to them.
func makeParents(volume *os.Root, dir string) error {
	if _, err := volume.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := makeParents(volume, path.Dir(dir)); err != nil {
		return err
	}
	if err := volume.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return volume.Chmod(dir, fs.ModePerm)
}

// lock serialises the pods that share a volume.
func lock(ctx context.Context, volume *os.Root) (*os.File, error) {
	if err := volume.Mkdir(stateDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	dir, err := volume.OpenFile(stateDir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	for {
		switch err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
		case err == nil:
			return dir, nil
		case !errors.Is(err, unix.EWOULDBLOCK):
			return nil, errors.Join(os.NewSyscallError("flock", err), dir.Close())
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), dir.Close())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// readBase takes a damaged record for none. Every file that differs from the source is then a conflict, and nothing is overwritten.
func readBase(volume *os.Root) (tree, error) {
	f, err := openRegular(volume, baseFile)
	if errors.Is(err, fs.ErrNotExist) {
		return tree{}, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var base tree
	if json.NewDecoder(io.LimitReader(f, maxBaseSize)).Decode(&base) != nil || base == nil {
		return tree{}, nil
	}
	maps.DeleteFunc(base, func(name string, _ entry) bool { return !fs.ValidPath(name) })
	return base, nil
}

// writeBase records a delivery only after the delivery is on the disk. Otherwise a crash would make old files look like a container's changes.
func (d *delivery) writeBase(base tree) error {
	data, err := json.Marshal(base)
	if err != nil {
		return err
	}
	const next = stageDir + "/base"
	f, err := d.volume.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err := errors.Join(err, f.Close(), unix.Syncfs(int(d.lock.Fd()))); err != nil {
		return err
	}
	return errors.Join(d.volume.Rename(next, baseFile), d.lock.Sync())
}

// stage writes the new files and links beside the tree, so that a full disk changes nothing. It returns their temporary names.
func (d *delivery) stage(ctx context.Context, entries tree) (map[string]string, error) {
	if err := errors.Join(d.volume.RemoveAll(stageDir), d.volume.Mkdir(stageDir, 0o700)); err != nil {
		return nil, err
	}
	staged := map[string]string{}
	for name, e := range entries {
		temporary := stageDir + "/" + strconv.Itoa(len(staged))
		var err error
		switch e.Kind {
		case directory:
			err = d.volume.Mkdir(temporary, 0o700)
		case link:
			err = d.volume.Symlink(e.Sum, temporary)
		default:
			err = d.copyFile(annotations.SyncEntry+strings.TrimPrefix(name, d.rule.Path), temporary)
		}
		if err == nil {
			err = d.setOwner(temporary, e)
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		staged[name] = temporary
	}
	if len(staged) == 0 {
		return nil, nil
	}
	return staged, unix.Syncfs(int(d.lock.Fd()))
}

func (d *delivery) copyFile(from, to string) error {
	in, err := openRegular(d.source, from)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := d.volume.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close(), d.volume.Chtimes(to, info.ModTime(), info.ModTime()))
}

func (d *delivery) setOwner(name string, e entry) error {
	if err := d.volume.Lchown(name, int(e.UID), int(e.GID)); err != nil || e.Kind == link {
		return err
	}
	return d.volume.Chmod(name, e.Mode)
}

func (d *delivery) remove(names []string, have tree) (removed []string, err error) {
	for _, name := range names {
		switch err := d.volume.Remove(name); {
		case errors.Is(err, syscall.ENOTEMPTY), errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return removed, err
		case have[name].Kind != directory:
			removed = append(removed, d.relative(name))
		}
	}
	slices.Sort(removed)
	return removed, nil
}

// publish moves the staged entries into the tree, parents first.
func (d *delivery) publish(p plan, staged map[string]string, have tree) error {
	for _, name := range slices.Sorted(maps.Keys(staged)) {
		err := makeParents(d.volume, path.Dir(name))
		if err == nil && p.write[name].Kind == directory && have[name].Kind != "" {
			err = d.volume.Remove(name)
		}
		if err == nil {
			err = d.volume.Rename(staged[name], name)
		}
		if err != nil {
			return err
		}
	}
	for name, e := range p.adjust {
		if err := d.setOwner(name, e); err != nil {
			return err
		}
	}
	return nil
}
