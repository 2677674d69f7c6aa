package gateway

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

func dumpHeaders(w http.ResponseWriter, r *http.Request) { _ = r.Header.Write(w) }

func TestIdentityHeadersNeverComeFromClient(t *testing.T) {
	var seenByAuth atomic.Value
	auth := backendOf(t, func(w http.ResponseWriter, r *http.Request) {
		seenByAuth.Store(fmt.Sprint(r.Header))
		w.Header().Set("Remote-User", "anna")
	})
	tb, address := single(t, backendOf(t, dumpHeaders), table.Rule{})
	tb.Backends["auth"] = auth
	external := table.External{URL: "http://auth/", Backend: "auth", Pass: []string{"Remote-User", "Remote_Groups", "Authorization"}}
	forward := external
	forward.Forward, forward.Ask = true, []string{"Cookie"}
	for name, policy := range map[string]*table.AccessPolicy{
		"external": {External: &external}, "forward": {External: &forward}, "any": {External: &external, Any: true, Allow: []string{"127.0.0.0/8"}},
	} {
		tb.Rules[name] = table.Rule{Access: policy, Backends: tb.Rules["r"].Backends}
		route := table.Route{Match: table.Match{Path: table.Path{Kind: table.Prefix, Value: "/" + name}}, Rule: name}
		tb.Listeners[0].Routes = append([]table.Route{route}, tb.Listeners[0].Routes...)
	}
	start(t, tb)
	for path, want := range map[string]string{
		"/external": "Remote-User: anna\r\n", "/forward": "Remote-User: anna\r\n", "/any": "", "/open": "Authorization: Bearer own\r\n",
	} {
		code, body := exchange(t, address, path, "Remote-User: forged", "remote-user: forged", "Remote_User: forged", "REMOTE.USER: forged",
			"Remote-Groups: forged", "Remote_Groups: forged", "Proxy: forged", "X.Forwarded.For: forged", "X-Forwarded-User: forged",
			"X_Own: kept", "Authorization: Bearer own", "Cookie: a=1; "+login.CookiePrefix+"1=forged", "Cookie: "+login.CookiePrefix+"2=forged; b=2")
		if code != 200 || strings.Contains(body, "forged") || !strings.Contains(body, want) || !strings.Contains(body, "Cookie: a=1; b=2\r\n") ||
			!strings.Contains(body, "X_own: kept") {
			t.Errorf("%s: %d, the backend got\n%s", path, code, body)
		}
		seen, _ := seenByAuth.Swap("").(string)
		if strings.Contains(seen, login.CookiePrefix) || strings.Contains(want, "anna") && !strings.Contains(seen, "X-Forwarded-Host:[a.test]") {
			t.Errorf("%s: the authentication service got %s", path, seen)
		}
	}
}

func TestBackendsCannotSetLoginCookies(t *testing.T) {
	tb, address := single(t, backendOf(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Set-Cookie"] = []string{login.CookiePrefix + "1=x; Secure", "own=1"}
	}), table.Rule{})
	start(t, tb)
	if response, _ := get(t, plain(t), "http://"+address); fmt.Sprint(response.Header["Set-Cookie"]) != "[own=1]" {
		t.Error(response.Header)
	}
}

func TestTrustedProxies(t *testing.T) {
	const client, https = "X-Forwarded-For: 192.0.2.7", "X-Forwarded-Proto: https"
	for name, c := range map[string]struct {
		trusted string
		headers []string
		code    int
	}{
		"a proxy that terminates TLS":          {"127.0.0.0/8", []string{client, https}, 200},
		"plain HTTP at the proxy":              {"127.0.0.0/8", []string{client, "X-Forwarded-Proto: http"}, 308},
		"two proxies":                          {"127.0.0.0/8", []string{client + ", 127.0.0.9", https + ", http"}, 200},
		"an address with a port":               {"127.0.0.0/8", []string{client + ":4711", https}, 200},
		"the client's own X-Real-IP":           {"127.0.0.0/8", []string{client, https, "X-Real-IP: 6.6.6.6"}, 200},
		"a claim in front of the real address": {"127.0.0.0/8", []string{client + ", 6.6.6.6", https}, 403},
		"the same in two header lines":         {"127.0.0.0/8", []string{client, "X-Forwarded-For: 6.6.6.6", https}, 403},
		"garbage":                              {"127.0.0.0/8", []string{client + ", unknown", https}, 403},
		"no trusted proxy":                     {"10.0.0.0/8", []string{client, https}, 308},
	} {
		tb, address := single(t, backendOf(t, dumpHeaders), table.Rule{Access: &table.AccessPolicy{Allow: []string{"192.0.2.0/24"}}})
		tb.Listeners[0].TrustedProxies, tb.Listeners[0].Routes[0].HTTPSOnly = []string{c.trusted}, true
		start(t, tb)
		code, body := exchange(t, address, "/", c.headers...)
		if code != c.code || code == 200 && !strings.Contains(body, "X-Forwarded-Port: 443\r\nX-Forwarded-Proto: https\r\nX-Real-Ip: 192.0.2.7\r\n") {
			t.Errorf("%s: %d, want %d\n%s", name, code, c.code, body)
		}
	}
}

// TestAuthURLPortIsNotTheClients: with $http_host in the URL, a port in the Host header must not select another server.
func TestAuthURLPortIsNotTheClients(t *testing.T) {
	other := backendOf(t, said("allows everything"))
	policy := &table.AccessPolicy{External: &table.External{URL: "http://$http_host/auth"}}
	tb, address := single(t, backendOf(t, said("in")), table.Rule{Access: policy})
	tb.Backends["auth"], tb.Rules["auth"] = table.Backend{Status: 401}, table.Rule{Backends: []table.BackendRef{{Backend: "auth", Weight: 1}}}
	tb.Listeners[0].Routes = []table.Route{{Match: table.Match{Path: table.Path{Kind: table.Exact, Value: "/auth"}}, Rule: "auth"}, {Rule: "r"}}
	g := start(t, &table.Table{})
	g.outside = outside(netip.Addr.IsLoopback)
	apply(t, g, tb)
	if response, _ := get(t, plain(t), "http://"+address, func(r *http.Request) { r.Host = other.Endpoints[0] }); response.StatusCode != 401 {
		t.Error(response.Status)
	}
}

func TestExternalBackendIsResolvedButNeverLoopback(t *testing.T) {
	_, port, _ := net.SplitHostPort(backendOf(t, said("outside")).Endpoints[0])
	for _, protocol := range []table.BackendProtocol{table.BackendHTTP, table.BackendH2C} {
		for want, reachable := range map[int]func(netip.Addr) bool{502: others, 200: netip.Addr.IsLoopback} {
			tb, address := single(t, table.Backend{External: "localhost:" + port, Protocol: protocol}, table.Rule{})
			g := start(t, &table.Table{})
			g.external = outsideDialer(reachable)
			apply(t, g, tb)
			if code, body := exchange(t, address, "/"); code != want {
				t.Errorf("protocol %q: %d %q, want %d", protocol, code, body, want)
			}
		}
	}
}

// TestFallbackCertificateServesFirstACMEChallenge: a redirect to HTTPS in front of the gateway must not block the first order.
func TestFallbackCertificateServesFirstACMEChallenge(t *testing.T) {
	tb, address := single(t, backendOf(t, said("in")), table.Rule{})
	tb.Listeners[0].Protocol, tb.Listeners[0].TLS = table.HTTPS, &table.ListenerTLS{}
	tb.Challenges = []table.Challenge{{Token: "t", Answer: "t.key"}}
	start(t, tb)
	client := plain(t)
	client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	if _, body := get(t, client, "https://"+address+challengePath+"t"); body != "t.key" {
		t.Errorf("got %q", body)
	}
}

// TestLoginBehindTrustedProxy: neither the login nor its callback loops where a proxy terminates TLS, also for another spelling of the path.
func TestLoginBehindTrustedProxy(t *testing.T) {
	config := &table.Login{Issuer: "https://127.0.0.1:1", Client: "c", ClientSecret: "s", Salt: "salt", Allow: []string{"*"}}
	tb, address := single(t, backendOf(t, dumpHeaders), table.Rule{})
	tb.Rules["app"] = table.Rule{Access: &table.AccessPolicy{Login: config}, Backends: tb.Rules["r"].Backends}
	tb.Listeners[0].TrustedProxies = []string{"127.0.0.0/8"}
	tb.Listeners[0].Routes = []table.Route{{Match: table.Match{Path: table.Path{Kind: table.Prefix, Value: "/app"}}, Rule: "app"}, {Rule: "r"}}
	start(t, tb)
	for target, want := range map[string]int{"/app": 401, "/APP": 401, login.CallbackPath + "?state=n/APP": 400, "/open": 200} {
		code, body := exchange(t, address, target, "X-Forwarded-Proto: https", "X-Forwarded-User: forged")
		if code != want || strings.Contains(body, "forged") {
			t.Errorf("%s: %d, want %d\n%s", target, code, want, body)
		}
	}
	if code, _ := exchange(t, address, "/app"); code != http.StatusFound {
		t.Errorf("plain HTTP: %d", code)
	}
}
