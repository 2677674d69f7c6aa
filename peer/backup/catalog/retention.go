package catalog

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Retention says what a cluster still needs.
type Retention struct {
	Cluster string
	Keep    backupplan.Keep
	Now     time.Time
	// InUse are the cluster backups that are being completed, and the files that the next backups continue.
	InUse map[string]bool
	// Uploading is the time from which files of local volumes may belong to an upload in progress. It is zero if there is none.
	Uploading time.Time
	// LastBackup returns when a replicated volume was backed up last, or false if the cluster does not have the volume.
	LastBackup func(volume string) (time.Time, bool)
}

// Garbage returns the cluster's files that no kept backup needs. In this order, an interrupted removal leaves no backup without its data and
// no chain with a gap. All manifests of the cluster must have been read, at least without the key.
func (c *Catalog) Garbage(r Retention) []string {
	if r.Keep.All {
		return nil
	}
	kept := c.kept(r)
	needed := map[string]bool{}
	maps.Copy(needed, r.InUse)
	for _, b := range kept {
		needed[b.Name] = true
		needed[b.ManifestName()] = true
		for _, file := range c.filesOf(b) {
			needed[file] = true
		}
	}
	var names []string
	for _, b := range c.Backups {
		if b.Cluster == r.Cluster {
			names = append(names, b.Name, target.ManifestName(b.Name, backupplan.Incomplete), target.ManifestName(b.Name, backupplan.Complete))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		began, isLocal := target.ParseFilesName(r.Cluster, name)
		switch volume, owner, _ := target.ParseOwnerName(name); {
		case isLocal && (r.Uploading.IsZero() || began.Before(r.Uploading)), strings.HasPrefix(name, target.BlobPrefix+r.Cluster+"-"):
			names = append(names, name)
		case owner == r.Cluster:
			names = append(names, c.expiredFiles(r, volume, kept, needed)...)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		_, exists := c.Files[name]
		return !exists || needed[name]
	})
}

// kept returns the backups that the policy keeps, and the earlier ones from which their restores take a set. The oldest is first.
func (c *Catalog) kept(r Retention) []*Backup {
	var own []*Backup
	var listed, verified []backupplan.File
	lastManifest := ""
	for _, b := range c.Backups {
		if b.Cluster == r.Cluster {
			own = append(own, b)
			if b.State != "" {
				lastManifest = b.Name
			}
		}
	}
	for _, b := range own {
		if _, exists := c.Files[b.Name]; exists || b.Name == lastManifest {
			listed = append(listed, b.File)
			verified = append(verified, c.verified(b))
		}
	}
	stays := map[string]bool{}
	for _, files := range [][]backupplan.File{listed, verified} { // a damaged backup keeps its place, but displaces no intact one
		for _, file := range r.Keep.Kept(files, r.Now) {
			stays[file.Name] = true
		}
	}
	held := map[*Backup]bool{}
	for _, b := range own {
		if stays[b.Name] || r.InUse[b.Name] {
			for _, earlier := range append(c.fallbacks(b), b) {
				held[earlier] = true
			}
		}
	}
	return slices.DeleteFunc(own, func(b *Backup) bool { return !held[b] })
}

// verified returns the file of a backup without a state if the backup is damaged.
func (c *Catalog) verified(b *Backup) backupplan.File {
	file := b.File
	_, intact := c.Files[b.Name]
	if intact = intact && b.Manifest != nil; intact {
		for name, size := range b.Manifest.Files {
			listed, exists := c.Files[name]
			intact = intact && exists && size == listed.Size
		}
		for _, v := range b.Manifest.Volumes {
			intact = intact && (v.Backup == nil || v.Backup.Damage(c.Files) == "")
		}
	}
	if !intact {
		file.State = ""
	}
	return file
}

// fallbacks returns the earlier backups from which the restore of a backup takes data.
func (c *Catalog) fallbacks(b *Backup) (all []*Backup) {
	var last *Backup // the newest with a manifest
	for earlier := range c.history(b) {
		if earlier.Manifest != nil {
			last = earlier
			break
		}
	}
	if last == nil {
		return nil
	}
	items := last.Manifest.Items()
	for _, item := range backupplan.With(items, backupplan.Failed) {
		var newest set
		for earlier := range c.history(last) {
			newest = newer(newest, wholeSet(earlier, setOf(item, items), false))
		}
		if from := cmp.Or(newest.from, c.newestWithUnlistedVolumes(b)); from != nil {
			all = append(all, from)
		}
	}
	return append(all, last)
}

// filesOf returns the files that a backup's manifest names. If the manifest is unreadable, it returns all that the manifest may name: somebody
// may put an intact copy back, or a newer version may have written it.
func (c *Catalog) filesOf(b *Backup) (names []string) {
	if b.Manifest != nil {
		for _, v := range b.Manifest.Volumes {
			for _, chain := range v.Chains() {
				for _, file := range chain.Files {
					names = append(names, file.Name)
				}
			}
		}
		return slices.AppendSeq(names, maps.Keys(b.Manifest.Files))
	}
	if b.State == "" {
		return nil
	}
	next := c.next(b)
	for name := range c.Files {
		began, isLocal := target.ParseFilesName(b.Cluster, name)
		if isLocal && (next == nil || began.Before(next.Time.Add(longestDelay))) || strings.HasPrefix(name, target.BlobPrefix) {
			names = append(names, name)
		}
	}
	return names
}

// expiredFiles returns the files of a replicated volume that neither are needed nor belong to a kept backup, the newest first.
func (c *Catalog) expiredFiles(r Retention, volume string, kept []*Backup, needed map[string]bool) (names []string) {
	files := c.replicated[volume]
	from, exists := r.LastBackup(volume)
	keepsChains := exists // those that reach to from, and all later ones
	keepFrom := func(t time.Time) {
		if !keepsChains || t.Before(from) {
			from = t
		}
		keepsChains = true
	}
	if len(files) > 0 && (len(kept) == 0 || !files[len(files)-1].Time.Before(kept[0].Time)) {
		keepFrom(files[len(files)-1].Time)
	}
	for _, b := range kept {
		until, own := c.filesUntil(b, volume)
		if unreadable := b.State != "" && b.Manifest == nil; unreadable || c.namesNoChains(b) {
			keepFrom(b.Time)
		} else if own < len(until) && !b.Manifest.saves(volume) {
			for _, file := range c.ChainOf(volume, until[own].Name).Files {
				needed[file.Name] = true
			}
		}
	}
	for _, file := range slices.Backward(files) {
		if !keepsChains && !needed[file.Name] {
			names = append(names, file.Name)
		}
		keepsChains = keepsChains && (!file.Full || file.Time.After(from))
	}
	if len(names) < len(files) || exists {
		return names
	}
	return append(append(names, c.leftovers(volume)...), target.OwnerName(volume, r.Cluster))
}
