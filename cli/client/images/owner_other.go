//go:build !linux

package images

import (
	"io/fs"

	"shoal/internal/rules/annotations"
)

// OwnerOf returns false: Docker Desktop shows no real owners in a bind mount.
func OwnerOf(fs.FileInfo) (annotations.Owner, bool) { return annotations.Owner{}, false }
