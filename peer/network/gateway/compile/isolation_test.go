package compile

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"shoal/mesh/gateway/table"
	"shoal/peer/network/gateway/nginx"
)

// site is a generated Ingress or HTTPRoute with one path and a Service of its own, named after its index. The first is the oldest.
type site struct {
	Namespace, Host string
	// Kind is an Ingress class, or the Gateway of an HTTPRoute: "shared" (in the namespace infra) or "own".
	Kind string
	// Path is a literal Prefix or, with Regexp, that literal with a suffix. "default" is a default backend.
	Path, Regexp string
	Access       string // "", "basic", "auth-url", "login" or "api"
	SharedWith   string // "-" is an empty annotation
	TLS          bool
}

func (s site) route() bool { return s.Kind == "shared" || s.Kind == "own" }

func (s site) protected() bool { return s.Access != "" && s.Access != "api" }

// choices are what sites are drawn from. Narrow choices make sites collide more often.
type choices struct{ namespaces, hosts, kinds, paths, regexps, access, sharedWith string }

var scenarios = map[string]choices{
	"everything": {"red,red,blue,green", "a.test,a.test,b.test,*.test,", "shoal,nginx,shared,own", "/,/admin,/admin/pub,/api,default",
		",,,(.*),?(.*),(.*)(/|$)(.*)", ",basic,,login,auth-url,,api", ",,,,,blue,*,-"},
	"one namespace": {"red", "a.test", "shoal,nginx,own", "/,/admin,/api,/admin/pub", ",?(.*),(.*)(/|$)(.*)", ",login,basic", ""},
	"same paths":    {"red,blue", "a.test", "shoal", "/,/admin", "", ",login", "*"},
}

func (c choices) site(t *rapid.T) site {
	pick := func(label, from string) string { return rapid.SampledFrom(strings.Split(from, ",")).Draw(t, label) }
	s := site{
		Namespace: pick("namespace", c.namespaces), Host: pick("host", c.hosts), Kind: pick("kind", c.kinds), Path: pick("path", c.paths),
		Regexp: pick("regexp", c.regexps), Access: pick("access", c.access), SharedWith: pick("sharedWith", c.sharedWith),
		TLS: rapid.Bool().Draw(t, "tls"),
	}
	if s.Access == "api" {
		s.Namespace, s.Kind, s.Path, s.Regexp, s.SharedWith = "kube-system", "shoal", "/", "", ""
	}
	if s.route() && s.protected() {
		s.Access = "login"
	}
	if s.route() && s.Path == "default" {
		s.Path = "/"
	}
	if s.Path == "default" || s.Path != "/" && strings.HasPrefix(s.Regexp, "?") {
		s.Regexp = ""
	}
	return s
}

func (s site) documents(name string) []string {
	annotations := map[string]string{
		"basic":    nginx.Prefix + "auth-type: basic, " + nginx.Prefix + "auth-secret: users, ",
		"auth-url": nginx.Prefix + "auth-url: 'http://auth.infra.svc/deny', " + nginx.Prefix + "auth-response-headers: Remote-User, ",
		"login":    loginAnnotation + ": sso, ",
	}[s.Access]
	if s.SharedWith != "" {
		annotations += fmt.Sprintf("%s: %q, ", sharedWithAnnotation, strings.Trim(s.SharedWith, "-"))
	}
	if s.Regexp != "" && !s.route() {
		annotations += nginx.Prefix + "use-regex: 'true'"
	}
	meta := fmt.Sprintf("metadata: {name: %s, namespace: %s, annotations: {%s}}", name, s.Namespace, annotations)
	service := fmt.Sprintf("{kind: Service, metadata: {name: %s, namespace: %s}, spec: {ports: [{port: 80}]}}", name, s.Namespace)
	if s.route() {
		parent, kind := map[string]string{"shared": "infra", "own": s.Namespace}[s.Kind], "PathPrefix"
		if s.Regexp != "" {
			kind = "RegularExpression"
		}
		return []string{service, fmt.Sprintf("{kind: HTTPRoute, %s, spec: {parentRefs: [{name: g, namespace: %s}], hostnames: %q, "+
			"rules: [{matches: [{path: {type: %s, value: %q}}], backendRefs: [{name: %s, port: 80}]}]}}",
			meta, parent, strings.Fields(s.Host), kind, s.Path+s.Regexp, name)}
	}
	backend := fmt.Sprintf("{service: {name: %s, port: {number: 80}}}", name)
	if s.Access == "api" {
		backend = "{resource: {apiGroup: shoal.io, kind: API, name: peers}}"
	}
	spec := fmt.Sprintf("rules: [{host: %q, http: {paths: [{path: %q, pathType: Prefix, backend: %s}]}}]", s.Host, s.Path+s.Regexp, backend)
	if s.Path == "default" {
		spec = fmt.Sprintf("defaultBackend: %s, rules: [{host: %q}]", backend, s.Host)
	}
	if s.TLS {
		spec += ", tls: [{secretName: cert}]"
	}
	return []string{service, fmt.Sprintf("{kind: Ingress, %s, spec: {ingressClassName: %s, %s}}", meta, s.Kind, spec)}
}

// tenancy has what every generated cluster has: in each namespace a Gateway for ports 80 and 443, and the Secrets that sites name.
func tenancy(t *testing.T) Cluster {
	documents := []string{class, gatewayClass,
		"{kind: Service, metadata: {name: auth, namespace: infra}, spec: {ports: [{port: 80}]}}",
		"{kind: Service, metadata: {name: kubernetes, namespace: default}, spec: {ports: [{port: 443}]}}",
		"{kind: ConfigMap, metadata: {name: kube-root-ca.crt, namespace: kube-system}, data: {for: cluster}}"}
	for namespace, from := range map[string]string{"infra": "All", "red": "Same", "blue": "Same", "green": "Same", "kube-system": "Same"} {
		allowed := "allowedRoutes: {namespaces: {from: " + from + "}}"
		for _, document := range []string{
			"{kind: Gateway, metadata: {name: g}, spec: {gatewayClassName: shoal, listeners: [{name: http, port: 80, protocol: HTTP, " + allowed +
				"}, {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: cert}]}, " + allowed + "}]}}",
			"{kind: Secret, metadata: {name: cert}, stringData: {for: a.test}}",
			"{kind: Secret, metadata: {name: users}, data: {auth: " + b64("anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=") + "}}",
			fmt.Sprintf("{kind: Secret, metadata: {name: sso}, data: {issuer: %s, client-id: YQ==, client-secret: YQ==, allow: Kg==}}",
				b64("https://127.0.0.1:1")),
		} {
			documents = append(documents, of(namespace, document))
		}
	}
	cluster := objects(t, strings.Join(documents, "\n---\n"))
	cluster.Adopted = []string{"nginx"}
	return cluster
}

// mayServe is the model of host ownership: whether the backend of a site may get a request for a host.
func mayServe(sites []site, by site, host string) bool {
	var naming []site
	for _, name := range []string{host, "*." + strings.SplitN(host, ".", 2)[1], ""} {
		if naming = slices.DeleteFunc(slices.Clone(sites), func(s site) bool { return s.Host != name }); len(naming) > 0 {
			break
		}
	}
	has := func(fits func(site) bool) bool { return slices.ContainsFunc(naming, fits) }
	owner := naming[max(0, slices.IndexFunc(naming, func(s site) bool { return s.Access == "api" }))].Namespace
	lists := func(s site) bool { return s.SharedWith == "*" || s.SharedWith == by.Namespace }
	switch {
	case by.Namespace == owner || has(func(s site) bool { return s.Namespace == owner && lists(s) }):
		return true
	case has(func(s site) bool {
		return s.Namespace == owner && (s.SharedWith != "" || s.Access == "login" || s.Access == "api")
	}):
		return false
	}
	onShared := func(s site) bool { return s.Kind == "shared" }
	return has(func(s site) bool { return s.Namespace == by.Namespace || lists(s) }) ||
		has(onShared) && slices.ContainsFunc(sites, func(s site) bool { return s.Namespace == by.Namespace && onShared(s) })
}

// bypassed is the model of protection: a protected site of the same namespace and host that matches the path, and that no open site overrides.
func bypassed(sites []site, by site, path string) (site, bool) {
	under := func(s site) bool { return strings.HasPrefix(path+"/", strings.TrimSuffix(s.Path, "/")+"/") }
	for _, s := range sites {
		exempts := func(o site) bool {
			return o.Namespace == s.Namespace && o.Host == s.Host && !o.protected() && under(o) && len(o.Path) >= len(s.Path)
		}
		if s.protected() && s.Namespace == by.Namespace && s.Host == by.Host && under(s) && !slices.ContainsFunc(sites, exempts) {
			return s, true
		}
	}
	return site{}, false
}

// spellings are request targets with the path that some backend takes them for.
var spellings = map[string]string{
	"/": "/", "/x": "/x", "/admin": "/admin", "/admin/x": "/admin/x", "/admin/pub": "/admin/pub", "/api/x": "/api/x", "/ADMIN/x": "/admin/x",
	"/admin;a/x": "/admin/x", "/./api": "/api", "/admin/pub/..;/x": "/admin/x", "/x/..%2Fadmin": "/admin", "/.//api/x": "/api/x",
}

// TestTenantIsolationProperties compiles generated Ingresses and routes of several namespaces, and sends anonymous requests through a real gateway.
func TestTenantIsolationProperties(t *testing.T) {
	for name, from := range scenarios {
		t.Run(name, func(t *testing.T) { checkIsolation(t, from) })
	}
}

func checkIsolation(t *testing.T, from choices) {
	served, base := serveForNginx(t), tenancy(t)
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Backend", r.Header.Get("X-Backend"))
		if r.URL.Path == "/deny" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_ = r.Header.Write(w) // the test reads it
	}))
	defer backend.Close()
	statuses := map[int]int{}
	rapid.Check(t, func(rt *rapid.T) {
		sites := rapid.SliceOfN(rapid.Custom(from.site), 2, 7).Draw(rt, "sites")
		r := compileSites(t, rt, base, sites)
		markBackends(&r.Table, backend.Listener.Addr().String())
		served.applyTable(t, r.Table)
		for _, origin := range []string{"http://a.test", "https://a.test", "https://b.test", "http://c.test.", "http://other.example"} {
			for target, path := range spellings {
				response, body := served.anonymous(rt, origin, target)
				statuses[response.StatusCode]++
				name := response.Header.Get("X-Backend")
				if name == "" {
					continue
				}
				by := sites[max(0, slices.IndexFunc(sites, func(s site) bool { return s.Access == "api" }))]
				if n, err := strconv.Atoi(name[strings.Index(name, "/s")+2 : strings.Index(name, ":")]); err == nil {
					by = sites[n]
				}
				if !mayServe(sites, by, strings.TrimSuffix(response.Request.URL.Host, ".")) {
					rt.Fatalf("%s%s reached %+v, which neither owns nor shares the host", origin, target, by)
				}
				if skipped, is := bypassed(sites, by, path); is || by.protected() {
					rt.Fatalf("%s%s reached %+v without authentication, past %+v", origin, target, by, skipped)
				}
				trustsUser := slices.ContainsFunc(sites, func(s site) bool {
					return s.Access == "auth-url" && s.Namespace == by.Namespace && s.Host == by.Host
				})
				if strings.Contains(body, "forged") || trustsUser && strings.Contains(body, "root") {
					rt.Fatalf("%s%s reached %+v with\n%s", origin, target, by, body)
				}
			}
		}
	})
	if statuses[200] == 0 || statuses[401] == 0 || statuses[404] == 0 || statuses[500]+statuses[502]+statuses[503] > 0 {
		t.Errorf("responses by status: %v", statuses)
	}
}

// compileSites also checks that the order of the input does not matter, and that a host's owner is never refused.
func compileSites(t *testing.T, rt *rapid.T, cluster Cluster, sites []site) Result {
	var documents []string
	for n, s := range sites {
		documents = append(documents, s.documents(fmt.Sprint("s", n))...)
	}
	own := objects(t, strings.Join(documents, "\n---\n"))
	maps.Copy(cluster.Objects.(written).services, own.Objects.(written).services)
	cluster.Ingresses, cluster.HTTPRoutes = own.Ingresses, own.HTTPRoutes
	r := Compile(cluster)
	slices.Reverse(cluster.Ingresses)
	slices.Reverse(cluster.HTTPRoutes)
	if again := Compile(cluster); !reflect.DeepEqual(r.Table, again.Table) {
		rt.Fatalf("the table depends on the order of the input")
	}
	for n, s := range sites {
		stronger := func(o site) bool { return o.Host == s.Host && o.Namespace != s.Namespace }
		api := func(o site) bool { return stronger(o) && o.Access == "api" }
		key := types.NamespacedName{Namespace: s.Namespace, Name: fmt.Sprint("s", n)}
		said := fmt.Sprint(r.Ingresses[key], r.Routes[RouteKey{kindHTTP, key}])
		if owns := s.Access == "api" || !slices.ContainsFunc(sites[:n], stronger) && !slices.ContainsFunc(sites, api); owns &&
			strings.Contains(said, "not served for namespace") {
			rt.Fatalf("%+v owns its host and is told %s", s, said)
		}
	}
	return r
}

// markBackends sends all backends to one server, which learns from X-Backend which of them it stands for.
func markBackends(tb *table.Table, address string) {
	for name, b := range tb.Backends {
		if b.Status == 0 {
			tb.Backends[name] = table.Backend{Endpoints: []string{address}}
		}
	}
	for _, rule := range tb.Rules {
		for i, ref := range rule.Backends {
			rule.Backends[i].Filters.Request = &table.Headers{Set: []table.Header{{Name: "X-Backend", Value: ref.Backend}}}
		}
	}
}

// anonymous sends a request without credentials, but with forged identity headers and a login cookie.
func (s *nginxServed) anonymous(t *rapid.T, origin, target string) (*http.Response, string) {
	u, _ := url.Parse(origin)
	u.Opaque = target // sent as it is
	response, err := s.client.Do(&http.Request{Method: http.MethodGet, URL: u, Header: http.Header{
		"Cookie": {"a=b; __Host-shoal-0123=forged"}, "X-Forwarded-User": {"forged"}, "X_forwarded_email": {"forged"}, "Proxy": {"forged"},
		"X-Forwarded-For": {"forged"}, "Remote-User": {"root"}, "Remote_user": {"root"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return response, string(body)
}
