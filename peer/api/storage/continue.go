package storage

import (
	"encoding/base64"
	"encoding/json"
	"time"

	"shoal/consensus/store"
)

// continueAge is how long a paged list may continue at the revision of its first page. Kubernetes promises five to fifteen minutes, and its
// conformance suite waits ten for the expiry. The history itself reaches back further, and without limit in a shard where nothing changes.
const continueAge = 8 * time.Minute

// beginning is the granularity of a list's recorded start time. A list may expire that much earlier than continueAge.
const beginning = 3 * time.Minute

// pageToken is upstream's continue token with this storage's additional fields.
type pageToken struct {
	APIVersion      string `json:"v"`
	ResourceVersion int64  `json:"rv"`
	StartKey        string `json:"start"`

	// Begun is when the first page was read, rounded down to three minutes, so that lists of the same state mostly get the same token.
	Begun store.Revision `json:"begun,omitempty"`
	// After is the revision of a list that expired. The remaining pages are read at a later revision.
	After store.Revision `json:"after,omitempty"`
}

// readToken parses a token that upstream's code has already validated. An empty token gives the zero value.
func readToken(token string) (t pageToken) {
	if data, err := base64.RawURLEncoding.DecodeString(token); err == nil && len(data) > 0 {
		_ = json.Unmarshal(data, &t) // already validated
	}
	return t
}

func (t pageToken) encode() (string, error) {
	data, err := json.Marshal(t)
	return base64.RawURLEncoding.EncodeToString(data), err
}

// expired reports whether the list may no longer continue at the revision of its first page.
func (t pageToken) expired(now store.Revision) bool {
	return t.Begun > 0 && t.ResourceVersion > 0 && now.Time().Sub(t.Begun.Time()) > continueAge
}

// next adds the list's start time to the token that upstream's code has created for the page after t.
func (t pageToken) next(token string, now store.Revision) (string, error) {
	next := readToken(token)
	next.Begun = t.Begun
	if next.Begun <= 0 {
		next.Begun = store.At(now.Time().Truncate(beginning))
	}
	return next.encode()
}
