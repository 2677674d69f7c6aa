package catalog

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Source is what the restore of a backup takes for a volume.
type Source struct {
	// Item is Saved if the data is from the backup itself. Otherwise its Reason says why not, and how much older the data is.
	backupplan.Item
	// Chain is nil if nothing can be restored.
	Chain *backupplan.Chain
	// Listed says that the location has, or had, data of the volume.
	Listed bool
}

// Fail returns the source of a volume that cannot be restored.
func (s Source) Fail(reason string) Source {
	s.Outcome = backupplan.Failed
	s.Reason = reason
	s.Time = time.Time{}
	s.Chain = nil
	return s
}

// set is data of volumes that belongs together. The zero value has no data.
type set struct {
	// from is the backup whose manifest has the set. It is nil for files that no manifest names.
	from   *Backup
	time   time.Time
	chains map[string]*backupplan.Chain
}

func (s *set) add(volume string, chain *backupplan.Chain) {
	if s.chains == nil {
		s.chains = map[string]*backupplan.Chain{}
	}
	s.chains[volume] = chain
	if chain.Time.After(s.time) {
		s.time = chain.Time
	}
}

func newer(a, b set) set {
	if b.time.After(a.time) {
		return b
	}
	return a
}

// Source finds the files that the restore of a backup takes for a volume, and checks that they exist. If the backup lacks a volume of the set,
// the whole set comes from the newest earlier backup that has it.
//
// all are the claims of the cluster. Their Set counts if the backup's manifest does not record sets. With inconsistent, Source takes the newest
// copy of the volume, whatever became of the rest of its set.
func (c *Catalog) Source(b *Backup, item backupplan.Item, all []backupplan.Item, inconsistent bool) Source {
	s := Source{Item: item}
	own := b.Manifest.find(item.Volume)
	if own != nil && item.Outcome != backupplan.LeftOut {
		s.Outcome = own.Outcome
		s.Reason = own.Reason
	}
	if s.Outcome == backupplan.LeftOut {
		return s
	}
	members := c.members(b, item, all)
	if inconsistent {
		members = []backupplan.Item{item}
	}
	found := c.newestSet(b, members, inconsistent)
	s.Chain = found.chains[item.Volume]
	s.Listed = s.Chain != nil
	if !s.Listed {
		return s.Fail(lack(b, own))
	}
	if damage := s.Chain.Damage(c.Files); damage != "" {
		return s.Fail(damage)
	}
	s.Outcome = backupplan.Saved
	s.Time = s.Chain.Time
	s.Bytes = s.Chain.Bytes
	switch {
	case item.Released:
	case s.Time.Before(b.Time):
		s.Outcome = backupplan.Failed
		s.Reason = "its data is older than the cluster backup, by " + duration.HumanDuration(b.Time.Sub(s.Time)) + ": " + lack(b, own)
	case found.from != nil && found.from != b: // the time of a set is only an upper bound
		s.Outcome = backupplan.Failed
		s.Reason = "its data is from " + found.from.Name + ", and may be older than the cluster backup: " + lack(b, own)
	}
	return s
}

// lack says why a backup does not have a volume. own is the volume's entry in the manifest, or nil.
func lack(b *Backup, own *Volume) string {
	switch {
	case b.Unreadable != nil:
		return b.Unreadable.Error()
	case b.State == "":
		return "no finished backup has it since " + backupplan.Stamp(b.Time)
	case own == nil:
		return "the backup does not have it"
	case own.Outcome == backupplan.Saved:
		return "the backup lacks another volume of its pod"
	case own.Inconsistent != nil:
		return own.Reason + " (the newest copy is restored only with --allow inconsistent)"
	}
	return cmp.Or(own.Reason, "its backup has failed")
}

// members returns the set of a volume.
func (c *Catalog) members(b *Backup, item backupplan.Item, all []backupplan.Item) []backupplan.Item {
	if item.Released {
		return []backupplan.Item{item}
	}
	for earlier := range c.history(b) {
		if members := earlier.Manifest.recordedSet(item.Volume); members != nil && (earlier == b || item.Set == "") {
			return members
		}
	}
	return setOf(item, all)
}

func setOf(item backupplan.Item, all []backupplan.Item) []backupplan.Item {
	members := []backupplan.Item{item}
	for _, other := range all {
		if item.Set != "" && other.Set == item.Set && other.Volume != item.Volume {
			members = append(members, other)
		}
	}
	return members
}

// newestSet returns the newest data, up to a backup, that some volumes have together.
func (c *Catalog) newestSet(b *Backup, members []backupplan.Item, inconsistent bool) (newest set) {
	for earlier := range c.history(b) {
		found := wholeSet(earlier, members, inconsistent)
		if earlier == b && !found.time.Before(b.Time) {
			return found
		}
		newest = newer(newest, found)
	}
	replicated := slices.DeleteFunc(slices.Clone(members), func(m backupplan.Item) bool { return m.Kind != backupplan.Replicated })
	if len(replicated) < len(members) && newest.chains != nil {
		return newest // only a manifest says which file of a replicated volume belongs to a local volume
	}
	return newer(newest, c.unnamedSet(b, replicated))
}

// wholeSet returns what a manifest has of some volumes, unless their data may be from different backups. A volume that the manifest does not
// have was created later.
func wholeSet(b *Backup, members []backupplan.Item, inconsistent bool) set {
	found := set{from: b}
	allSaved := true
	for _, member := range members {
		v := b.Manifest.find(member.Volume)
		if v == nil || v.Outcome == backupplan.LeftOut {
			continue
		}
		chain := v.Backup
		if inconsistent {
			chain = cmp.Or(v.Inconsistent, chain)
		}
		if chain == nil {
			return set{}
		}
		found.add(v.Volume, chain)
		allSaved = allSaved && v.Outcome == backupplan.Saved
	}
	for _, chain := range found.chains {
		if !allSaved && !chain.Time.Equal(found.time) {
			return set{}
		}
	}
	return found
}

// unnamedSet finds a set of replicated volumes by the names of their files: volumes that were captured together have the same time. It is for
// backups without a manifest, and for volumes without a claim.
func (c *Catalog) unnamedSet(b *Backup, members []backupplan.Item) set {
	byTime := map[time.Time][]target.VolumeFile{}
	var closest []target.VolumeFile
	for _, member := range members {
		files, own := c.filesUntil(b, member.Volume)
		for _, file := range files {
			byTime[file.Time] = append(byTime[file.Time], file)
		}
		if len(files) > 0 {
			closest = append(closest, files[min(own, len(files)-1)])
		}
	}
	var best []target.VolumeFile
	for at, files := range byTime {
		if len(files) == len(closest) && (best == nil || isCloser(at, best[0].Time, b.Time)) {
			best = files
		}
	}
	// Unused volumes are captured one by one, and only a manifest tells them from the volumes of a pod.
	allFollow := !slices.ContainsFunc(closest, func(f target.VolumeFile) bool { return f.Time.Before(b.Time) })
	if c.predatesManifests(b) && (best == nil || allFollow && best[0].Time.Before(b.Time)) {
		best = closest
	}
	var found set
	for _, file := range best {
		found.add(file.Volume, c.ChainOf(file.Volume, file.Name))
	}
	return found
}

// isCloser prefers the first time after a cluster backup, and else the last before it.
func isCloser(t, other, backup time.Time) bool {
	if t.Before(backup) || other.Before(backup) {
		return t.After(other)
	}
	return t.Before(other)
}
