package archive

import "io/fs"

// inodeOf finds no hard links on Windows.
func inodeOf(fs.FileInfo) (id [2]uint64, linked bool) { return id, false }
