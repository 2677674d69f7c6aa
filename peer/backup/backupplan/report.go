package backupplan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/peer/health/problems"
)

// Kind says what holds the data of an Item.
type Kind string

// The kinds.
const (
	Local      Kind = "local"
	Replicated Kind = "replicated"
	Image      Kind = "image"
	// Other is a volume that Shoal has not provisioned.
	Other Kind = "other"
)

// Outcome says whether a backup has an Item.
type Outcome string

// The outcomes.
const (
	Saved Outcome = "saved"
	// LeftOut is by design or by the user's choice, and no fault.
	LeftOut Outcome = "left out"
	Failed  Outcome = "failed"
)

// Item is a bound claim or an image, and what a backup has of it.
type Item struct {
	// Name is NAMESPACE/CLAIM, or that of an image.
	Name string `json:"name"`
	Kind Kind   `json:"kind"`
	// Volume is the name of the PersistentVolume, or of the replicated volume. Node is that of a local volume.
	Volume string `json:"volume,omitempty"`
	Node   string `json:"node,omitempty"`
	// OwnDisk says that a local volume is not in the data directory, by its storage class.
	OwnDisk bool    `json:"ownDisk,omitempty"`
	Outcome Outcome `json:"outcome"`
	Reason  string  `json:"reason,omitempty"`
	// Time is that of the data which a restore gets. For a failed item it is that of an earlier backup, or zero.
	Time  time.Time `json:"time,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	// Pause is how long the pods of a local volume were frozen.
	Pause time.Duration `json:"pause,omitempty"`
}

// Report accounts for the volumes and images of a cluster backup.
type Report struct {
	Backup   Made      `json:"backup"`
	Finished time.Time `json:"finished"`
	// Items has those that are not saved first. All saved images are one item. Omitted counts the items that did not fit.
	Items   []Item `json:"items,omitempty"`
	Omitted int    `json:"omitted,omitempty"`
	// Failed says why the backup has no manifest, and Broken why it cannot be restored any more.
	Failed string `json:"failed,omitempty"`
	Broken string `json:"broken,omitempty"`
}

// maxItems keeps a report well below the size limit of a record.
const maxItems = 1000

// SetItems condenses and bounds the items.
func (r *Report) SetItems(items []Item) {
	r.Items = Condense(items)
	r.Omitted = max(len(r.Items)-maxItems, 0)
	r.Items = r.Items[:len(r.Items)-r.Omitted]
	for i := range r.Items {
		r.Items[i].Reason = fmt.Sprintf("%.600s", r.Items[i].Reason)
	}
}

// Condense puts the items that are not saved first, and makes one item of all saved images.
func Condense(items []Item) []Item {
	images := Item{Kind: Image, Outcome: Saved}
	count := 0
	saved := slices.DeleteFunc(With(items, Saved), func(item Item) bool {
		if item.Kind == Image {
			count++
			images.Bytes += item.Bytes
			images.Time = item.Time
		}
		return item.Kind == Image
	})
	if images.Name = fmt.Sprintf("images of the registry (%d)", count); count > 0 {
		saved = append(saved, images)
	}
	return slices.Concat(With(items, Failed), With(items, LeftOut), saved)
}

// With returns the items with an outcome.
func With(items []Item, outcome Outcome) []Item {
	return slices.DeleteFunc(slices.Clone(items), func(item Item) bool { return item.Outcome != outcome })
}

// With returns the items with an outcome.
func (r Report) With(outcome Outcome) []Item { return With(r.Items, outcome) }

// Complete reports whether the backup has all that it should have.
func (r Report) Complete() bool { return r.Failed == "" && r.Broken == "" && len(r.With(Failed)) == 0 }

// Runs is the state of the second part of each backup, in which the volumes and images follow the cluster's objects. It has a record of its own,
// because peers of version 0.3 rewrite State.
type Runs struct {
	// Running is the cluster backup whose volumes and images are being stored, since Since. Progress says how far that is.
	Running  Made      `json:"running,omitzero"`
	Since    time.Time `json:"since,omitzero"`
	Progress string    `json:"progress,omitempty"`
	Last     Report    `json:"last,omitzero"`
}

// In leaves out what concerns another location than that of the settings.
func (r Runs) In(s Settings) Runs {
	if s.To == "" || r.Running.To != s.To {
		r = Runs{Last: r.Last}
	}
	if s.To == "" || r.Last.Backup.To != s.To {
		r.Last = Report{}
	}
	return r
}

const (
	// RetryAfter is how soon the missing parts of a backup are tried again.
	RetryAfter = 5 * time.Minute
	// RunLateAfter is how long volumes and images may take.
	RunLateAfter = 6 * time.Hour
)

// Next returns the cluster backup whose volumes and images are to be stored now. A run that has begun is finished first, so that a schedule
// which is shorter than a run still gives complete backups.
func (r Runs) Next(s Settings, state State, now time.Time) (Made, bool) {
	switch r = r.In(s); {
	case s.To == "" || state.Last.To != s.To:
		return Made{}, false
	case r.Running.Name != "":
		return r.Running, true
	case !r.Last.Backup.Time.Equal(state.Last.Time):
		return state.Last, true
	}
	return state.Last, !r.Last.Complete() && r.Last.Broken == "" && now.Sub(r.Last.Finished) >= RetryAfter
}

// Problems are the sentences that the volumes and images of the last backup are worth.
func (r Runs) Problems(now time.Time) (found []string) {
	if r.Last.Failed != "" {
		found = append(found, problems.BackupIncomplete.Say("its manifest ("+r.Last.Failed+")"))
	} else if failed := r.Last.With(Failed); len(failed) > 0 {
		found = append(found, problems.BackupIncomplete.Say(Names(failed)))
	}
	if r.Last.Broken != "" {
		found = append(found, problems.BackupBroken.Say(r.Last.Broken))
	}
	if r.Running.Name != "" && now.Sub(r.Since) > RunLateAfter {
		found = append(found, problems.BackupSlow.Say(r.Since.UTC().Format("2006-01-02 15:04 UTC"), r.Progress))
	}
	return found
}

// Names lists the first few items.
func Names(items []Item) string {
	const named = 5
	var names []string
	for _, item := range items[:min(len(items), named)] {
		names = append(names, item.Name)
	}
	if len(items) > named {
		names = append(names, fmt.Sprintf("%d more", len(items)-named))
	}
	return strings.Join(names, ", ")
}

// Chain is a backup of a local volume: a full one, and the incremental ones after it.
type Chain struct {
	// Time is when the volume was last found to be as the files have it, and Began when the full backup was taken.
	Time  time.Time `json:"time"`
	Began time.Time `json:"began,omitzero"`
	Files []Stored  `json:"files"`
	// Full counts the files of the full backup.
	Full int `json:"full,omitempty"`
	// Bytes is the disk space that a restore needs.
	Bytes int64  `json:"bytes,omitempty"`
	To    string `json:"to,omitempty"`
	For   string `json:"for,omitempty"`
}

// Stored is a file in a backup location.
type Stored struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
	// Version is its ETag or modification time.
	Version string `json:"version,omitempty"`
}

// The limits of a chain. An incremental backup has up to two files.
const (
	maxIncrementalFiles = 60
	maxChainAge         = 7 * 24 * time.Hour
)

// Last is the name of the file with the list of the volume's files.
func (c *Chain) Last() string { return c.Files[len(c.Files)-1].Name }

// Damage says which file of the chain is not in a listing as it was written.
func (c *Chain) Damage(listed map[string]Stored) string {
	for _, want := range c.Files {
		switch got, found := listed[want.Name]; {
		case !found:
			return "backup file " + want.Name + " is missing"
		case got.Size != want.Size:
			return fmt.Sprintf("backup file %s was truncated or replaced: it has %d bytes instead of %d", want.Name, got.Size, want.Size)
		}
	}
	return ""
}

// Continues reports whether an incremental backup may follow. The chain may be nil.
func (c *Chain) Continues(s Settings, listed map[string]Stored, now time.Time) bool {
	if c == nil || c.To != s.To || c.For != s.For || c.Damage(listed) != "" {
		return false
	}
	var full, incremental int64
	for i, file := range c.Files {
		if listed[file.Name].Version != file.Version { // it was written again, and nobody in the cluster can check it
			return false
		}
		if i < c.Full {
			full += file.Size
		} else {
			incremental += file.Size
		}
	}
	return incremental <= full && len(c.Files)-c.Full < maxIncrementalFiles && now.Sub(c.Began) < maxChainAge
}

// LocalVolume is the backup state of a local volume.
type LocalVolume struct {
	// Run is the time of the cluster backup that Newest follows.
	Run    time.Time     `json:"run"`
	Newest *Chain        `json:"newest"`
	Pause  time.Duration `json:"pause,omitempty"`
	// Inconsistent says why Newest may not be from one instant. Good is then the last backup that is, if there is one.
	Inconsistent string `json:"inconsistent,omitempty"`
	Good         *Chain `json:"good,omitempty"`
}

// Usable returns the last consistent backup, or nil.
func (v LocalVolume) Usable() *Chain {
	if v.Inconsistent != "" {
		return v.Good
	}
	return v.Newest
}
