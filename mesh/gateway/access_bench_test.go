package gateway

import (
	"crypto/tls"
	"net/http"
	"net/http/cookiejar"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/login/logintest"
	"shoal/mesh/gateway/table"
)

// BenchmarkGuarded has wrk request 1 KiB over HTTPS, alternating between a bare rule and a rule with login, source ranges, a rate limit, a
// body limit and a header edit. It reports the median of the rounds' ratios.
func BenchmarkGuarded(b *testing.B) {
	issuer := logintest.NewIssuer(b)
	issuer.User.Store(&map[string]any{"email": "ann@a.test"})
	config := &table.Login{Issuer: issuer.URL, CA: issuer.CA(), Client: "shop", ClientSecret: "s3cret", Salt: "salt", Allow: []string{"*"}}
	certificate, pool := certificateFor(b, "shop.test")
	pool.AddCert(issuer.Certificate())
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: pool}}}
	var cookie string // of the session; the bare rule gets it too
	app := backendOf(b, said(strings.Repeat("x", 1024)))
	through := func(rule table.Rule) (rate func() float64) {
		tb, address := single(b, app, rule)
		tb.Listeners[0].Protocol, tb.Listeners[0].TLS = table.HTTPS, &table.ListenerTLS{Certificates: []string{"c"}}
		tb.Certificates = map[string]table.Certificate{"c": certificate}
		g := start(b, &table.Table{})
		g.outside = outside(netip.Addr.IsLoopback)
		apply(b, g, tb)
		response, _ := get(b, browser, "https://"+address+"/", asPage)
		if session, err := response.Request.Cookie(login.CookieName(config)); err == nil {
			cookie = session.String()
		}
		return func() float64 {
			out, err := exec.Command("wrk", "-t1", "-c32", "-d1", "-H", "Cookie: "+cookie, "https://"+address+"/").CombinedOutput()
			found := regexp.MustCompile(`Requests/sec: +([\d.]+)`).FindSubmatch(out)
			if err != nil || found == nil || strings.Contains(string(out), "Non-2xx") {
				b.Fatalf("%v: %s", err, out)
			}
			rate, _ := strconv.ParseFloat(string(found[1]), 64)
			return rate
		}
	}
	bare, protected := through(table.Rule{}), through(table.Rule{
		Access: &table.AccessPolicy{
			Login: config, Allow: []string{"10.0.0.0/8", "127.0.0.0/8"},
			Limits: &table.Limits{Name: "l", Rates: []table.Rate{{PerMinute: 6e7, Burst: 1e6}}},
		},
		MaxBody: 1 << 20, Filters: table.Filters{Response: &table.Headers{Set: []table.Header{{Name: "X-Frame-Options", Value: "DENY"}}}},
	})
	var ratios []float64
	for b.Loop() {
		ratios = append(ratios, protected()/bare())
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "×bare")
}
