package releaseapi

import (
	"regexp"
	"time"
)

// CommitParameter is the query parameter that carries the GitCommit of a Request, as JSON.
const CommitParameter = "commit"

// GitCommit is the commit of a revision's images, or else the one from which it was deployed. The cluster only stores it.
type GitCommit struct {
	ID string `json:"id"`
	// Time is the committer's date.
	Time time.Time `json:"time"`
	// Dirty is set if tracked files of the project differed from the commit.
	Dirty bool `json:"dirty,omitempty"`
	// Checkout is set if the revision was deployed from another commit than that of its images.
	Checkout *GitCommit `json:"checkout,omitempty"`
}

var objectID = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// IsValid reports whether the ID is a SHA-1 or SHA-256 in full. Clients pass the ID to Git.
func (c *GitCommit) IsValid() bool {
	return c != nil && objectID.MatchString(c.ID) && (c.Checkout == nil || c.Checkout.Checkout == nil && c.Checkout.IsValid())
}

// OfCheckout returns the commit from which the revision was deployed. It is nil for nil.
func (c *GitCommit) OfCheckout() *GitCommit {
	if c == nil || c.Checkout == nil {
		return c
	}
	return c.Checkout
}

// String abbreviates the commit as `git describe --dirty` does. It is empty for nil.
func (c *GitCommit) String() string {
	switch {
	case !c.IsValid():
		return ""
	case c.Dirty:
		return c.ID[:7] + "-dirty"
	}
	return c.ID[:7]
}
