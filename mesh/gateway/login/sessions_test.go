package login

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal/mesh/gateway/table"
)

// setBy returns the headers that an edit sets. The edit may be nil.
func setBy(edit *table.Headers) http.Header {
	header := http.Header{}
	if edit != nil {
		for _, h := range edit.Set {
			header.Set(h.Name, h.Value)
		}
	}
	return header
}

// TestCachedSessionEqualsItsCookie: a cached session is valid only for its host and until it expires, and each request keeps its other cookies.
func TestCachedSessionEqualsItsCookie(t *testing.T) {
	l, now := New(&table.Login{Salt: "salt"}, nil), time.Now()
	decrypted := 0
	sessions := NewSessions(l, func(edit *table.Headers) *table.Headers {
		decrypted++
		return edit
	})
	const users = 3 * cacheSlots // enough to evict each other from the cache
	for i := range users {
		name := fmt.Sprint("user-", i)
		cookie, _, _ := strings.Cut(l.cookies.seal("shop.test", l.cookies.name, user{Name: name}, time.Hour), ";")
		for _, c := range []struct {
			host, cookies string
			at            time.Time
			want          string
		}{
			{"shop.test", cookie, now, "[" + name + "] []"},
			{"shop.test", cookie, now, "[" + name + "] []"},
			{"other.test", cookie, now, "[] []"},
			{"shop.test", cookie, now.Add(2 * time.Hour), "[] []"},
			{"shop.test", cookie + "; cart=3", now, "[" + name + "] [cart=3]"},
		} {
			header := setBy(sessions.Find(&http.Request{Host: c.host, Header: http.Header{"Cookie": {c.cookies}}}, c.host, c.at))
			if got := fmt.Sprint(header["X-Forwarded-User"], header["Cookie"]); got != c.want {
				t.Fatalf("%+v: %s", c, got)
			}
		}
	}
	if decrypted != 2*users {
		t.Errorf("%d sessions were decrypted, want %d", decrypted, 2*users)
	}
}

func FuzzCookies(f *testing.F) {
	s := newSealer(&table.Login{Salt: "salt"})
	f.Add(s.seal("shop.test", s.name, user{Name: "ann"}, -time.Second))
	f.Add("a=b; " + s.name + "=AAAA;;")
	f.Fuzz(func(t *testing.T, line string) {
		r := &http.Request{Header: http.Header{"Cookie": {line}}}
		if s.open(r, "shop.test", s.name, new(user)) || strings.Contains("; "+otherCookies(r.Header), "; "+CookiePrefix) {
			t.Errorf("%q is accepted, or reaches the backend", line)
		}
	})
}
