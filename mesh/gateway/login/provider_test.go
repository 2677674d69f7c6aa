package login

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"shoal/internal/testkit/oidcserver"
	"shoal/mesh/gateway/login/logintest"
	"shoal/mesh/gateway/table"
)

// site serves a page behind a login as the gateway does. The page shows the user's name and groups.
func site(l *Login, failures *Failures) http.HandlerFunc {
	sessions := NewSessions(l, func(edit *table.Headers) *table.Headers { return edit })
	return func(w http.ResponseWriter, r *http.Request) {
		if target := ReturnURL(r); target != nil {
			refused := l.Finish(w, r, r.Host)
			if refused == nil {
				http.Redirect(w, r, target.RequestURI(), http.StatusFound)
				return
			}
			if refused.Cause != nil {
				failures.Add("rule", refused.Cause)
			}
			http.Error(w, refused.Text, refused.Code)
		} else if edit := sessions.Find(r, r.Host, time.Now()); edit != nil {
			fmt.Fprint(w, setBy(edit)["X-Forwarded-User"], setBy(edit)["X-Forwarded-Groups"])
		} else if redirect, err := l.Begin(r, r.Host, r.RequestURI); err != nil {
			failures.Add("rule", err)
			w.WriteHeader(http.StatusServiceUnavailable)
		} else {
			maps.Copy(w.Header(), redirect)
			w.WriteHeader(http.StatusFound)
		}
	}
}

// visitWithLogin opens a site in a new browser. It returns the response, then the failures that would become events.
func visitWithLogin(t *testing.T, issuer *httptest.Server, config table.Login) string {
	t.Helper()
	var failures Failures
	server := httptest.NewTLSServer(site(New(&config, issuer.Client().Transport), &failures))
	defer server.Close()
	jar, _ := cookiejar.New(nil)
	pool := x509.NewCertPool()
	pool.AddCert(server.Certificate())
	pool.AddCert(issuer.Certificate())
	browser := &http.Client{Jar: jar, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"},
		DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, strings.Replace(to, "shop.test:443", server.Listener.Addr().String(), 1))
		},
	}}
	response, err := browser.Get("https://shop.test/")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprint(response.StatusCode, " ", string(body))
	for _, failure := range failures.Take() {
		text += " event: " + failure.Message
	}
	return text
}

func TestAllowListAndIDTokenChecks(t *testing.T) {
	at := logintest.NewIssuer(t)
	config := table.Login{Issuer: at.URL, Client: "shop", ClientSecret: "s3cret", Allow: []string{"ann@a.test", "@staff.test", "group:ops"}}
	for name, test := range map[string]struct {
		user map[string]any
		want string
	}{
		"by address":            {map[string]any{"email": "Ann@a.test", "email_verified": true}, "200 [Ann@a.test] []"},
		"by domain":             {map[string]any{"email": "bob@staff.test"}, "200 [bob@staff.test] []"},
		"by group":              {map[string]any{"groups": []string{"dev", "ops"}}, "200 [17] [ops]"},
		"another user":          {map[string]any{"email": "eve@notstaff.test", "groups": "dev"}, `403 "eve@notstaff.test" is not allowed`},
		"an unverified address": {map[string]any{"email": "ann@a.test", "email_verified": "false"}, `403 "17" is not allowed`},
		"a name of two lines":   {map[string]any{"email": "x\r\nA: b@staff.test"}, "403"},
		"another audience":      {map[string]any{"email": "ann@a.test", "aud": "bank"}, "502"},
		"another nonce":         {map[string]any{"email": "ann@a.test", "nonce": "old"}, "502"},
		"an expired token":      {map[string]any{"email": "ann@a.test", "exp": 1}, "502"},
	} {
		at.User.Store(&test.user)
		if got := visitWithLogin(t, at.Server, config); !strings.HasPrefix(got, test.want) {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
	}
}

// TestOIDCLoginAtRealProvider has a provider that serves claims from UserInfo only, as Authelia does, under an issuer URL that ends with a slash,
// as Authentik's does.
func TestOIDCLoginAtRealProvider(t *testing.T) {
	var clients []map[string]any
	for _, client := range []map[string]any{
		{"client_id": "shop"}, {"client_id": "signed", "userinfo_signed_response_alg": "RS256"}, {"client_id": "narrow", "scope": "openid email"},
		{"client_id": "post", "token_endpoint_auth_method": "client_secret_post"},
	} {
		client["client_secret"], client["redirect_uris"] = "s3cret/+=", []string{"https://shop.test" + CallbackPath}
		clients = append(clients, client)
	}
	provider := oidcserver.Start(t, oidcserver.Options{Clients: clients, TrailingSlash: true})
	const unverified = true
	for _, c := range []struct {
		name       string
		unverified bool
		change     func(*table.Login)
		want       []string
	}{
		{"address from UserInfo", false, func(*table.Login) {}, []string{"200 [ann@a.test] []"}},
		{"signed UserInfo", false, func(l *table.Login) { l.Client = "signed" }, []string{"200 [ann@a.test]"}},
		{"secret in the form", false, func(l *table.Login) { l.Client = "post" }, []string{"200 [ann@a.test]"}},
		{"group", false, func(l *table.Login) { l.Allow, l.Scopes = []string{"group:/ops"}, []string{"groups"} }, []string{"200 [17] [/ops]"}},
		{"group without its scope", false, func(l *table.Login) { l.Allow = []string{"group:/ops"} },
			[]string{"403", "event:", "add groups to scopes"}},
		{"group by another name", false, func(l *table.Login) { l.Allow, l.Scopes = []string{"group:ops"}, []string{"groups"} },
			[]string{"403", "event:", `groups are ["/ops"]`}},
		{"unverified address", unverified, func(*table.Login) {}, []string{"403", "has not verified", "event:", "allow-unverified-email"}},
		{"unverified address, allowed", unverified, func(l *table.Login) { l.AllowUnverifiedEmail = true }, []string{"200 [ann@a.test]"}},
		{"issuer without its slash", false, func(l *table.Login) { l.Issuer = provider.URL }, []string{"503", "event:", `got "` + provider.Issuer}},
		{"wrong secret", false, func(l *table.Login) { l.ClientSecret = "wrong" }, []string{"502", "event:", "invalid_client"}},
		{"forbidden scope", false, func(l *table.Login) { l.Client, l.Scopes = "narrow", []string{"groups"} },
			[]string{"403", "event:", "invalid_scope"}},
	} {
		provider.SetUser(map[string]any{"sub": "17", "email": "ann@a.test", "email_verified": !c.unverified, "groups": []string{"/ops"}})
		config := table.Login{
			Issuer: provider.Issuer, Client: "shop", ClientSecret: "s3cret/+=", Scopes: []string{"email"}, Allow: []string{"ann@a.test"},
		}
		c.change(&config)
		got := visitWithLogin(t, provider.Server, config)
		rest := got
		for _, want := range c.want {
			var found bool
			if _, rest, found = strings.Cut(rest, want); !found {
				t.Errorf("%s: no %q in %s", c.name, want, got)
				break
			}
		}
	}
}

// TestOIDCFaultyIssuer: UserInfo of another subject is ignored, and no event quotes the response of a URL that the issuer names.
func TestOIDCFaultyIssuer(t *testing.T) {
	at := logintest.NewIssuer(t)
	var path string
	var respond http.HandlerFunc
	sound := at.Config.Handler
	front := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch w.Header().Set("Content-Type", "application/json"); {
		case r.URL.Path == path:
			respond(w, r)
		case strings.HasPrefix(r.URL.Path, "/.well-known/"):
			fmt.Fprintf(w, `{"issuer": "https://%s", "authorization_endpoint": "https://%[1]s/ask", "token_endpoint": "https://%[1]s/token",
				"jwks_uri": "https://%[1]s/keys", "userinfo_endpoint": "https://%[1]s/me",
				"id_token_signing_alg_values_supported": ["ES256"]}`, r.Host)
		default:
			sound.ServeHTTP(w, r)
		}
	}))
	defer front.Close()
	at.User.Store(&map[string]any{"iss": front.URL})
	for _, c := range []struct {
		path       string
		status     int
		body, want string
	}{
		{"/me", 200, `{"sub": "18", "email": "ann@a.test"}`, "its sub differs"},
		{"/me", 403, "private", "UserInfo failed: HTTP status 403"},
		{"/keys", 200, "private", "failed to decode keys"},
		{"/keys", 403, "private", "get keys failed: 403"},
		{"/token", 403, "private", "HTTP status 403"},
		{"/.well-known/openid-configuration", 404, "private", "HTTP status 404"},
	} {
		path, respond = c.path, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(c.status); fmt.Fprint(w, c.body) }
		got := visitWithLogin(t, front, table.Login{Issuer: front.URL, Client: "shop", ClientSecret: "s3cret", Allow: []string{"ann@a.test"}})
		if strings.HasPrefix(got, "200") || !strings.Contains(got, c.want) || strings.Contains(got, "private") {
			t.Errorf("%s: %s, want %q", c.path, got, c.want)
		}
	}
}
