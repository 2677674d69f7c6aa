//go:build unix

package archive

import (
	"io/fs"
	"syscall"
)

// inodeOf identifies a regular file that has several hard links.
func inodeOf(info fs.FileInfo) (id [2]uint64, linked bool) {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || !info.Mode().IsRegular() || stat.Nlink < 2 {
		return id, false
	}
	return [2]uint64{uint64(stat.Dev), stat.Ino}, true //nolint:unconvert // Dev is an int32 on macOS
}
