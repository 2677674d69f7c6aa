package images

import (
	"io/fs"
	"syscall"

	"shoal/internal/rules/annotations"
)

// OwnerOf returns the owner and permissions that Docker would show for a file in a bind mount, if this system has them.
func OwnerOf(info fs.FileInfo) (annotations.Owner, bool) {
	stat, known := info.Sys().(*syscall.Stat_t)
	if !known {
		return annotations.Owner{}, false
	}
	return annotations.Owner{UID: stat.Uid, GID: stat.Gid, Mode: uint32(info.Mode().Perm())}, true
}
