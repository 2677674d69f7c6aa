package catalog

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Head is what the file of a replicated volume says about itself.
type Head struct {
	// Claim is the claim that the volume had at the time, or last if it was Released.
	Claim    string
	Released bool
	// After is the previous file of the chain, and Group are the other claims that were captured at the same instant.
	After string
	Group []string
	// Unreadable is set in place of the rest.
	Unreadable error
}

// Version is one backup of one volume. Its Item has the volume's claim and the time of the data.
type Version struct {
	Volume
	Chain *backupplan.Chain
	// With are the claims of the other volumes of its set.
	With []string
	// Partial says that the files, or the volumes of the set, may be from different instants.
	Partial bool
	// Problem says why the version cannot be restored, as far as the listing and the heads show.
	Problem string
	// backups are those that have the version as their own.
	backups []*Backup
}

// Versions lists the backups of all volumes, the oldest first. heads has those of the files of replicated volumes, by name.
func (c *Catalog) Versions(heads map[string]Head) []Version {
	all := c.namedVersions()
	named := map[string][]int{}
	for i, v := range all {
		named[v.Chain.Last()] = append(named[v.Chain.Last()], i)
	}
	perInstant := map[time.Time]int{}
	for _, file := range c.VolumeFiles() {
		perInstant[file.Time]++
	}
	problems := map[string]string{}
	for _, file := range c.VolumeFiles() {
		head := heads[file.Name]
		switch _, follows := c.Files[head.After]; {
		case head.Unreadable != nil:
			problems[file.Name] = head.Unreadable.Error()
			head = c.readableHead(file, heads)
		case follows:
			problems[file.Name] = problems[head.After]
		case head.After != "":
			problems[file.Name] = "backup file " + head.After + " is missing"
		}
		for _, i := range named[file.Name] {
			all[i].Problem = cmp.Or(all[i].Problem, problems[file.Name])
			if len(all[i].With) == 0 {
				all[i].With = head.Group
			}
		}
		if len(named[file.Name]) == 0 {
			v := c.unnamedVersion(file, head)
			v.Partial = v.Partial || perInstant[file.Time] <= len(head.Group)
			v.Problem = problems[file.Name]
			all = append(all, v)
		}
	}
	slices.SortStableFunc(all, func(a, b Version) int { return a.Time.Compare(b.Time) })
	return all
}

// namedVersions returns the versions that manifests name, each once.
func (c *Catalog) namedVersions() (all []Version) {
	type identity struct {
		volume  string
		time    int64
		partial bool
	}
	index := map[identity]int{}
	for _, b := range c.Backups {
		if b.Manifest == nil {
			continue
		}
		items := b.Manifest.Items()
		for _, v := range b.Manifest.Volumes {
			for _, chain := range v.Chains() {
				id := identity{v.Volume, chain.Time.UnixNano(), chain == v.Inconsistent}
				if id.partial && v.Kind == backupplan.Replicated {
					continue // the rest of its set may have been uploaded since, which only the files tell
				}
				if _, seen := index[id]; !seen {
					index[id] = len(all)
					version := Version{Volume: v, Chain: chain, Partial: id.partial, Problem: chain.Damage(c.Files)}
					version.Time = chain.Time
					for _, other := range setOf(v.Item, items)[1:] {
						version.With = append(version.With, other.Name)
					}
					all = append(all, version)
				}
				if id.partial || v.Outcome == backupplan.Saved {
					all[index[id]].backups = append(all[index[id]].backups, b)
				}
			}
		}
	}
	return all
}

// readableHead takes the claim of an unreadable file from the closest readable file of its volume.
func (c *Catalog) readableHead(file target.VolumeFile, heads map[string]Head) (found Head) {
	for _, other := range c.replicated[file.Volume] {
		if head := heads[other.Name]; head.Unreadable == nil && (found.Claim == "" || other.Time.Before(file.Time)) {
			found = Head{Claim: head.Claim, Released: head.Released}
		}
	}
	return found
}

// unnamedVersion is for the file of a replicated volume that no manifest names.
func (c *Catalog) unnamedVersion(file target.VolumeFile, head Head) Version {
	item := backupplan.Item{Name: head.Claim, Kind: backupplan.Replicated, Volume: file.Volume, Released: head.Released, Time: file.Time}
	v := Version{Volume: Volume{Item: item}, Chain: c.ChainOf(file.Volume, file.Name), With: head.Group}
	var closest *Backup // the last backup before the file whose manifest has the volume, or else the first after it
	var follows *Backup
	for _, b := range c.Backups {
		before := !b.Time.After(file.Time)
		if b.Manifest.find(file.Volume) != nil && (before || closest == nil) {
			closest = b
		}
		if before && !c.isForeign(file.Volume, b.Cluster) {
			follows = b
		}
	}
	members := []backupplan.Item{item}
	if closest != nil && !head.Released {
		if recorded := closest.Manifest.recordedSet(file.Volume); recorded != nil {
			members = recorded
		}
		v.Partial = closest == follows && closest.Manifest.hasRecaptured(file)
	}
	for _, other := range members[1:] {
		together := slices.ContainsFunc(c.replicated[other.Volume], func(f target.VolumeFile) bool { return f.Time.Equal(file.Time) })
		v.Partial = v.Partial || !together
	}
	if follows != nil && !follows.Manifest.saves(file.Volume) && c.isOwnFile(follows, file, members) {
		v.backups = []*Backup{follows}
	}
	return v
}

// isOwnFile reports whether the restore of a backup takes a file that no manifest names.
func (c *Catalog) isOwnFile(b *Backup, file target.VolumeFile, members []backupplan.Item) bool {
	if len(members) > 1 {
		return c.unnamedSet(b, members).time.Equal(file.Time)
	}
	files, own := c.filesUntil(b, file.Volume)
	return own < len(files) && files[own].Name == file.Name
}

// Query asks for the backup of one volume.
type Query struct {
	// Of is a volume, or a claim as NAMESPACE/NAME. Without it, the backups are those of Into.
	Of   string
	Into Target
	// At is zero for the newest backup.
	At time.Time
	// Inconsistent allows a partial version.
	Inconsistent bool
}

// Find chooses among the versions of [Catalog.Versions], by the rules of [Catalog.Choose]. The notes tell the user about what Find has skipped,
// and about data from after q.At.
//
// A claim that was deleted and created again has had several volumes, and the newest may be empty. Without a time that is an error, not a guess.
func (c *Catalog) Find(all []Version, q Query) (found Version, notes []string, err error) {
	versions := versionsOf(all, q.Of)
	if q.Of == "" {
		q.Of = q.Into.Name
		if versions = q.Into.history(all); len(versions) == 0 {
			return found, nil, cmp.Or(q.Into.recreated(all), c.noVersion(all, q.Of))
		}
	}
	if len(versions) == 0 {
		return found, nil, c.noVersion(all, q.Of)
	}
	if err := q.Into.oneHistory(q.Of, versions); err != nil && q.At.IsZero() {
		return found, nil, err
	}
	if found, err = c.choose(versions, q); err == nil {
		err = q.Into.checkKind(found.Item, found.Time)
	}
	if err != nil {
		return found, nil, err
	}
	if q.Into.migratedFrom(found.Item) {
		notes = append(notes, migratedNote)
	}
	if !q.At.IsZero() && IsAfter(found.Time, q.At) {
		notes = append(notes, "--at is the time of this backup. The volume was captured later, at "+backupplan.Stamp(found.Time)+".")
	}
	return found, append(notes, c.skipped(found, q.At)...), nil
}

func (c *Catalog) choose(versions []Version, q Query) (Version, error) {
	usable := func(v Version) bool { return q.Inconsistent || !v.Partial }
	ofBackup := func(v Version, matches func(*Backup) bool) bool {
		return usable(v) && slices.ContainsFunc(v.backups, matches)
	}
	// If the named backup lacks the volume, its restore takes an earlier backup's version, which may have been captured later.
	named := slices.ContainsFunc(c.Backups, func(b *Backup) bool { return b.Time.Equal(q.At) })
	overtaken := func(b *Backup) bool { return named && b.Time.Before(q.At) }
	for _, matches := range []func(Version) bool{
		func(v Version) bool { return usable(v) && (q.At.IsZero() || isPrinted(timesOf(v.Chain), q.At)) },
		func(v Version) bool { return ofBackup(v, func(b *Backup) bool { return b.Time.Equal(q.At) }) },
		func(v Version) bool { return ofBackup(v, func(b *Backup) bool { return c.isNamedBy(b, q.At) }) },
		func(v Version) bool { return isPrinted(timesOf(v.Chain), q.At) },
		func(v Version) bool { return usable(v) && !IsAfter(v.Time, q.At) || ofBackup(v, overtaken) },
		func(v Version) bool { return q.At.IsZero() || !IsAfter(v.Time, q.At) },
	} {
		for _, v := range slices.Backward(versions) {
			switch {
			case !matches(v):
			case usable(v):
				return v, nil
			default:
				return v, fmt.Errorf("the backup of %s from %s may be inconsistent, and is restored only with --allow inconsistent",
					q.Of, backupplan.Stamp(v.Time))
			}
		}
	}
	return Version{}, fmt.Errorf("the oldest backup of %s is from %s, which is after --at", q.Of, backupplan.Stamp(versions[0].Time))
}

// skipped names the newest backup, up to a time, that should have had newer data than a version.
func (c *Catalog) skipped(v Version, at time.Time) []string {
	// A backup's time has whole seconds, so the next backup can seem to have begun before the version was captured.
	since := v.Time
	if len(v.backups) > 0 && v.backups[0].Time.Before(since) {
		since = v.backups[0].Time
	}
	for _, b := range slices.Backward(c.Backups) {
		own := b.Manifest.find(v.Volume.Volume)
		switch {
		case !b.Time.After(since):
			return nil
		case !at.IsZero() && b.Time.After(at):
		case len(v.backups) > 0 && b.Cluster != v.backups[0].Cluster:
		case b.Unreadable != nil || b.State == "" || own != nil && own.Outcome == backupplan.Failed:
			return []string{"The newer backup " + b.Name + " is not used: " + lack(b, own) + "."}
		}
	}
	return nil
}

// Unreadable returns the errors of the manifests that could not be read.
func (c *Catalog) Unreadable() (all []error) {
	for _, b := range c.Backups {
		if b.Unreadable != nil {
			all = append(all, b.Unreadable)
		}
	}
	return all
}

func (c *Catalog) noVersion(all []Version, of string) error {
	if unreadable := c.Unreadable(); len(unreadable) > 0 {
		return fmt.Errorf("%w of %s among the readable files; %w", ErrNoBackup, of, unreadable[len(unreadable)-1])
	}
	if i := slices.IndexFunc(all, func(v Version) bool { return v.Name == "" }); i >= 0 {
		return fmt.Errorf("%w of %s among the readable files; %s", ErrNoBackup, of, all[i].Problem)
	}
	return fmt.Errorf("%w of %s", ErrNoBackup, of)
}
