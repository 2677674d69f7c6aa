package gateway

import (
	"hash/maphash"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	// admittedPlaces is how many clients of a log-in are remembered, and longestCookies how much of each: a megabyte at most.
	admittedPlaces = 256
	longestCookies = 4 << 10
)

// admitted remembers what the cookies of recent requests have said: to open them takes a twentieth of a request's time, and a browser sends the
// same ones again and again. Only those with a session that counts are here. A client takes the place of another.
type admitted struct {
	places [admittedPlaces]atomic.Pointer[admission]
}

// admission is a session at a host, and what is changed in its requests.
type admission struct {
	hash          uint64
	host, cookies string
	ends          time.Time
	edit          *headers
}

var admittedSeed = maphash.MakeSeed()

// find returns the edit for a request whose session is known and has not ended, or nil.
func (a *admitted) find(r *http.Request, now time.Time) *headers {
	lines := r.Header["Cookie"]
	if len(lines) != 1 { // clients of HTTP/1 send one line, and the server of HTTP/2 joins them
		return nil
	}
	hash := maphash.String(admittedSeed, lines[0])
	// By the hash first, so that the time of the comparison says nothing about another's cookie.
	known := a.places[hash%admittedPlaces].Load()
	if known == nil || known.hash != hash || known.cookies != lines[0] || known.host != r.Host || !now.Before(known.ends) {
		return nil
	}
	return known.edit
}

// note remembers a request whose session counts until it ends.
func (a *admitted) note(r *http.Request, ends time.Time, edit *headers) {
	if lines := r.Header["Cookie"]; len(lines) == 1 && len(r.Host)+len(lines[0]) <= longestCookies {
		hash := maphash.String(admittedSeed, lines[0])
		a.places[hash%admittedPlaces].Store(&admission{hash, r.Host, lines[0], ends, edit})
	}
}
