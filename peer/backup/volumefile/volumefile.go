// Package volumefile reads and writes the backups of replicated volumes. They are stored next to the cluster backups, encrypted for the same keys:
//
//	volume-<name>-<time>.whole      a full backup
//	volume-<name>-<time>.changes    an incremental backup: the extents (1 MiB) that changed since the previous file
//	volume-<name>-<cluster>.owner   names the cluster of the volume, because clusters may share a location
//
// A backup file is a zstd stream encrypted with age: one line of JSON, the [Head], and the extents of an export of package disk. A chain is a
// full backup and the incremental backups that follow it.
package volumefile

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	corev1 "k8s.io/api/core/v1"

	"shoal/peer/backup/integrity"
	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

// Format is the version of the file format.
const Format = 1

const (
	window = 1 << 20
	// maxHead is the buffer that the head of a file must fit.
	maxHead = 64 << 10
)

// Head describes a backup file.
type Head struct {
	Format int    `json:"format"`
	Volume string `json:"volume"`
	// Claim is NAMESPACE/NAME of the volume's claim; of its last one if the volume was Released.
	Claim    string        `json:"claim"`
	Released bool          `json:"released,omitempty"`
	Time     time.Time     `json:"time"`
	Size     int64         `json:"size"`
	Seal     *replvol.Seal `json:"seal,omitempty"`
	// After is the previous file of the chain. It is empty in a full backup.
	After string `json:"after,omitempty"`

	// A head may lack all of the following. [Reader.Describe] then infers Mode and FileSystem where it can.
	Mode       corev1.PersistentVolumeMode `json:"mode,omitempty"`
	FileSystem string                      `json:"fileSystem,omitempty"`
	// Manifest re-creates the claim.
	Manifest *corev1.PersistentVolumeClaim `json:"manifest,omitempty"`
	// Group lists the other claims that were backed up at the same instant.
	Group []string `json:"group,omitempty"`
}

// Name returns the name of the file.
func (h Head) Name() string { return target.VolumeFileName(h.Volume, h.Time, h.After == "") }

// List returns the backup files of a volume, the oldest first.
func List(ctx context.Context, place target.Depot, volume string) ([]target.VolumeFile, error) {
	entries, err := place.Files(ctx, target.VolumePrefix+volume)
	return slices.DeleteFunc(target.VolumeFiles(entries), func(f target.VolumeFile) bool { return f.Volume != volume }), err
}

// MarkOwner records in a location that a volume belongs to a cluster. The cluster's retention touches no other volumes.
func MarkOwner(ctx context.Context, place target.Depot, volume, cluster string) error {
	name := target.OwnerName(volume, cluster)
	if found, err := place.Files(ctx, name); err != nil || len(found) > 0 {
		return err
	}
	_, err := place.Put(ctx, name, 0, func(to io.Writer) error {
		_, err := fmt.Fprintf(to, "Volume %s belongs to cluster %s.\n", volume, cluster)
		return err
	})
	return err
}

// Put stores an export of a volume of head.Size bytes. It returns the file, and where the next incremental backup begins.
func Put(ctx context.Context, place target.Depot, lock backupfile.Lock, head Head, export io.Reader) (replvol.BackupFile, disk.Since, error) {
	var next disk.Since
	// Encrypted volumes do not compress, and the framing adds less than one percent.
	stored, err := integrity.Put(ctx, place, head.Name(), head.Size+head.Size/100, func(to io.Writer) (err error) {
		next, err = write(to, lock, head, bufio.NewReaderSize(export, maxHead))
		return err
	})
	return replvol.BackupFile{Name: head.Name(), Time: head.Time, Size: stored.Size, Sum: stored.Sum, Version: stored.Version}, next, err
}

func write(to io.Writer, lock backupfile.Lock, head Head, export *bufio.Reader) (disk.Since, error) {
	var exported disk.Head
	if err := disk.ReadHead(export, &exported); err != nil {
		return disk.Since{}, err
	}
	encrypted, err := age.Encrypt(to, lock...)
	if err != nil {
		return disk.Since{}, err
	}
	packed, err := zstd.NewWriter(encrypted, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(window))
	if err != nil {
		return disk.Since{}, err
	}
	head.Format, head.Size = Format, exported.Size
	if err = disk.WriteHead(packed, head.fitted()); err == nil {
		err = disk.ReadExtents(export, head.Size, func(x protocol.Extent, data []byte) error { return disk.WriteExtent(packed, x, data) })
	}
	if err != nil {
		return disk.Since{}, err
	}
	return exported.Next, errors.Join(disk.WriteEnd(packed), packed.Close(), encrypted.Close())
}

// fitted drops the claim's annotations, and then its labels, from a head that readers could not buffer.
func (h Head) fitted() Head {
	tooLarge := func() bool { text, _ := json.Marshal(h); return len(text) >= maxHead/2 }
	if h.Manifest != nil && tooLarge() {
		h.Manifest = h.Manifest.DeepCopy()
		h.Manifest.Annotations = nil
		if tooLarge() {
			h.Manifest.Labels = nil
		}
	}
	return h
}
