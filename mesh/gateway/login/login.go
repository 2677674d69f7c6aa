// Package login puts a site behind an OIDC login: OpenID Connect's authorization code flow with PKCE.
// https://openid.net/specs/openid-connect-core-1_0.html#CodeFlowAuth
//
// Nodes keep no state: encrypted cookies carry what the next request needs, on any node. A request passes if Sessions finds its session. Otherwise
// Login.Begin redirects the browser to the issuer, which redirects it to CallbackPath, where Login.Finish sets the session cookie.
//
// The caller routes requests. It passes each request's hostname in normal form, and a cookie is valid only for that hostname.
package login

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc"
	"golang.org/x/oauth2"
	"golang.org/x/sync/singleflight"

	"shoal/mesh/gateway/table"
)

const (
	// PathPrefix begins the paths that the gateway serves itself.
	PathPrefix = "/.shoal/"
	// CallbackPath is the redirect URI for the issuer's callback.
	CallbackPath = PathPrefix + "login"
	// LogoutPath is the path for Logout.
	LogoutPath = PathPrefix + "logout"

	// attemptLifetime is how long a user may take at the issuer.
	attemptLifetime = 15 * time.Minute
	sessionLifetime = 8 * time.Hour
	// maxReturnURI limits the URL to which a user returns after login, because that URL passes through the issuer.
	maxReturnURI = 1500
)

// Login is an OIDC client with an allow list. It is safe for concurrent use.
type Login struct {
	config    *table.Login
	cookies   sealer
	http      *http.Client
	discovery singleflight.Group
	provider  atomic.Pointer[oidc.Provider] // nil until discovery succeeds
}

// New returns a Login that reaches its issuer through transport, when it first needs to.
func New(config *table.Login, transport http.RoundTripper) *Login {
	return &Login{config: config, cookies: newSealer(config), http: &http.Client{Transport: transport, Timeout: 10 * time.Second}}
}

// issuer returns the provider's metadata. Discovery is repeated until it succeeds once.
func (l *Login) issuer() (*oidc.Provider, error) {
	if known := l.provider.Load(); known != nil {
		return known, nil
	}
	_, err, _ := l.discovery.Do("", func() (any, error) {
		found, err := oidc.NewProvider(oidc.ClientContext(context.Background(), l.http), l.config.Issuer) // kept for fetching keys
		if err != nil {
			return nil, fmt.Errorf("discovery of the issuer %s failed: %s", l.config.Issuer, withoutBody(err))
		}
		l.provider.Store(found)
		return nil, nil
	})
	return l.provider.Load(), err
}

// client is the OAuth client for the host of a request.
func (l *Login) client(issuer *oidc.Provider, r *http.Request) *oauth2.Config {
	return &oauth2.Config{
		ClientID: l.config.Client, ClientSecret: l.config.ClientSecret, Endpoint: issuer.Endpoint(),
		RedirectURL: "https://" + r.Host + CallbackPath, Scopes: append([]string{oidc.ScopeOpenID}, l.config.Scopes...),
	}
}

// user is the content of a session cookie.
type user struct {
	Name   string   `json:"n"`
	Email  string   `json:"e,omitempty"`
	Groups []string `json:"g,omitempty"` // only those on the allow list
}

// attempt is a login in progress.
type attempt struct {
	Nonce    string `json:"n"`
	Verifier string `json:"v"`
}

// Begin returns the headers of a redirect to the issuer, after which the user returns to requestURI. It fails if the issuer's discovery fails.
func (l *Login) Begin(r *http.Request, hostname, requestURI string) (http.Header, error) {
	issuer, err := l.issuer()
	if err != nil {
		return nil, err
	}
	name := l.cookies.name + attemptSuffix
	var begun attempt
	if !l.cookies.open(r, hostname, name, &begun) { // reuse an attempt, or concurrent tabs would invalidate each other
		begun = attempt{Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier()}
	}
	if len(requestURI) > maxReturnURI {
		requestURI = r.URL.EscapedPath()
	}
	location := l.client(issuer, r).AuthCodeURL(begun.Nonce+requestURI, oidc.Nonce(begun.Nonce), oauth2.S256ChallengeOption(begun.Verifier))
	return http.Header{
		"Location": {location}, "Set-Cookie": {l.cookies.seal(hostname, name, begun, attemptLifetime)}, "Cache-Control": {"no-store"},
	}, nil
}

// ReturnURL returns the path and query at which a login began, or nil if r is not an issuer's callback. The URL's route selects the Login.
func ReturnURL(r *http.Request) *url.URL {
	_, path := parseState(r)
	target, err := url.ParseRequestURI(path)
	if r.URL.Path != CallbackPath || err != nil {
		return nil
	}
	return target
}

func parseState(r *http.Request) (nonce, requestURI string) {
	nonce, rest, _ := strings.Cut(r.URL.Query().Get("state"), "/")
	return nonce, "/" + rest
}

// Finish completes a login at the issuer's callback. It sets the session cookie if the user is allowed, and writes no response.
func (l *Login) Finish(w http.ResponseWriter, r *http.Request, hostname string) *Refusal {
	nonce, _ := parseState(r)
	var begun attempt
	if !l.cookies.open(r, hostname, l.cookies.name+attemptSuffix, &begun) || begun.Nonce != nonce {
		return &Refusal{Code: http.StatusBadRequest, Text: "this login has expired or was started in another browser: open the site again"}
	}
	if query := r.URL.Query(); query.Get("error") != "" {
		text := fmt.Sprintf("the identity provider refused the login: %.50q", query.Get("error"))
		return &Refusal{http.StatusForbidden, text, fmt.Errorf("%s %.300q", text, query.Get("error_description"))}
	}
	stated, err := l.redeem(r, begun)
	if err != nil {
		return &Refusal{http.StatusBadGateway, "the identity provider did not confirm this login: open the site again", err}
	}
	known, admitted := stated.admit(l.config)
	if !admitted {
		return stated.denial(l.config, known)
	}
	w.Header().Add("Set-Cookie", l.cookies.seal(hostname, l.cookies.name, known, sessionLifetime))
	return nil
}

// Logout deletes all session cookies of a host, and reports whether there were any.
func Logout(w http.ResponseWriter, r *http.Request) bool {
	for _, cookie := range r.Cookies() {
		if strings.HasPrefix(cookie.Name, CookiePrefix) {
			http.SetCookie(w, &http.Cookie{Name: cookie.Name, Path: "/", Secure: true, MaxAge: -1})
		}
	}
	if len(w.Header()["Set-Cookie"]) == 0 {
		return false
	}
	w.Header().Set("Cache-Control", "no-store")
	http.Error(w, "You are logged out.", http.StatusOK)
	return true
}
