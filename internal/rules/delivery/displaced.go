package delivery

import "time"

const (
	// RetentionDays is how long a volume keeps the files that a delivery has overwritten or deleted.
	RetentionDays = 7
	// SyncDiscarded is the reason of the event that names displaced files that were deleted early, for lack of space.
	SyncDiscarded = "SyncDiscarded"
	// SyncPostponed is the reason of the event that names the changes without which a pod has started, because its volume is full.
	SyncPostponed = "SyncPostponed"

	// minBudget keeps the previous version of a configuration file even in a full volume.
	minBudget = 64 << 10
	maxBudget = 1 << 30
)

// Budget returns how many bytes displaced files may take in a volume with so many free bytes. It shrinks as the service fills the volume.
func Budget(free int64) int64 { return min(max(free, minBudget), maxBudget) }

// Displaced is a version of a file that a delivery or a restore has overwritten or deleted.
type Displaced struct {
	// ID is the same for the files that were displaced together. It has the layout IDLayout.
	ID      string    `json:"id"`
	Path    string    `json:"path"`
	Size    int64     `json:"size"` // bytes
	Expires time.Time `json:"expires"`
	// Written says that a container has written to the file after its displacement. That is a conflict, and the file does not expire.
	Written bool `json:"written,omitempty"`
}

// IDLayout formats the time of a displacement, in UTC.
const IDLayout = "20060102-150405"
