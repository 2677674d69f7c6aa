package gateway

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"shoal/internal/testkit/oidcserver"
	"shoal/mesh/gateway/table"
)

// visitWithLogin opens a site behind a login in a new browser. It returns the response, then the failures that would become events.
func visitWithLogin(t *testing.T, issuer *httptest.Server, login table.Login) string {
	t.Helper()
	certificate, pool := certificateFor(t, "shop.test")
	pool.AddCert(issuer.Certificate())
	login.Salt, login.CA = "salt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw}))
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header["X-Forwarded-User"], r.Header["X-Forwarded-Groups"])
	}), table.Rule{Access: &table.AccessPolicy{Login: &login}})
	tb.Listeners[0].Protocol, tb.Listeners[0].TLS = table.HTTPS, &table.ListenerTLS{Certificates: []string{"c"}}
	tb.Certificates = map[string]table.Certificate{"c": certificate}
	g := start(t, &table.Table{})
	g.outside = outside(netip.Addr.IsLoopback)
	apply(t, g, tb)
	jar, _ := cookiejar.New(nil)
	response, body := get(t, &http.Client{Jar: jar, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: pool},
		DialContext: func(ctx context.Context, network, to string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, strings.Replace(to, "shop.test:443", address, 1))
		},
	}}, "https://shop.test/", asPage)
	text := fmt.Sprint(response.StatusCode, " ", body)
	for _, failure := range g.loginFailures.take() {
		if _, known := tb.Rules[failure.Rule]; !known {
			t.Errorf("a failure of the unknown rule %q", failure.Rule)
		}
		text += " event: " + failure.Message
	}
	return text
}

// TestOIDCLoginAtRealProvider has a provider that serves claims from UserInfo only, as Authelia does, under an issuer URL that ends with a slash,
// as Authentik's does.
func TestOIDCLoginAtRealProvider(t *testing.T) {
	var clients []map[string]any
	for _, client := range []map[string]any{
		{"client_id": "shop"}, {"client_id": "signed", "userinfo_signed_response_alg": "RS256"}, {"client_id": "narrow", "scope": "openid email"},
		{"client_id": "post", "token_endpoint_auth_method": "client_secret_post"},
	} {
		client["client_secret"], client["redirect_uris"] = "s3cret/+=", []string{"https://shop.test" + backPath}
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
		login := table.Login{
			Issuer: provider.Issuer, Client: "shop", ClientSecret: "s3cret/+=", Scopes: []string{"email"}, Allow: []string{"ann@a.test"},
		}
		c.change(&login)
		got := visitWithLogin(t, provider.Server, login)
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
	at := newIssuer(t)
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
	at.user.Store(&map[string]any{"iss": front.URL})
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
