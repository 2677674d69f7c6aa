package page

import (
	"errors"
	"time"
)

// Link is a single-use login link for the user who requested it.
type Link struct {
	Code string `json:"code"`
	// Host is the web UI's host name, if it has one.
	Host string `json:"host,omitempty"`
}

// LinkLife is how long a link to the page can be used.
const LinkLife = 5 * time.Minute

// ErrLinkUsed is the answer to a code that opens nothing.
var ErrLinkUsed = errors.New("this link was used already, or is older than five minutes")
