package backupplan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/peer/health/problems"
)

// Kind is the type of storage that holds an Item.
type Kind string

// The kinds.
const (
	Local      Kind = "local"
	Replicated Kind = "replicated"
	Image      Kind = "image"
	// Other is a volume that Shoal has not provisioned.
	Other Kind = "other"
)

// Outcome is the result of backing up an Item.
type Outcome string

// The outcomes.
const (
	Saved Outcome = "saved"
	// LeftOut means omitted by design or by the user's choice. It is not a failure.
	LeftOut Outcome = "left out"
	Failed  Outcome = "failed"
)

// Item is a bound claim, a written host path or NFS share, or an image, with its result in a backup.
type Item struct {
	// Name is NAMESPACE/CLAIM, "PATH of NAMESPACE", or the name of an image.
	Name string `json:"name"`
	Kind Kind   `json:"kind"`
	// Volume is the name of the PersistentVolume, or of the replicated volume. Node is the node of a local volume.
	Volume string `json:"volume,omitempty"`
	Node   string `json:"node,omitempty"`
	// OwnDisk is set for a local volume whose storage class places it outside the data directory.
	OwnDisk bool `json:"ownDisk,omitempty"`
	// Released is set if the volume's claim was deleted.
	Released bool `json:"released,omitempty"`
	// Set is the same for volumes that share a pod. They are captured at one instant, and restored from one backup.
	Set     string  `json:"set,omitempty"`
	Outcome Outcome `json:"outcome"`
	Reason  string  `json:"reason,omitempty"`
	// Time is the point in time of the data that a restore gets. For a failed item it is from an earlier backup, or zero.
	Time  time.Time `json:"time,omitzero"`
	Bytes int64     `json:"bytes,omitempty"`
	// Pause is how long the pods of a local volume were frozen.
	Pause time.Duration `json:"pause,omitempty"`
}

// Report accounts for the volumes and images of a cluster backup.
type Report struct {
	Backup   Made      `json:"backup" merge:"key"`
	Finished time.Time `json:"finished"`
	// Items lists the unsaved items first. All saved images are one item. Omitted counts the items beyond maxItems.
	Items   []Item `json:"items,omitempty"`
	Omitted int    `json:"omitted,omitempty"`
	// Failed is the reason why the backup has no manifest. Broken is the reason why it can no longer be restored.
	Failed string `json:"failed,omitempty"`
	Broken string `json:"broken,omitempty"`
	// Unchecked is the reason why the location cannot be checked.
	Unchecked string `json:"unchecked,omitempty"`
	// Manifest is the manifest's file, and Retries counts the earlier attempts at this backup.
	Manifest Stored `json:"manifest,omitzero"`
	Retries  int    `json:"retries,omitempty"`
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

// Condense puts the unsaved items first, and merges all saved images into one item.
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
	images.Name = fmt.Sprintf("images of the registry (%d)", count)
	if count > 0 {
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

// Complete reports whether the backup has a manifest, can be restored, and has no failed item.
func (r Report) Complete() bool { return r.Failed == "" && r.Broken == "" && len(r.With(Failed)) == 0 }

// Runs is the state of the second part of each backup, in which the volumes and images follow the cluster's objects.
type Runs struct {
	// Running is the cluster backup whose volumes and images are being stored, since Since. Progress describes how far that run is.
	Running  Made      `json:"running,omitzero"`
	Since    time.Time `json:"since,omitzero"`
	Progress string    `json:"progress,omitempty"`
	Last     Report    `json:"last,omitzero"`
}

// In returns r without the runs that belong to a location other than s.To.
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
	// RetryAfter is how soon the missing parts of a backup are first tried again.
	RetryAfter = 5 * time.Minute
	// LongestRetry bounds the pause between later attempts.
	LongestRetry = 2 * time.Hour
	// RunLateAfter is how long volumes and images may take.
	RunLateAfter = 6 * time.Hour
)

// RetryPause is the pause after an attempt at a volume or image has failed. It doubles with each retry, because an attempt may upload for hours.
func RetryPause(retries int) time.Duration { return min(RetryAfter<<min(retries, 8), LongestRetry) }

// Next returns the cluster backup whose volumes and images are to be stored now. A run that has begun is finished first, so that a schedule
// which is shorter than a run still gives complete backups.
func (r Runs) Next(s Settings, state State, now time.Time) (Made, bool) {
	r = r.In(s)
	switch {
	case s.To == "" || state.Last.To != s.To:
		return Made{}, false
	case r.Running.Name != "":
		return r.Running, true
	case !r.Last.Backup.Time.Equal(state.Last.Time):
		return state.Last, true
	}
	pause := RetryPause(r.Last.Retries)
	if s.Changed.After(r.Last.Finished) { // the change may have removed the cause
		pause = RetryAfter
	}
	return state.Last, (r.Last.Failed != "" || len(r.Last.With(Failed)) > 0) && now.Sub(r.Last.Finished) >= pause
}

// Problems returns the error lines about the volumes and images of the last backup.
func (r Runs) Problems(now time.Time) (found []problems.Line) {
	if r.Last.Failed != "" {
		found = append(found, problems.BackupIncomplete.Line("its manifest ("+r.Last.Failed+")"))
	} else if failed := r.Last.With(Failed); len(failed) > 0 {
		found = append(found, problems.BackupIncomplete.Line(Names(failed)))
	}
	if r.Last.Broken != "" {
		found = append(found, problems.BackupBroken.Line(r.Last.Broken))
	}
	if r.Last.Unchecked != "" {
		found = append(found, problems.BackupUnchecked.Line(r.Last.Unchecked))
	}
	if r.Running.Name != "" && now.Sub(r.Since) > RunLateAfter {
		found = append(found, problems.BackupSlow.Line(r.Since.UTC().Format("2006-01-02 15:04 UTC"), r.Progress))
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
