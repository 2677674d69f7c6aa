package catalog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/peer/wire/backupplan"
)

// Target is the claim that a restore fills. Its Item has no kind and no volume unless the claim is bound.
//
// Every restore follows a claim through its migrations, because those keep the data. None follows it to the volume of a deleted claim of the
// same name, which may have had other data.
type Target struct {
	backupplan.Item
	// MigratedFrom are the volumes that had the claim's files before.
	MigratedFrom []string
	// Location is the shell word for the backups' location, for the commands that errors suggest.
	Location string
}

const migratedNote = "The backup is from before the claim was migrated."

// migratedFrom reports whether a backup is of an earlier volume of the claim, from the time when the claim had that volume.
func (t Target) migratedFrom(backup backupplan.Item) bool {
	return slices.Contains(t.MigratedFrom, backup.Volume) && backup.Name == t.Name && !backup.Released
}

// checkKind refuses the files of a local volume for the blocks of a replicated one, and the reverse.
func (t Target) checkKind(backup backupplan.Item, at time.Time) error {
	if t.Kind == "" || t.Kind == backup.Kind {
		return nil
	}
	return fmt.Errorf("the backup from %s is of a %s volume, and the claim %s is %s. Restore the backup into a new claim with "+
		"`peer backup restore-volume %[3]s-old %[5]s --of %[6]s --at %[1]s --key-file FILE`, "+
		"and copy the files with `peer volume export %[3]s-old old.tar` and `peer volume import %[3]s old.tar --replace`",
		backupplan.Stamp(at), backup.Kind, t.Name, t.Kind, t.Location, backup.Volume)
}

// suggest returns the error for a claim that has only the backup of a deleted claim's volume. of selects that volume.
func (t Target) suggest(backup backupplan.Item, at time.Time, of string) error {
	advice := cmp.Or(t.checkKind(backup, at), fmt.Errorf("the backup from %s is restored by "+
		"`peer backup restore-volume %s %s --of %s --key-file FILE`", backupplan.Stamp(at), t.Name, t.Location, of))
	return fmt.Errorf("the claim %s was re-created, and its new volume has no backup. Its earlier volume has one: %w", t.Name, advice)
}

// versionsOf selects the backups of a volume, or of all claims with a name.
func versionsOf(all []Version, of string) []Version {
	return slices.DeleteFunc(slices.Clone(all), func(v Version) bool { return v.Volume.Volume != of && (v.Name != of || v.Released) })
}

// history selects the backups of the claim.
func (t Target) history(all []Version) (versions []Version) {
	if t.Volume == "" {
		return versionsOf(all, t.Name)
	}
	filled := len(t.MigratedFrom) == 0 // the target of a migration is released, and incomplete, until the claim gets it
	for _, v := range all {
		own := v.Volume.Volume == t.Volume
		filled = filled || own && !v.Released
		if own && filled || t.migratedFrom(v.Item) {
			versions = append(versions, v)
		}
	}
	return versions
}

// recreated returns nil unless a bound claim's name has backups under another volume.
func (t Target) recreated(all []Version) error {
	for _, v := range slices.Backward(slices.Concat(all, versionsOf(all, t.Name))) { // a released volume is the last resort
		switch {
		case t.Volume == "" || v.Name != t.Name || v.Volume.Volume == t.Volume || v.Partial:
		case !v.Released && t.oneHistory(t.Name, versionsOf(all, t.Name)) == nil:
			return t.suggest(v.Item, v.Time, t.Name)
		default:
			return t.suggest(v.Item, v.Time, v.Volume.Volume)
		}
	}
	return nil
}

// oneHistory refuses versions whose volumes no migrations connect.
func (t Target) oneHistory(claim string, versions []Version) error {
	successors := map[string]string{}
	for _, v := range append(slices.Clip(versions), Version{Volume: Volume{Item: t.Item, MigratedFrom: t.MigratedFrom}}) {
		for _, earlier := range v.MigratedFrom {
			successors[earlier] = v.Volume.Volume
		}
	}
	last := map[string]string{}
	for _, v := range withoutUnrecordedMigrations(versions) {
		volume := v.Volume.Volume
		last[cmp.Or(successors[volume], volume)] = backupplan.Stamp(v.Time) + " of volume " + volume
	}
	if len(last) == 1 {
		return nil
	}
	return fmt.Errorf("claim %s has had %d volumes, with last backups from %s: choose one with --of VOLUME or --at TIME",
		claim, len(last), strings.Join(slices.Sorted(maps.Values(last)), " and "))
}

// SourceFor is [Catalog.Source] for a claim whose volume may be younger than the backup. The error names a backup that only the user can choose.
func (c *Catalog) SourceFor(b *Backup, t Target, all []backupplan.Item, inconsistent bool) (Source, error) {
	source := c.Source(b, t.Item, all, inconsistent)
	last := c.lastSaved(b, t.Name)
	switch {
	case last == nil || last.Volume == t.Volume || source.Outcome == backupplan.LeftOut:
		return source, nil
	case t.migratedFrom(last.Item) && b.Manifest.saves(last.Volume): // a file of the new volume may be from the middle of the migration
	case source.Listed:
		return source, nil
	case !t.migratedFrom(last.Item):
		return source, t.suggest(last.Item, last.Backup.Time, last.Volume)
	}
	if err := t.checkKind(last.Item, last.Backup.Time); err != nil {
		return source, err
	}
	t.Volume = last.Volume
	source = c.Source(b, t.Item, all, inconsistent)
	source.Reason = strings.TrimPrefix(source.Reason+". "+migratedNote, ". ")
	return source, nil
}

// lastSaved returns the newest entry with data that a claim's name has in the manifests up to a backup, or nil.
func (c *Catalog) lastSaved(b *Backup, claim string) *Volume {
	for earlier := range c.history(b) {
		for i := 0; earlier.Manifest != nil && i < len(earlier.Manifest.Volumes); i++ {
			if v := &earlier.Manifest.Volumes[i]; v.Name == claim && v.Backup != nil {
				return v
			}
		}
	}
	return nil
}
