package volumefile

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/backup/target"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

// This file reads the backups of version 0.2. Their heads have no Mode, FileSystem, Manifest or Group, and their records no Chain.

var errFound = errors.New("found")

// Describe is [Reader.Head], and for an unencrypted backup of version 0.2 infers the contents from the first extent.
func (r Reader) Describe(ctx context.Context, name string) (*Head, error) {
	head, err := r.Head(ctx, name)
	if err != nil || head.Mode != "" || head.Seal != nil {
		return head, err
	}
	var first []byte
	err = r.walk(ctx, name, func(h *Head, extents io.Reader) error {
		err := disk.ReadExtents(extents, h.Size, func(x protocol.Extent, data []byte) error {
			if x == 0 && first == nil {
				first = bytes.Clone(data)
			}
			return errFound // version 0.2 wrote extents in ascending order
		})
		if errors.Is(err, errFound) {
			return nil
		}
		return err
	})
	switch {
	case first == nil || protocol.IsHole(first):
	case string(first[1080:1082]) == "\x53\xef":
		head.FileSystem = "ext4"
	case string(first[:4]) == "XFSB":
		head.FileSystem = "xfs"
	default:
		head.Mode = corev1.PersistentVolumeBlock
	}
	return head, err
}

// checkNames checks a chain of version 0.2, of which only the last file and the length are known.
func checkNames(files []target.VolumeFile, last replvol.Backup) string {
	end := slices.IndexFunc(files, func(f target.VolumeFile) bool { return f.Name == last.File })
	if end < 0 {
		return "backup file " + last.File + " is missing"
	}
	start := end
	for start >= 0 && !files[start].Full {
		start--
	}
	if start < 0 || end-start < last.Changes {
		return "a backup file that " + last.File + " depends on is missing"
	}
	return ""
}
