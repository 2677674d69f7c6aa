package gateway

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"shoal/mesh/gateway/table"
)

const (
	// cookiePrefix has browsers keep the cookie to HTTPS and to the one host that has set it.
	cookiePrefix  = "__Host-shoal-"
	attemptCookie = "-begun"
)

// seal makes cookies that clients can neither read nor change, nor take to another host. Any change of a log-in ends all of them.
type seal struct {
	cookie string // the name of a session's
	cipher cipher.AEAD
}

func newSeal(l *table.Login) seal {
	all, _ := json.Marshal(l) // it has texts alone
	key := sha256.Sum256(all)
	name := sha256.Sum256(key[:])
	block, _ := aes.NewCipher(key[:]) // of a size that it takes
	gcm, _ := cipher.NewGCMWithRandomNonce(block)
	return seal{cookie: cookiePrefix + hex.EncodeToString(name[:8]), cipher: gcm}
}

// content is what is sealed.
type content struct {
	Ends  int64 `json:"t"`
	Value any   `json:"v"`
}

// close returns the header Set-Cookie for a value.
func (s seal) close(r *http.Request, name string, value any, lasts time.Duration) string {
	plain, _ := json.Marshal(content{time.Now().Add(lasts).Unix(), value}) // structs of texts
	sealed := s.cipher.Seal(nil, nil, plain, []byte(name+" "+hostname(r.Host)))
	return (&http.Cookie{
		Name: name, Value: base64.RawURLEncoding.EncodeToString(sealed), Path: "/", MaxAge: int(lasts.Seconds()),
		Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
	}).String()
}

// open reads a request's cookie into a value, and reports whether there is one that counts.
func (s seal) open(r *http.Request, name string, into any) bool {
	return time.Now().Before(s.read(r, name, into))
}

// read does the same, and returns until when the cookie counts: the zero time if there is none of ours.
func (s seal) read(r *http.Request, name string, into any) (ends time.Time) {
	cookie, err := r.Cookie(name)
	if err != nil {
		return ends
	}
	sealed, err := base64.RawURLEncoding.DecodeString(cookie.Value)
	if err != nil {
		return ends
	}
	plain, err := s.cipher.Open(nil, nil, sealed, []byte(name+" "+hostname(r.Host)))
	found := content{Value: into}
	if err != nil || json.Unmarshal(plain, &found) != nil {
		return ends
	}
	return time.Unix(found.Ends, 0)
}

// othersCookies are those of a request that are for its backend, as the client has written them.
func othersCookies(r *http.Request) string {
	var kept []string
	for _, line := range r.Header["Cookie"] {
		for cookie := range strings.SplitSeq(line, ";") {
			if cookie = strings.TrimSpace(cookie); cookie != "" && !strings.HasPrefix(cookie, cookiePrefix) {
				kept = append(kept, cookie)
			}
		}
	}
	return strings.Join(kept, "; ")
}
