package archive

import (
	"fmt"
	"io/fs"
)

// maxJunctions is how many junctions one path may pass. More are a loop.
const maxJunctions = 8

// Walk is fs.WalkDir for a whole tree. It also enters the junctions of Windows, which Go reports as irregular files.
func Walk(tree fs.FS, visit fs.WalkDirFunc) error { return walk(tree, ".", visit, 0) }

func walk(tree fs.FS, root string, visit fs.WalkDirFunc, junctions int) error {
	if junctions > maxJunctions {
		return fmt.Errorf("%s leads through more than %d junctions", root, maxJunctions)
	}
	return fs.WalkDir(tree, root, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && name != root && entry.Type() == fs.ModeIrregular {
			if info, err := fs.Stat(tree, name); err == nil && info.IsDir() {
				return walk(tree, name, visit, junctions+1)
			}
		}
		return visit(name, entry, err)
	})
}
