// Package manifest is the file that completes a backup. It accounts for every bound claim and every image, and names the files that a restore of
// them needs. Restores and retention follow manifests, not times: volumes are captured after the cluster's objects.
//
// The file is one line of JSON with the names of the files, which retention reads without a key, and then the [Manifest] as a file of package sealed.
package manifest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"filippo.io/age"
	corev1 "k8s.io/api/core/v1"

	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/sealed"
	"shoal/peer/backup/target"
)

// Manifest describes one backup.
type Manifest struct {
	// Backup is the name of the cluster backup.
	Backup  string            `json:"backup"`
	Volumes []Volume          `json:"volumes"`
	Images  []backupplan.Item `json:"images"`
	// Blobs are the files of the images.
	Blobs []string `json:"-"`
}

// Volume is a bound claim.
type Volume struct {
	backupplan.Item
	// Backup is the last consistent backup, also of a volume that has failed. For a replicated volume it names only the last file.
	Backup *backupplan.Chain `json:"backup,omitempty"`
	// Inconsistent is a newer backup whose files may be from different instants.
	Inconsistent *backupplan.Chain `json:"inconsistent,omitempty"`
	// Claim re-creates the claim of a local volume.
	Claim *corev1.PersistentVolumeClaim `json:"claim,omitempty"`
}

// Items lists the volumes and the images.
func (m *Manifest) Items() (items []backupplan.Item) {
	for _, v := range m.Volumes {
		items = append(items, v.Item)
	}
	return append(items, m.Images...)
}

// Index is the readable part of a manifest. It leaves out replicated volumes, whose retention is that of package volumefile.
type Index struct {
	Format int `json:"format"`
	// Files has the size of each file; 0 for a blob.
	Files map[string]int64 `json:"files"`
}

func (m *Manifest) index() Index {
	index := Index{Format: sealed.Format, Files: map[string]int64{}}
	for _, blob := range m.Blobs {
		index.Files[blob] = 0
	}
	for _, v := range m.Volumes {
		for _, chain := range []*backupplan.Chain{v.Backup, v.Inconsistent} {
			if chain == nil || v.Kind != backupplan.Local {
				continue
			}
			for _, file := range chain.Files {
				index.Files[file.Name] = file.Size
			}
		}
	}
	return index
}

// Put stores the manifest in the place of an earlier one of the same backup.
func (m *Manifest) Put(ctx context.Context, place target.Depot, keys string) error {
	name := target.ManifestName(m.Backup, backupplan.Complete)
	other := target.ManifestName(m.Backup, backupplan.Incomplete)
	if slices.ContainsFunc(m.Items(), func(item backupplan.Item) bool { return item.Outcome == backupplan.Failed }) {
		other = name
		name = target.ManifestName(m.Backup, backupplan.Incomplete)
	}
	_, err := place.Put(ctx, name, 0, func(to io.Writer) error {
		if err := json.NewEncoder(to).Encode(m.index()); err != nil {
			return err
		}
		contents, err := sealed.NewWriter(to, keys, name)
		if err != nil {
			return err
		}
		return errors.Join(json.NewEncoder(contents).Encode(m), contents.Close())
	})
	if err == nil {
		_ = place.Remove(ctx, other) // the keys may lack the permission, and readers prefer the complete one
	}
	return err
}

// maxSize bounds each part of a manifest.
const maxSize = 256 << 20

// ReadIndex reads the readable part of a manifest.
func ReadIndex(ctx context.Context, place target.Depot, name string) (Index, error) {
	return open(ctx, place, name, func(io.Reader) error { return nil })
}

// Read decrypts a manifest.
func Read(ctx context.Context, place target.Depot, key []age.Identity, name string) (*Manifest, error) {
	m := &Manifest{}
	_, err := open(ctx, place, name, func(rest io.Reader) error {
		return sealed.Read(rest, key, name, func(contents io.Reader) error {
			text, err := io.ReadAll(io.LimitReader(contents, maxSize))
			if err != nil {
				return err
			}
			if err := json.Unmarshal(text, m); err != nil {
				return fmt.Errorf("backup file %s is damaged: %w", name, err)
			}
			return nil
		})
	})
	for _, v := range m.Volumes {
		if v.Backup != nil && len(v.Backup.Files) == 0 || v.Inconsistent != nil && len(v.Inconsistent.Files) == 0 {
			return nil, fmt.Errorf("backup file %s is damaged: it names no files for %s", name, v.Name)
		}
	}
	return m, err
}

func open(ctx context.Context, place target.Depot, name string, use func(rest io.Reader) error) (index Index, err error) {
	file, err := place.Open(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return index, fmt.Errorf("backup file %s is missing: %w", name, fs.ErrNotExist)
	}
	if err != nil {
		return index, fmt.Errorf("backup file %s cannot be read: %w", name, err)
	}
	defer file.Close()
	rest := bufio.NewReader(io.LimitReader(file, 2*maxSize))
	line, err := rest.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &index)
	}
	switch {
	case err != nil:
		return index, fmt.Errorf("backup file %s is truncated or damaged: %w", name, err)
	case index.Format > sealed.Format:
		return index, fmt.Errorf("backup file %s has format %d, and this version reads format %d: use a newer version",
			name, index.Format, sealed.Format)
	}
	return index, use(rest)
}

// Prune removes a cluster's manifests whose cluster backup is gone, except the newest, and then the files that neither a manifest nor inUse
// names. It removes no data if a manifest cannot be read.
func Prune(ctx context.Context, place target.Depot, cluster string, inUse map[string]bool) error {
	listed, err := target.DataFiles(ctx, place, cluster)
	if err != nil {
		return err
	}
	manifests, err := target.Manifests(ctx, place, cluster)
	if err != nil {
		return err
	}
	backups, err := place.List(ctx)
	if err != nil {
		return err
	}
	for i, m := range manifests {
		if i < len(manifests)-1 && !slices.ContainsFunc(backups, func(b backupplan.File) bool { return b.Name == m.Of.Name }) {
			if err := place.Remove(ctx, m.Name); err != nil {
				return fmt.Errorf("%s: %w", m.Name, err)
			}
			continue
		}
		index, err := ReadIndex(ctx, place, m.Name)
		if err != nil {
			return err
		}
		for name := range index.Files {
			delete(listed, name)
		}
	}
	for name := range listed {
		if inUse[name] {
			continue
		}
		if err := place.Remove(ctx, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
