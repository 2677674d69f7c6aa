package login

import (
	"net/http"
	"slices"
	"strings"
	"sync"

	"shoal/mesh/gateway/table"
)

// Anonymous clients can cause login failures, so only a few are kept until the peer collects them.
const (
	maxFailures        = 256
	maxFailuresPerRule = 4
)

// Refusal is the response to a user whose login has failed.
type Refusal struct {
	Code int
	Text string
	// Cause is for the operator. It is nil if the operator can do nothing about the failure.
	Cause error
}

// LogText is Text for an access log, unless Text may quote the callback's query.
func (r *Refusal) LogText() string {
	if r.Code == http.StatusForbidden {
		return "the login was refused"
	}
	return r.Text
}

// Failures holds the failures that the peer has not turned into events yet.
type Failures struct {
	mu      sync.Mutex
	pending []table.LoginFailure
}

// Add records why a login for a rule has failed, and returns the message. A repetition, or a failure beyond the limits, is not added.
func (f *Failures) Add(rule string, cause error) (message string, added bool) {
	const maxMessage = 900 // an event's note may have 1 KiB
	message = strings.Join(strings.Fields(cause.Error()), " ")
	failure := table.LoginFailure{Rule: rule, Message: strings.ToValidUTF8(message[:min(len(message), maxMessage)], "")}
	f.mu.Lock()
	defer f.mu.Unlock()
	sameRule := 0
	for _, other := range f.pending {
		if other.Rule == rule {
			sameRule++
		}
	}
	if len(f.pending) < maxFailures && sameRule < maxFailuresPerRule && !slices.Contains(f.pending, failure) {
		f.pending = append(f.pending, failure)
		added = true
	}
	return failure.Message, added
}

// Take returns the pending failures and forgets them.
func (f *Failures) Take() (all []table.LoginFailure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all, f.pending = f.pending, nil
	return all
}
