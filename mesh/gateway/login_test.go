package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"shoal/mesh/gateway/login/logintest"
	"shoal/mesh/gateway/table"
)

// guardedSite puts /app of two hostnames behind a login, on two nodes. browser creates a client that alternates between the nodes.
func guardedSite(t *testing.T, at *logintest.Issuer) (browser func() *http.Client, failures func() []table.LoginFailure) {
	certificate, pool := certificateFor(t, "shop.test", "other.test")
	pool.AddCert(at.Certificate())
	app := backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.RequestURI, r.Header["X-Forwarded-User"], r.Header["X-Forwarded-Groups"], r.Header["Cookie"])
	})
	var nodes []string
	var gateways []*Gateway
	for range 2 {
		tb, address := single(t, app, table.Rule{Access: &table.AccessPolicy{Login: &table.Login{
			Issuer: at.URL, Client: "shop", ClientSecret: "s3cret", Salt: "salt", Allow: []string{"ann@a.test", "@staff.test", "group:ops"},
			CA: at.CA(),
		}}})
		l := &tb.Listeners[0]
		l.Protocol, l.TLS, l.Routes[0].Match.Path = table.HTTPS, &table.ListenerTLS{Certificates: []string{"c"}},
			table.Path{Kind: table.Prefix, Value: "/app"}
		tb.Certificates = map[string]table.Certificate{"c": certificate}
		g := start(t, &table.Table{})
		g.outside = outside(netip.Addr.IsLoopback)
		apply(t, g, tb)
		nodes = append(nodes, address)
		gateways = append(gateways, g)
	}
	failures = func() []table.LoginFailure {
		return slices.Concat(gateways[0].loginFailures.Take(), gateways[1].loginFailures.Take())
	}
	return func() *http.Client {
		var turn atomic.Int32
		jar, _ := cookiejar.New(nil)
		return &http.Client{Jar: jar, Transport: &http.Transport{
			DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: pool},
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				if strings.HasSuffix(address, ".test:443") {
					address = nodes[turn.Add(1)%2]
				}
				return new(net.Dialer).DialContext(ctx, network, address)
			},
		}}
	}, failures
}

func asPage(r *http.Request) { r.Header.Set("Accept", "text/html") }

func TestLoginReturnsToItsURLOrBecomesAnEvent(t *testing.T) {
	at := logintest.NewIssuer(t)
	browser, failures := guardedSite(t, at)
	for _, c := range []struct {
		user        map[string]any
		down        bool
		want, event string
	}{
		{nil, true, "503", "discovery of the issuer"},
		{map[string]any{"groups": []string{"dev", "ops"}}, false, "200 /app/x?y=1[17] [ops] []", ""},
		{map[string]any{"email": "eve@a.test"}, false, `403 "eve@a.test" is not allowed`, "no groups claim"},
	} {
		at.User.Store(&c.user)
		at.Down.Store(c.down)
		response, body := get(t, browser(), "https://shop.test/app/x?y=1", asPage)
		if got := fmt.Sprint(response.StatusCode, " ", body); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s, want %s", got, c.want)
		}
		events := failures()
		found := len(events) == 1 && events[0].Rule == "r" && strings.Contains(events[0].Message, c.event)
		if found != (c.event != "") {
			t.Errorf("%s: events %v, want %q", c.want, events, c.event)
		}
	}
}

func TestSessions(t *testing.T) {
	at := logintest.NewIssuer(t)
	at.User.Store(&map[string]any{"email": "ann@a.test"})
	browser, _ := guardedSite(t, at)
	ann := browser()
	want := func(client *http.Client, url, want string, change ...func(*http.Request)) {
		t.Helper()
		if response, body := get(t, client, url, change...); !strings.HasPrefix(fmt.Sprint(response.StatusCode, " ", body), want) {
			t.Errorf("%s: %s %s, want %s", url, response.Status, body, want)
		}
	}
	claims := func(r *http.Request) {
		r.Header["X-Forwarded-User"], r.Header["Cookie"] = []string{"root"}, []string{"cart=3"}
	}
	want(ann, "https://shop.test/app", "401", claims)
	at.Down.Store(true)
	want(ann, "https://shop.test/app", "503 the identity provider is unreachable", asPage)
	at.Down.Store(false)
	want(ann, "https://shop.test/app", "200", asPage)
	at.Down.Store(true)
	want(ann, "https://shop.test/app", "200 /app[ann@a.test] [] [cart=3]", claims)

	cookies := ann.Jar.Cookies(&url.URL{Scheme: "https", Host: "shop.test"})
	begun := slices.IndexFunc(cookies, func(c *http.Cookie) bool { return strings.HasSuffix(c.Name, "-begun") })
	session := cookies[1-begun]
	with := func(value string) func(*http.Request) {
		return func(r *http.Request) { r.AddCookie(&http.Cookie{Name: session.Name, Value: value}) }
	}
	want(browser(), "https://shop.test/app", "200", with(session.Value))
	want(browser(), "https://other.test/app", "401", with(session.Value))
	want(browser(), "https://shop.test/app", "401", with(cookies[begun].Value))
	want(browser(), "https://shop.test/app", "401", with(session.Value[:len(session.Value)-4]))
	want(browser(), "https://shop.test/.shoal/login?code=stolen&state=N/app", "400 this login has expired")
	want(ann, "https://shop.test/.shoal/logout", "200 You are logged out")
	want(ann, "https://shop.test/app", "401")
}
