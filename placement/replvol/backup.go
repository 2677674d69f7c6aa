package replvol

import (
	"slices"
	"time"
)

// A chain is a full backup and the incremental backups that follow it. A restore needs the whole chain, so it is limited in length and in age.
const (
	maxIncrementals = 30
	// maxChainAge is how much older than a backup the files are, at most, that it depends on.
	maxChainAge = 7 * 24 * time.Hour
)

// BackupLateAfter is how long a backup may wait or run before it counts as late.
const BackupLateAfter = 6 * time.Hour

// Backup is the backup state of a volume.
type Backup struct {
	// Off excludes the volume from backups.
	Off bool `json:"off,omitempty"`
	// Due is the time of the last cluster backup, and Waiting that of the first one which the volume has not followed yet.
	Due     time.Time `json:"due,omitzero"`
	Waiting time.Time `json:"waiting,omitzero"`
	// Time and File are those of the volume's last backup, and To is its location.
	Time time.Time `json:"time,omitzero"`
	File string    `json:"file,omitempty"`
	To   string    `json:"to,omitempty"`
	// Failed is the error of the last attempt. Broken says why File cannot be restored.
	Failed string `json:"failed,omitempty"`
	Broken string `json:"broken,omitempty"`
	// FailedDue is the Due for which the failed attempt was made.
	FailedDue time.Time `json:"failedDue,omitzero"`

	// For are the public keys that File is encrypted for. UpTo and Again are the disk.Since of the next incremental backup.
	For   string    `json:"for,omitempty"`
	UpTo  [2]uint64 `json:"upTo,omitzero"`
	Again []uint32  `json:"again,omitempty"`
	// Whole is the size of the last full backup, in bytes. Changes counts the incremental backups after it, and Changed is their size.
	Whole   int64 `json:"whole,omitempty"`
	Changes int   `json:"changes,omitempty"`
	Changed int64 `json:"changed,omitempty"`
	// Chain lists the files that a restore of File needs, the full backup first. It may be missing; see HasChain.
	Chain []BackupFile `json:"chain,omitempty"`
}

// BackupFile identifies the contents of a backup file, so that a peer can verify the file without the key that decrypts it.
type BackupFile struct {
	Name string    `json:"name"`
	Time time.Time `json:"time"`
	Size int64     `json:"size"`
	// Sum is the beginning of the file's SHA-256 checksum. Version is its ETag or modification time.
	Sum     string `json:"sum"`
	Version string `json:"version,omitempty"`
	// InUse says that a pod used the volume at the time.
	InUse bool `json:"inUse,omitempty"`
	// Together counts the replicated volumes that were captured at that instant, including this one. It is 0 if their pods had mounted further
	// replicated volumes.
	Together int `json:"together,omitempty"`
}

// Schedule makes a backup due, because the cluster was backed up at that time.
func (b *Backup) Schedule(at time.Time) {
	if at.After(b.Due) && (!b.IsDue() || b.Waiting.IsZero()) {
		b.Waiting = at
	}
	b.Due = at
}

// IsDue reports whether the volume needs a backup.
func (b Backup) IsDue() bool { return !b.Off && b.Time.Before(b.Due) }

// DueSince returns since when the volume has needed a backup, or zero.
func (b Backup) DueSince() time.Time {
	switch {
	case !b.IsDue():
		return time.Time{}
	case b.Waiting.After(b.Time):
		return b.Waiting
	default:
		return b.Due
	}
}

// HasChain reports whether Chain describes File.
func (b Backup) HasChain() bool {
	return len(b.Chain) == b.Changes+1 && b.Chain[b.Changes].Name == b.File
}

// NeedsFull reports whether a backup at that time must be a full one.
func (b Backup) NeedsFull(now time.Time) bool {
	return !b.HasChain() || b.Broken != "" || b.Changes >= maxIncrementals || b.Changed > b.Whole || now.Sub(b.Chain[0].Time) >= maxChainAge
}

// Add records a new backup file.
func (b *Backup) Add(file BackupFile, full bool) {
	b.File, b.Time, b.Failed, b.Broken = file.Name, file.Time, "", ""
	b.FailedDue = time.Time{}
	if full {
		b.Chain, b.Whole, b.Changes, b.Changed = []BackupFile{file}, file.Size, 0, 0
	} else {
		b.Chain, b.Changes, b.Changed = append(slices.Clip(b.Chain), file), b.Changes+1, b.Changed+file.Size
	}
}

// Replace makes a restored replica the only valid one.
func (r *Record) Replace(one Member, size int64, seal *Seal) {
	if old := r.On(one.Host); old != nil {
		r.Remove(old.ID)
	}
	for i := range r.Members {
		r.Members[i].Dropped = true
	}
	r.Members, r.Size, r.Seal, r.Blank, r.Usage = append(r.Members, one), max(r.Size, size), seal, false, Usage{}
	r.beginFrom(r.Member(one.ID))
}
