package releaseapi

import "time"

// VolumeParameter names a Compose volume for [Storage.Elsewhere], as Docker would name it.
const VolumeParameter = "volume"

// StorageParameter asks for the [Storage] of a release's namespace instead of the release, if a GET sets it to "true". The release need not exist.
const StorageParameter = "storage"

// ComposeDefaultLabel marks the StorageClass of the setting compose-storage-class.
const ComposeDefaultLabel = "shoal.io/compose-default"

// Storage is what a client needs to choose the classes of claims. Users of one namespace may read neither nodes nor classes.
type Storage struct {
	// Default is the class for new claims of Compose projects, if an administrator has chosen one.
	Default string `json:"defaultClass,omitempty"`
	// Local and Replicated name the classes of the two built-in provisioners.
	Local      []string `json:"localClasses,omitempty"`
	Replicated []string `json:"replicatedClasses,omitempty"`
	// SeveralHosts says that at least two nodes are not guests.
	SeveralHosts bool `json:"severalHosts,omitempty"`
	// Migrating names the namespace's claims whose migration is unfinished.
	Migrating []string `json:"migratingClaims,omitempty"`
	// BackedUp has the time of the data that the last backup has under the name of a claim of the namespace. The claim need not exist.
	BackedUp map[string]time.Time `json:"backedUp,omitempty"`
	// Kept has the claims that were deleted with an earlier namespace of this name, and whose volumes still exist.
	Kept map[string]KeptVolume `json:"keptVolumes,omitempty"`
	// Elsewhere lists the wanted volumes that a project in another namespace has.
	Elsewhere []string `json:"volumesElsewhere,omitempty"`
}

// KeptVolume is the volume of a claim that was deleted with its namespace.
type KeptVolume struct {
	Deleted time.Time `json:"deleted"`
	// Undo is the command that brings it back.
	Undo string `json:"undo"`
}
