// Package catalog is the model of a backup location. Listings, the check, the retention, --at and every restore decide by it.
//
// A backup is a cluster backup and a manifest, which names the files of its volumes and images. The volumes of a pod are a set: a restore takes
// all of them from one backup, in which all of them were saved.
//
// Only [List] does I/O. Package manifest adds the manifests, with the key or without. released.go has all that is specific to the backups of
// earlier releases.
package catalog

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Catalog is what a location had when it was listed.
type Catalog struct {
	// Backups are those of all clusters, the oldest first.
	Backups []*Backup
	// Files are all files of backups, by name.
	Files map[string]backupplan.Stored
	// replicated has the files of each replicated volume, the oldest first.
	replicated map[string][]target.VolumeFile
	// owners has the clusters of each replicated volume.
	owners map[string][]string
}

// Backup is a cluster backup with its manifest. One of the two may be missing.
type Backup struct {
	backupplan.File
	// Manifest is nil unless the backup has one, and it was read. Unreadable says why it is damaged, or for another key or version.
	Manifest   *Manifest
	Unreadable error
}

// ManifestName is empty for a backup without a manifest, such as one that is running, was interrupted or was overtaken.
func (b *Backup) ManifestName() string {
	if b.State == "" {
		return ""
	}
	return target.ManifestName(b.Name, b.State)
}

// Manifest accounts for every bound claim and every image of a backup.
type Manifest struct {
	// Backup is the name of the cluster backup.
	Backup  string            `json:"backup"`
	Volumes []Volume          `json:"volumes"`
	Images  []backupplan.Item `json:"images"`
	// Sets is true in every new manifest. Only released.go decides by it.
	Sets bool `json:"sets,omitempty"`
	// Files has the size of each file of local volumes and images.
	Files map[string]int64 `json:"-"`
}

// Volume is a bound claim in a manifest.
type Volume struct {
	backupplan.Item
	// Backup is that of a saved volume.
	Backup *backupplan.Chain `json:"backup,omitempty"`
	// Inconsistent is a copy of a failed volume. Its files, or the volumes of its set, may be from different instants.
	Inconsistent *backupplan.Chain `json:"inconsistent,omitempty"`
	// MigratedFrom are the volumes that had the claim's files before.
	MigratedFrom []string `json:"migratedFrom,omitempty"`
	// Claim re-creates the claim of a local volume.
	Claim *corev1.PersistentVolumeClaim `json:"claim,omitempty"`
}

// Chains returns those of Backup and Inconsistent that the volume has.
func (v Volume) Chains() []*backupplan.Chain {
	return slices.DeleteFunc([]*backupplan.Chain{v.Backup, v.Inconsistent}, func(c *backupplan.Chain) bool { return c == nil })
}

// Items lists the volumes and the images.
func (m *Manifest) Items() (items []backupplan.Item) {
	for _, v := range m.Volumes {
		items = append(items, v.Item)
	}
	return append(items, m.Images...)
}

// find returns nil if the manifest is nil, or does not have the volume.
func (m *Manifest) find(volume string) *Volume {
	for i := 0; m != nil && i < len(m.Volumes); i++ {
		if m.Volumes[i].Volume == volume {
			return &m.Volumes[i]
		}
	}
	return nil
}

// saves reports whether the manifest has data of a volume from its own backup.
func (m *Manifest) saves(volume string) bool {
	v := m.find(volume)
	return v != nil && v.Outcome == backupplan.Saved && v.Backup != nil
}

// List lists a location. The manifests come before the data, so a backup that completes meanwhile does not seem to lack files.
func List(ctx context.Context, place target.Depot) (*Catalog, error) {
	return list(ctx, place, target.BackupPrefix, target.ManifestPrefix, target.FilesPrefix, target.BlobPrefix, target.VolumePrefix)
}

// ListBackups returns the cluster backups of a cluster, or with "" of all clusters. It does not list their data.
func ListBackups(ctx context.Context, place target.Depot, cluster string) ([]backupplan.File, error) {
	c, err := list(ctx, place, target.BackupPrefix, target.ManifestPrefix)
	if err != nil {
		return nil, err
	}
	var files []backupplan.File
	for _, b := range c.restorable(cluster) {
		files = append(files, b.File)
	}
	return files, nil
}

func list(ctx context.Context, place target.Depot, prefixes ...string) (*Catalog, error) {
	var all []target.Entry
	for _, prefix := range prefixes {
		entries, err := place.Files(ctx, prefix)
		if err != nil {
			return nil, err
		}
		all = append(all, entries...)
	}
	return New(all), nil
}

// New builds the catalog of a listing. It ignores the files whose names no version writes.
func New(entries []target.Entry) *Catalog {
	c := &Catalog{Files: map[string]backupplan.Stored{}, replicated: map[string][]target.VolumeFile{}, owners: map[string][]string{}}
	backups := map[string]*Backup{}
	for _, entry := range entries {
		c.Files[entry.Name] = entry.Stored()
		if volume, cluster, isOwner := target.ParseOwnerName(entry.Name); isOwner {
			c.owners[volume] = append(c.owners[volume], cluster)
		}
		file, isBackup := target.ParseName(entry.Name)
		if !isBackup {
			file, isBackup = target.ParseManifestName(entry.Name)
		}
		if !isBackup {
			continue
		}
		b := cmp.Or(backups[file.Name], &Backup{File: file})
		backups[file.Name] = b
		if file.State == "" {
			b.Size = entry.Size
		} else if b.State != backupplan.Complete { // keys that cannot delete leave both manifests
			b.State = file.State
		}
	}
	c.Backups = slices.SortedFunc(maps.Values(backups), func(a, b *Backup) int {
		return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Name, b.Name))
	})
	for _, file := range target.VolumeFiles(entries) {
		c.replicated[file.Volume] = append(c.replicated[file.Volume], file)
	}
	return c
}

// Copy returns the catalog without the manifests that were read. Reading them into the copy leaves the original unchanged.
func (c *Catalog) Copy() *Catalog {
	clone := *c
	clone.Backups = nil
	for _, b := range c.Backups {
		clone.Backups = append(clone.Backups, &Backup{File: b.File})
	}
	return &clone
}

// Backup returns the backup of a file, also if the location has nothing of it.
func (c *Catalog) Backup(file backupplan.File) *Backup {
	if i := slices.IndexFunc(c.Backups, func(b *Backup) bool { return b.Name == file.Name }); i >= 0 {
		return c.Backups[i]
	}
	return &Backup{File: file}
}

// SetManifest gives a backup the manifest that was read for it. Calls for different backups may be concurrent.
func (c *Catalog) SetManifest(b *Backup, m *Manifest) {
	c.completeSizes(m)
	b.Manifest = m
}

// restorable returns the backups whose cluster backup exists, of a cluster or with "" of all clusters.
func (c *Catalog) restorable(cluster string) []*Backup {
	return slices.DeleteFunc(slices.Clone(c.Backups), func(b *Backup) bool {
		_, exists := c.Files[b.Name]
		return !exists || cluster != "" && b.Cluster != cluster
	})
}

// history yields the backups of a cluster from one of them backwards.
func (c *Catalog) history(from *Backup) iter.Seq[*Backup] {
	return func(yield func(*Backup) bool) {
		for _, b := range slices.Backward(c.Backups) {
			if b.Cluster == from.Cluster && !b.Time.After(from.Time) && !yield(b) {
				return
			}
		}
	}
}

// next returns the cluster's backup after b, or nil.
func (c *Catalog) next(b *Backup) *Backup {
	if i := slices.IndexFunc(c.Backups, func(later *Backup) bool { return later.Cluster == b.Cluster && later.Time.After(b.Time) }); i >= 0 {
		return c.Backups[i]
	}
	return nil
}

// longestDelay is how long after a cluster backup the file of a replicated volume belongs to it. The retention may have removed the backups
// between it and the next one.
const longestDelay = 24 * time.Hour

// filesUntil returns the files of a replicated volume that belong to a backup or to earlier ones. The backup's own begin at index own.
func (c *Catalog) filesUntil(b *Backup, volume string) (files []target.VolumeFile, own int) {
	files = c.replicated[volume]
	from := func(t time.Time) int {
		i, _ := slices.BinarySearchFunc(files, t, func(f target.VolumeFile, t time.Time) int { return f.Time.Compare(t) })
		return i
	}
	if next := c.next(b); next != nil {
		files = files[:min(from(next.Time), from(b.Time.Add(longestDelay)))]
	}
	return files, from(b.Time)
}

// ChainOf returns the files that a restore of a replicated volume's file needs, as far as their names tell. It is nil for a missing file.
func (c *Catalog) ChainOf(volume, name string) *backupplan.Chain {
	files := c.replicated[volume]
	last := slices.IndexFunc(files, func(f target.VolumeFile) bool { return f.Name == name })
	if last < 0 {
		return nil
	}
	first := last
	for first > 0 && !files[first].Full {
		first--
	}
	chain := &backupplan.Chain{Time: files[last].Time}
	for _, file := range files[first : last+1] {
		chain.Files = append(chain.Files, file.Stored())
	}
	return chain
}

// VolumeFiles returns the files of all replicated volumes. Those of one volume are in order.
func (c *Catalog) VolumeFiles() (all []target.VolumeFile) {
	for _, volume := range slices.Sorted(maps.Keys(c.replicated)) {
		all = append(all, c.replicated[volume]...)
	}
	return all
}

// Blobs returns the files of a cluster's blobs by digest. A blob has a file for each backup-key that it was stored with.
func (c *Catalog) Blobs(cluster string) map[string][]string {
	blobs := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		if strings.HasPrefix(name, target.BlobPrefix+cluster+"-") {
			blobs[target.BlobDigest(name)] = append(blobs[target.BlobDigest(name)], name)
		}
	}
	return blobs
}
