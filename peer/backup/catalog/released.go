package catalog

import (
	"maps"
	"slices"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Backups cannot be rewritten, so this file reads those of earlier releases. They differ from today's:
//
//	0.2        No file names the cluster of a replicated volume. The volumes of a pod were captured one by one.
//	up to 0.3  A backup has no manifest.
//	0.3, 0.4   A tombstone dates the deletion of a replicated volume.
//	0.4        A manifest has no sets, only the last file of a replicated volume's chain, and the size 0 for a blob. Without the key it
//	           lists no volumes. For a failed volume it names the last good backup, which wholeSet accepts only for a whole set.
//	up to 0.5  A manifest does not record the migrations of a claim.
//
// What the listing can supply is converted as the manifest is loaded. For the rest, each function here stands in for one missing fact.

// completeSizes takes the sizes that a manifest of 0.4 lacks from the listing.
func (c *Catalog) completeSizes(m *Manifest) {
	for name, size := range m.Files {
		if size == 0 {
			m.Files[name] = c.Files[name].Size
		}
	}
}

// recordedSet returns the set of a volume. It is nil if the manifest is nil, does not have the volume, or is of 0.4.
func (m *Manifest) recordedSet(volume string) []backupplan.Item {
	if v := m.find(volume); v != nil && m.Sets {
		return setOf(v.Item, m.Items())
	}
	return nil
}

// hasRecaptured reports whether a manifest of 0.4 has a later file of the same volume. That release captured a replicated volume that shares
// a pod with a local volume alone first, and then again with it.
func (m *Manifest) hasRecaptured(file target.VolumeFile) bool {
	return !m.Sets && m.saves(file.Volume) && m.find(file.Volume).Backup.Time.After(file.Time)
}

// newestWithUnlistedVolumes returns the newest backup up to b with a manifest of 0.4, or nil. Only the key tells which volumes it has.
func (c *Catalog) newestWithUnlistedVolumes(b *Backup) *Backup {
	for earlier := range c.history(b) {
		if earlier.Manifest != nil && !earlier.Manifest.Sets {
			return earlier
		}
	}
	return nil
}

// namesNoChains reports whether only the times of files tell which of them a backup needs of its replicated volumes.
func (c *Catalog) namesNoChains(b *Backup) bool {
	return b.Manifest != nil && !b.Manifest.Sets || c.predatesManifests(b)
}

// predatesManifests reports whether neither a backup nor an earlier one has a manifest, as up to 0.3.
func (c *Catalog) predatesManifests(b *Backup) bool {
	for earlier := range c.history(b) {
		if earlier.State != "" {
			return false
		}
	}
	return true
}

// isForeign reports whether a replicated volume belongs to another cluster. A volume of 0.2 has no owner, and may belong to any.
func (c *Catalog) isForeign(volume, cluster string) bool {
	owners := c.owners[volume]
	return len(owners) > 0 && !slices.Contains(owners, cluster)
}

// leftovers returns the files of a replicated volume that nothing reads any more: its tombstones.
func (c *Catalog) leftovers(volume string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.Files)), func(name string) bool { return !target.IsTombstone(volume, name) })
}

// withoutUnrecordedMigrations omits the versions of another kind than the newest. They count as migrated, for the manifests up to 0.5.
func withoutUnrecordedMigrations(versions []Version) []Version {
	return slices.DeleteFunc(slices.Clone(versions), func(v Version) bool { return v.Kind != versions[len(versions)-1].Kind })
}
