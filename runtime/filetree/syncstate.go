package filetree

import (
	"errors"
	"io/fs"
	"path"
)

// The files of package filesync that outlast an import. They are in the root of a volume, which containers do not mount.
const (
	SyncDir = ".shoal-sync"
	// SyncRecord describes the delivered files. An entry of SyncPending applies only if the volume's file matches it.
	SyncRecord  = SyncDir + "/base.json"
	SyncPending = SyncDir + "/pending.json"
	// SyncDisplaced has the files that deliveries have overwritten or deleted.
	SyncDisplaced = SyncDir + "/displaced"
)

// stageSyncState links the displaced files and the record of deliveries into the staged tree. Without the record, every imported file would
// count as written by a service, and no edit would reach it again.
func (v volume) stageSyncState() error {
	if info, err := v.root.Lstat(SyncDir); err == nil && !info.IsDir() { // WalkDir would follow a link
		return nil
	}
	return fs.WalkDir(v.root.FS(), SyncDir, func(name string, entry fs.DirEntry, err error) error {
		target := path.Join(staging, name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case entry.IsDir():
			if err := v.root.Mkdir(target, 0o700); err != nil {
				return err
			}
			return v.copyMetadata(name, target)
		case name == SyncRecord:
			target = path.Join(staging, SyncPending)
		}
		if err := v.root.Link(name, target); !errors.Is(err, fs.ErrExist) { // SyncRecord comes first, and wins over SyncPending
			return err
		}
		return nil
	})
}
