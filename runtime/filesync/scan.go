package filesync

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"shoal/internal/rules/annotations"
)

// MaxEntries is the most files and directories that a source may have.
const MaxEntries = 200_000

// permissions are the bits of a mode that are delivered. A file never gets setuid or setgid.
func permissions(mode fs.FileMode) fs.FileMode {
	if mode.IsDir() {
		return mode & (fs.ModePerm | fs.ModeSetgid | fs.ModeSticky)
	}
	return mode.Perm()
}

// openRegular does not block on a pipe that a container has put in the place of a file.
func openRegular(root *os.Root, name string) (*os.File, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, errors.Join(fmt.Errorf("%s is not a regular file", name), err, f.Close())
	}
	return f, nil
}

// describe returns the entry of a file. It reads the content only if wantsSum accepts the size.
func describe(root *os.Root, name string, info fs.FileInfo, wantsSum func(size int64) bool) (entry, error) {
	stat := info.Sys().(*syscall.Stat_t)
	e := entry{owner: owner{stat.Uid, stat.Gid}, Mode: permissions(info.Mode())}
	switch {
	case info.IsDir():
		e.Kind = directory
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := root.Readlink(name)
		e.content = content{Kind: link, Sum: target}
		return e, err
	case !info.Mode().IsRegular():
		e.Kind = special
	case !wantsSum(info.Size()):
		e.content = content{Kind: file, Size: info.Size()}
	default:
		f, err := openRegular(root, name)
		if err != nil {
			return e, err
		}
		defer f.Close()
		sum := sha256.New()
		size, err := io.Copy(sum, io.LimitReader(f, info.Size()))
		e.content = content{Kind: file, Size: size, Sum: hex.EncodeToString(sum.Sum(nil))}
		return e, err
	}
	return e, nil
}

// scanSource returns the entries of a source as they would be at target.
func scanSource(ctx context.Context, source *os.Root, target string) (tree, error) {
	want := tree{}
	// WalkDir follows a link at the top, which is what the key of a Secret volume is.
	err := fs.WalkDir(source.FS(), annotations.SyncEntry, func(name string, found fs.DirEntry, err error) error {
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if len(want) == MaxEntries {
			return fmt.Errorf("the source has more than %d files", MaxEntries)
		}
		info, err := found.Info()
		if err != nil {
			return err
		}
		e, err := describe(source, name, info, func(int64) bool { return true })
		if e.Kind != special {
			want[target+strings.TrimPrefix(name, annotations.SyncEntry)] = e
		}
		return err
	})
	return want, err
}

// scanVolume looks at the paths that a merge depends on. The volume may have millions of other files.
func scanVolume(ctx context.Context, volume *os.Root, base, want tree) (tree, error) {
	names := map[string]bool{}
	for _, t := range []tree{base, want} {
		for name, e := range t {
			names[name] = true
			for _, suffix := range sqliteSuffixes {
				if e.Kind == file && want[name].content != base[name].content {
					names[name+suffix] = true
				}
			}
		}
	}
	have := tree{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if parent := have[path.Dir(name)].Kind; parent != "" && parent != directory {
			if was := base[path.Dir(name)]; was.content != have[path.Dir(name)].content { // else the source replaces its own file
				have[name] = entry{content: content{Kind: special}}
			}
			continue
		}
		info, err := volume.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG) {
			continue
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		have[name], err = describe(volume, name, info, func(size int64) bool { return size == base[name].Size || size == want[name].Size })
		if err != nil {
			return nil, err
		}
		have[name] = unrestricted(have[name])
		if wanted := want[name].Kind; have[name].Kind == directory && wanted != "" && wanted != directory {
			if stray := firstStray(volume, name, base); stray != "" {
				have[stray] = entry{content: content{Kind: special}}
			}
		}
	}
	return have, nil
}

// firstStray returns an entry below a directory that no delivery has put there, or "". Such an entry keeps a file from replacing the directory.
func firstStray(volume *os.Root, dir string, base tree) (stray string) {
	// What cannot be read is safe too: only an empty directory can be replaced.
	_ = fs.WalkDir(volume.FS(), dir, func(name string, _ fs.DirEntry, err error) error {
		if name != dir && base[name].Kind == "" {
			stray = name
			return fs.SkipAll
		}
		return err
	})
	return stray
}
