package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"shoal/internal/atomicfile"
	"shoal/runtime/replvol/protocol"
)

// unfinished begins the names of replicas that are being made or deleted.
const unfinished = ".unfinished-"

func (l Label) dir() string { return fmt.Sprintf("%s.%d", filepath.Base(l.Volume), l.Copy) }

// Found is a replica in a host's directory of replicas. Of one that cannot be read, Volume and Copy are known from its name.
type Found struct {
	Saved
	Path string
	Used int64 // bytes of the disk
	Err  error
}

// List describes the replicas in a directory, which need not exist.
func List(root string) ([]Found, error) {
	entries, err := os.ReadDir(root)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all []Found
	for _, entry := range entries {
		ending := filepath.Ext(entry.Name())
		id, err := strconv.ParseUint(strings.TrimPrefix(ending, "."), 10, 32)
		if err != nil || !entry.IsDir() || strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		f := Found{Path: filepath.Join(root, entry.Name())}
		f.Saved, f.Err = peek(f.Path)
		f.Volume, f.Copy = strings.TrimSuffix(entry.Name(), ending), protocol.CopyID(id)
		if info, err := os.Stat(filepath.Join(f.Path, "image")); err == nil {
			f.Used = info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		all = append(all, f)
	}
	return all, nil
}

// Delete removes a replica that is not open, if there is one. It is gone under its name at once. A foreign one stays.
func Delete(root string, label Label) error {
	dir, grave := filepath.Join(root, label.dir()), filepath.Join(root, unfinished+label.dir())
	switch saved, err := peek(dir); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, ErrForeign), err == nil && saved.Label != label:
		return nil
	}
	if err := errors.Join(os.RemoveAll(grave), os.Rename(dir, grave), atomicfile.SyncDir(root)); err != nil {
		return err
	}
	return os.RemoveAll(grave)
}

// Tidy removes what a predecessor was making or deleting.
func Tidy(root string) error {
	graves, err := filepath.Glob(filepath.Join(root, unfinished+"*"))
	for _, grave := range graves {
		err = errors.Join(err, os.RemoveAll(grave))
	}
	return err
}
