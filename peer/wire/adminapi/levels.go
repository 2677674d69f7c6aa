package adminapi

import (
	"net/http"

	"shoal/peer/wire/levelcheck"
)

// LevelError is the refusal of a client and a peer that are more than one release apart.
type LevelError string

// Error implements error.
func (e LevelError) Error() string { return string(e) }

// NewCommandClient is NewClient for a user's command. It refuses a peer that is more than one release apart from this binary.
func NewCommandClient(path string) *Client {
	c := NewClient(path)
	// For 0.7: it is the first release that has this route.
	check := &levelcheck.Client{KindOf: kindOf, ProbePath: emptyPath, Predates07: func(response *http.Response) bool {
		return response.StatusCode == http.StatusNotFound
	}}
	c.http.Transport = check.Wrap(c.http.Transport)
	return c
}

func kindOf(r *http.Request) levelcheck.Kind {
	switch {
	case r.Method != http.MethodGet:
		return levelcheck.Write
	case r.URL.Path == statusPath, r.URL.Path == programPath: // `peer upgrade` reads them to name all peers that are too old
		return levelcheck.Exempt
	}
	return levelcheck.Read
}
