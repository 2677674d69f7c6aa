package login

import (
	"hash/maphash"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"shoal/mesh/gateway/table"
)

const (
	// cacheSlots is the number of sessions cached per login, and maxCachedBytes the size limit of one entry: at most 1 MiB together.
	cacheSlots     = 256
	maxCachedBytes = 4 << 10
)

var cacheSeed = maphash.MakeSeed()

// Sessions finds the session of a request, and returns the header edit that names the user to the backend. E is the caller's form of that edit.
//
// It caches the valid sessions of recent requests, because decryption takes a twentieth of a request's time, and a browser sends the same cookies
// with every request. A new entry overwrites the entry in its slot.
type Sessions[E any] struct {
	cookies sealer
	compile func(*table.Headers) *E
	slots   [cacheSlots]atomic.Pointer[session[E]]
}

// session is a cache entry.
type session[E any] struct {
	hash          uint64
	host, cookies string
	expires       time.Time
	edit          *E
}

// NewSessions returns the sessions of a login. compile is called once for each cache entry.
func NewSessions[E any](l *Login, compile func(*table.Headers) *E) *Sessions[E] {
	return &Sessions[E]{cookies: l.cookies, compile: compile}
}

// Find returns the edit for a request, or nil if the request has no valid session.
func (s *Sessions[E]) Find(r *http.Request, hostname string, now time.Time) *E {
	if edit := s.cached(r, now); edit != nil {
		return edit
	}
	var u user
	expires := s.cookies.read(r, hostname, s.cookies.name, &u)
	if !now.Before(expires) {
		return nil
	}
	edit := s.compile(u.headers(r))
	if lines := r.Header["Cookie"]; len(lines) == 1 && len(r.Host)+len(lines[0]) <= maxCachedBytes {
		hash := maphash.String(cacheSeed, lines[0])
		s.slots[hash%cacheSlots].Store(&session[E]{hash, r.Host, lines[0], expires, edit})
	}
	return edit
}

func (s *Sessions[E]) cached(r *http.Request, now time.Time) *E {
	lines := r.Header["Cookie"]
	if len(lines) != 1 { // HTTP/1 clients send one line, and the HTTP/2 server joins several
		return nil
	}
	hash := maphash.String(cacheSeed, lines[0])
	// Compare the hash first, so that the timing reveals nothing about another client's cookie.
	entry := s.slots[hash%cacheSlots].Load()
	if entry == nil || entry.hash != hash || entry.cookies != lines[0] || entry.host != r.Host || !now.Before(entry.expires) {
		return nil
	}
	return entry.edit
}

// headers replaces the identity headers of a request, and removes the login's cookies from it.
func (u user) headers(r *http.Request) *table.Headers {
	edit := &table.Headers{}
	for _, h := range []table.Header{
		{Name: "X-Forwarded-User", Value: u.Name}, {Name: "X-Forwarded-Email", Value: u.Email},
		{Name: "X-Forwarded-Groups", Value: strings.Join(u.Groups, ",")}, {Name: "Cookie", Value: otherCookies(r.Header)},
	} {
		if h.Value == "" {
			edit.Remove = append(edit.Remove, h.Name)
		} else {
			edit.Set = append(edit.Set, h)
		}
	}
	return edit
}
