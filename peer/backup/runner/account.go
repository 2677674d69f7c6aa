package runner

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/manifest"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
)

// sets divides the volumes that are backed up into their sets.
func sets(bound []manifest.Bound) (all [][]manifest.Bound) {
	index := map[string]int{}
	for _, b := range bound {
		i, known := index[b.Set]
		switch {
		case b.Outcome != "":
		case known && b.Set != "":
			all[i] = append(all[i], b)
		default:
			index[b.Set] = len(all)
			all = append(all, []manifest.Bound{b})
		}
	}
	return all
}

func ofKind(set []manifest.Bound, kind backupplan.Kind) []manifest.Bound {
	return slices.DeleteFunc(slices.Clone(set), func(b manifest.Bound) bool { return b.Kind != kind })
}

// companions returns the replicated volumes that were captured with the local volumes of a set.
func (r *run) companions(set []manifest.Bound) map[string]backupplan.Companion {
	with := map[string]backupplan.Companion{}
	for _, b := range ofKind(set, backupplan.Local) {
		if state := r.states[b.Volume]; state.Run.Equal(r.made.Time) {
			maps.Copy(with, state.With)
		}
	}
	return with
}

// awaitReplicated returns the records of the replicated volumes, when their backups have ended or cannot begin. It leaves out deleted volumes.
func (r *run) awaitReplicated(ctx context.Context, bound []manifest.Bound, failures map[string]string) map[string]*replvol.Record {
	records := map[string]*replvol.Record{}
	began := time.Now()
	for _, set := range sets(bound) {
		replicated := ofKind(set, backupplan.Replicated)
		with := r.companions(set)
		hopeless := slices.ContainsFunc(set, func(b manifest.Bound) bool { return failures[b.Volume] != "" })
		active := map[string]time.Time{}
		for waiting := len(replicated) > 0; waiting; {
			var awaited []*replvol.Record
			for _, b := range replicated {
				record := r.Replicated.Get(b.Volume)
				records[b.Volume] = record
				if record == nil || record.Deleted {
					delete(records, b.Volume)
				} else if _, captured := with[b.Volume]; !captured && !record.Backup.Off {
					awaited = append(awaited, record)
				}
			}
			i := slices.IndexFunc(awaited, func(record *replvol.Record) bool { return r.isPending(record, began, active) })
			if waiting = i >= 0 && !hopeless && r.commonInstant(awaited).IsZero(); waiting {
				r.note("replicated", awaited[i].Claim)
				waiting = sleep.For(ctx, 100*time.Millisecond) == nil
			}
		}
	}
	r.note("replicated", "")
	return records
}

// isPending reports whether a volume's node may yet store a backup. active has the last time at which each volume's node could do so.
func (r *run) isPending(record *replvol.Record, began time.Time, active map[string]time.Time) bool {
	backup := record.Backup
	held := !record.Unsure && record.Holder(func(m *replvol.Member) bool { return r.IsAlive(m.Host) }) != nil
	if held && backup.Failed == "" && backup.IsDue() {
		active[record.Name] = time.Now()
	}
	// An error may be that of an earlier backup.
	failed := backup.Failed != "" && !backup.FailedDue.Before(r.made.Time)
	retrying := held && backup.IsDue() && !backup.FailedDue.IsZero()
	idle := !retrying && time.Since(cmp.Or(active[record.Name], began)) > unreachableFor
	late := backup.IsDue() && r.Now().Sub(backup.DueSince()) > replvol.BackupLateAfter
	return !failed && !idle && !late && (backup.IsDue() || len(r.ownFiles(record)) == 0)
}

// ownFiles returns the files of a volume's chain that follow the cluster backup.
func (r *run) ownFiles(record *replvol.Record) []replvol.BackupFile {
	backup := record.Backup
	files := backup.Chain
	if !backup.HasChain() {
		files = []replvol.BackupFile{{Name: backup.File, Time: backup.Time}}
	}
	return slices.DeleteFunc(slices.Clone(files), func(file replvol.BackupFile) bool {
		return file.Name == "" || file.Time.Before(r.made.Time) || backup.To != "" && backup.To != r.settings.To
	})
}

// commonInstant returns the first time after the cluster backup at which all of some volumes were captured, or zero.
func (r *run) commonInstant(records []*replvol.Record) (first time.Time) {
	counts := map[int64]int{}
	for _, record := range records {
		for _, file := range r.ownFiles(record) {
			counts[file.Time.UnixNano()]++
			if counts[file.Time.UnixNano()] == len(records) && first.IsZero() {
				first = file.Time
			}
		}
	}
	return first
}

// copied is what the location has of a volume from this backup. A failed volume may have a chain too.
type copied struct {
	manifest.Bound
	chain   *backupplan.Chain
	failure string
}

// account returns what the location has of each claim. A set is saved as a whole and with one time, or not at all.
func (r *run) account(bound []manifest.Bound, records map[string]*replvol.Record, failures map[string]string) (all []catalog.Volume) {
	for _, b := range bound {
		if b.Outcome == backupplan.LeftOut {
			all = append(all, catalog.Volume{Item: b.Item})
		}
	}
	for _, set := range sets(bound) {
		copies := append(r.localCopies(set, failures), r.replicatedCopies(set, records)...)
		instant, cause := r.judge(copies)
		for _, c := range copies {
			v := r.describe(c.Bound)
			v.Outcome = backupplan.Saved
			if cause != "" {
				v.Outcome = backupplan.Failed
				v.Reason = cmp.Or(c.failure, cause)
				v.Inconsistent = c.chain
			} else {
				v.Backup = new(*c.chain)
				v.Backup.Time = instant
				v.Time = instant
				v.Bytes = c.chain.Bytes
			}
			all = append(all, v)
		}
	}
	slices.SortStableFunc(all, func(a, b catalog.Volume) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// longestSpread is how far apart a retry accepts the copies of unused volumes. A pod may have run between two attempts.
const longestSpread = 3 * backupplan.RetryAfter

// judge returns the time of a set, or why the set has failed.
func (r *run) judge(copies []copied) (instant time.Time, cause string) {
	var first time.Time
	for _, c := range copies {
		if c.failure != "" {
			return time.Time{}, "it shares a pod with " + c.Name + ", which has failed"
		}
		if c.chain.Time.After(instant) {
			instant = c.chain.Time
		}
		if first.IsZero() || c.chain.Time.Before(first) {
			first = c.chain.Time
		}
	}
	if instant.Sub(first) > longestSpread && r.isRetry() && r.previousItem(copies[0].Volume).Outcome != backupplan.Saved {
		return time.Time{}, notTogether
	}
	return instant, ""
}

func (r *run) describe(b manifest.Bound) catalog.Volume {
	v := catalog.Volume{Item: b.Item, MigratedFrom: localvolume.Predecessors(b.PV)}
	if b.Kind != backupplan.Local {
		return v
	}
	state := r.states[b.Volume]
	v.Pause = state.Pause
	v.Reason = strings.Trim(v.Reason+"; "+state.LeftOut, "; ")
	v.Claim = &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Labels: maps.Clone(b.Claim.Labels), Annotations: moves.UserAnnotations(b.Claim)},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &b.PV.Spec.StorageClassName, AccessModes: b.PV.Spec.AccessModes, Resources: b.Claim.Spec.Resources,
		},
	}
	return v
}

const notTogether = "it was not captured at one instant with the other volumes of its pod"

// verified returns the copy of a volume whose node has reported a chain, if the leader sees all of its files.
func (r *run) verified(b manifest.Bound, chain *backupplan.Chain) copied {
	damage := chain.Damage(r.Files)
	switch {
	case damage == "":
		return copied{Bound: b, chain: chain}
	case strings.HasSuffix(damage, "is missing") && !target.IsBucket(r.settings.To):
		damage += ": mount the same storage at the backup directory on every node"
	}
	return copied{Bound: b, failure: damage}
}

func (r *run) localCopies(set []manifest.Bound, failures map[string]string) (copies []copied) {
	for _, b := range ofKind(set, backupplan.Local) {
		state := r.states[b.Volume]
		if failures[b.Volume] != "" || state.Newest == nil || !state.Run.Equal(r.made.Time) {
			copies = append(copies, copied{Bound: b, failure: cmp.Or(failures[b.Volume], "the backup was interrupted")})
			continue
		}
		c := r.verified(b, state.Newest)
		switch {
		case c.failure != "":
		case state.Inconsistent != "":
			c.failure = "the copy may be inconsistent: " + state.Inconsistent + ". Raise backup-max-pause, move the claim with " +
				"`peer volume migrate --class replicated`, or accept such copies with the annotation shoal.io/backup: live"
		case b.Used && len(copies) > 0 && copies[0].failure == "" && !copies[0].chain.Time.Equal(c.chain.Time):
			c.failure = notTogether
		}
		copies = append(copies, c)
	}
	return copies
}

func (r *run) replicatedCopies(set []manifest.Bound, records map[string]*replvol.Record) (copies []copied) {
	with := r.companions(set)
	// A volume that was deleted after its capture stays in the set: only the manifest says which of its files belongs to the local volumes.
	replicated := slices.DeleteFunc(ofKind(set, backupplan.Replicated), func(b manifest.Bound) bool {
		return records[b.Volume] == nil && with[b.Volume].File == ""
	})
	var instant time.Time
	if len(ofKind(set, backupplan.Local)) == 0 {
		var members []*replvol.Record
		for _, b := range replicated {
			members = append(members, records[b.Volume])
		}
		instant = r.commonInstant(members)
	}
	for _, b := range replicated {
		record := cmp.Or(records[b.Volume], &replvol.Record{})
		files := r.ownFiles(record)
		companion, captured := with[b.Volume]
		failed := record.Backup.Failed != "" && (len(files) == 0 || !record.Backup.FailedDue.Before(r.made.Time))
		c := copied{Bound: b}
		switch i := slices.IndexFunc(files, func(file replvol.BackupFile) bool { return file.Time.Equal(instant) }); {
		case companion.Failed != "":
			c.failure = "the backup failed " + companion.Failed
		case captured:
			c = r.replicatedCopy(b, record, companion.File)
		case i >= 0:
			c = r.replicatedCopy(b, record, files[i].Name)
		case failed:
			c.failure = "the backup failed " + record.Backup.Failed
		case len(files) == 0:
			c.failure = "the volume is unavailable, or its backup is late: see `peer volume list`"
		default: // unused volumes are captured one by one, and nobody writes in between
			last := files[len(files)-1]
			c = r.replicatedCopy(b, record, last.Name)
			if last.InUse && !hasWholeGroup(set, records, last) {
				c.failure = cmp.Or(c.failure, notTogether)
			}
		}
		copies = append(copies, c)
	}
	return copies
}

// hasWholeGroup reports whether all volumes that were captured with a file have their last copy from that instant. Then no pod joined them to the
// rest of the set at that time, as after a scheduled dump has ended. A file does not tell whether its pod had a local volume.
func hasWholeGroup(set []manifest.Bound, records map[string]*replvol.Record, file replvol.BackupFile) bool {
	found := 0
	for _, b := range set {
		if b.Kind == backupplan.Local {
			return false
		}
		if record := records[b.Volume]; record != nil && record.Backup.Time.Equal(file.Time) {
			found++
		}
	}
	return found == file.Together
}

// replicatedCopy takes the chain of a file from the volume's record. If that has moved on to another chain, the listing knows it.
func (r *run) replicatedCopy(b manifest.Bound, record *replvol.Record, name string) copied {
	chain := cmp.Or(r.ChainOf(b.Volume, name), &backupplan.Chain{Files: []backupplan.Stored{{Name: name}}})
	chain.Bytes = record.Size
	recorded := record.Backup.Chain
	if i := slices.IndexFunc(recorded, func(file replvol.BackupFile) bool { return file.Name == name }); i >= 0 && record.Backup.HasChain() {
		chain.Time = recorded[i].Time
		chain.Files = volumefile.Stored(recorded[:i+1])
	}
	c := r.verified(b, chain)
	if c.failure == "" && record.Backup.File == name && record.Backup.Broken != "" {
		return copied{Bound: b, failure: record.Backup.Broken}
	}
	return c
}
