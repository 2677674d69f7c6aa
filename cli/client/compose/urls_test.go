package compose_test

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/peer/wire/releaseapi"
)

func gatewayAt(node, address string) releaseapi.Gateway {
	return releaseapi.Gateway{Node: node, Addresses: []netip.Addr{netip.MustParseAddr(address)}}
}

// withSites returns a cluster that tells how it serves URLs, by default with one node.
func withSites(sites releaseapi.Sites) compose.Cluster {
	if sites.Gateways == nil {
		sites.Gateways = []releaseapi.Gateway{gatewayAt("a", "192.0.2.1")}
	}
	return compose.Cluster{Sites: &sites}
}

func ingressesOf(result *compose.Result, namespace string) (all []networkingv1.Ingress) {
	for _, object := range result.Objects {
		if ingress, is := object.Object.(*networkingv1.Ingress); is {
			ingress.Namespace = namespace
			all = append(all, *ingress)
		}
	}
	return all
}

func hostsOf(result *compose.Result) (hosts []string) {
	for _, ingress := range ingressesOf(result, "") {
		for _, rule := range ingress.Spec.Rules {
			hosts = append(hosts, rule.Host)
		}
	}
	return hosts
}

func TestURLLists(t *testing.T) {
	rival := compose.Cluster{Ingresses: ingressesOf(example{compose: webWith("url: b.example")}.convert(t), "blog")}
	both := `Ingress/web: {spec: {rules: [{host: a.example}, {host: b.example}], tls: [{secretName: a-example-tls}, {secretName: b-example-tls}]}}`
	run(t, []example{
		{name: "a list", compose: webWith("url: [a.example, B.example]"), want: both, remarks: []string{"public at https://b.example/"}},
		{name: "commas", compose: webWith(`url: "https://a.example/, https://b.example"`), want: both},
		{name: "an unset item", compose: webWith(`url: [a.example, "${UNSET}", b.example]`), want: both},
		{name: "a comma in a path", compose: webWith(`url: "a.example/x,y"`), remarks: []string{"public at https://a.example/x,y"}},
		{
			name: "schemes and paths", compose: webWith("url: [a.example, 'http://b.example/b'], basic_auth: {user: a, password: b}"),
			refusals: []string{"send the password unencrypted"},
			want: `
Ingress/web: {spec: {rules: [{host: a.example}]}}
Ingress/web-url-*: {metadata: {annotations: {"*/auth-type": basic}}, spec: {tls: null, rules: [{http: {paths: [{path: /b}]}}]}}`,
		},
		{
			// A redirecting name needs a certificate too: https://github.com/coollabsio/coolify/issues/3899
			name: "a redirect", compose: webWith("url: [a.example, www.a.example], redirect: true, sticky: true"),
			remarks: []string{"https://www.a.example/ redirects to https://a.example/"},
			want: `
Ingress/web: {metadata: {annotations: {"*/permanent-redirect": null}}, spec: {rules: [{host: a.example}]}}
Ingress/web-redirect-*:
  metadata: {annotations: {"*/permanent-redirect": "https://a.example$request_uri", "*/permanent-redirect-code": "308", "*/affinity": null}}
  spec: {rules: [{host: www.a.example}], tls: [{secretName: www-a-example-tls}]}`,
		},
		{name: "a redirect without a URL", compose: webWith("redirect: true"), refusals: []string{"the redirect has no URL"}},
		{
			name: "a redirect to a path", compose: webWith("url: [a.example/a, b.example], redirect: true"),
			refusals: []string{"b.example cannot redirect"},
		},
		{name: "a duplicate", compose: webWith("url: [a.example, 'http://A.example/']"), refusals: []string{"http://A.example/ is listed twice"}},
		{name: "auto twice", compose: webWith("url: [auto, auto]"), refusals: []string{"auto is listed twice"}},
		{
			name: "a wildcard", compose: webWith("url: [a.example, '*.a.example']"),
			refusals: []string{"*.a.example cannot be served, because it is a wildcard"},
		},
		{
			name: "a taken name", compose: webWith("url: [a.example, b.example]"), cluster: rival,
			refusals: []string{"https://b.example/ is taken: ingress/web in namespace blog has the same URL"},
		},
		{name: "a single taken name", compose: webWith("url: b.example"), cluster: rival, remarks: []string{"will not reach this service"}},
		{
			name: "a name of another service", compose: "services: {a: {image: a, x-shoal: {url: [a.example, b.example]}}, " +
				"b: {image: a, x-shoal: {url: b.example}}}", refusals: []string{"service a has the same URL, b.example/"},
		},
		{
			name: "a preview", compose: webWith("url: [a.example, auto]"), options: asPreview("example.net", false),
			remarks: []string{"public at https://web-ns.example.net/", "public at http://web-2-ns.example.net/"},
		},
		{
			name: "a preview does not redirect", compose: webWith("url: [auto, a.example], redirect: true"), options: asPreview("example.net", true),
			want: `{Ingress/web: {spec: {tls: [{hosts: [web-ns.example.net], secretName: null}]}}, Ingress/web-*: null}`,
		},
	})
}

func TestURLsOfAnOverrideFileReplaceTheList(t *testing.T) {
	for override, want := range map[string]string{
		webWith("url: c.example"): "c.example", webWith(`"url": [c.example, "${D:-d.example}"]`): "c.example d.example",
		webWith("url: !override [c.example]"): "c.example", webWith("sticky: true"): "a.example b.example", webWith("url: !reset null"): "",
		"\ufeffservices:\r\n  web:\r\n    x-shoal:\r\n      url: # ä: staging\r\n      - c.example\r\n":         "c.example",
		"services: {web: {labels: {a: ää}, x-shoal: {url: &u c.example}}}\n---\n" + webWith("url: [e.example]"): "e.example",
	} {
		e := example{compose: webWith("url: [a.example, b.example]"), files: map[string]string{"compose.override.yaml": override}}
		if got := strings.Join(hostsOf(e.convert(t)), " "); got != want {
			t.Errorf("%q gives %q, want %q", override, got, want)
		}
	}
}

func TestAutoURL(t *testing.T) {
	auto := webWith("url: auto")
	private, public, second := gatewayAt("a", "10.0.0.1"), gatewayAt("b", "192.0.2.2"), gatewayAt("c", "192.0.2.3")
	down := public
	down.Unavailable = true
	on := func(gateways ...releaseapi.Gateway) compose.Cluster {
		return withSites(releaseapi.Sites{Gateways: gateways, ACME: true})
	}
	after := func(cluster compose.Cluster) compose.Cluster {
		cluster.OwnIngresses = ingressesOf(example{compose: auto, cluster: on(public)}.convert(t), "shop")
		return cluster
	}
	at := func(host, tls string) string {
		return fmt.Sprintf("Ingress/web: {spec: {rules: [{host: web-shop-*.%s}], tls: %s}}", host, tls)
	}
	below := withSites(releaseapi.Sites{Domain: "apps.example"})
	forbidden := compose.Cluster{Claims: []corev1.PersistentVolumeClaim{}}
	examples := []example{
		// Let's Encrypt's limit for sslip.io is often used up: https://github.com/cunnie/sslip.io/issues/110
		{name: "a public address", cluster: on(private, public), want: at("192-0-2-2.sslip.io", "null"), remarks: []string{"DNS service sslip.io"}},
		{name: "a node that is up", cluster: on(down, second), want: at("192-0-2-3.sslip.io", "null")},
		{name: "IPv6", cluster: on(gatewayAt("a", "2001:db8::1")), want: at("2001-0db8-0000-0000-0000-0000-0000-0001.sslip.io", "null")},
		{name: "a better node changes nothing", cluster: after(on(gatewayAt("d", "192.0.2.1"), down)), want: at("192-0-2-2.sslip.io", "null")},
		{
			name: "its node has left", cluster: after(on(second)), want: at("192-0-2-3.sslip.io", "null"),
			remarks: []string{"auto changes from web-shop-"},
		},
		{name: "a domain", cluster: below, want: at("apps.example", "null"), remarks: []string{"below apps.example", "public at http://web-shop-"}},
		{name: "ACME", cluster: withSites(releaseapi.Sites{Domain: "apps.example", ACME: true}), want: at("apps.example", "[{secretName: '*-tls'}]")},
		{
			name: "a wildcard certificate", want: at("apps.example", "[{secretName: null}]"),
			cluster: withSites(releaseapi.Sites{Domain: "apps.example", DefaultNames: []string{"*.apps.example"}}),
		},
		{name: "offline", want: at("auto.invalid", "null"), remarks: []string{"the cluster was not asked"}},
		{name: "no permission", cluster: forbidden, refusals: []string{"deploy with the role edit"}},
		{name: "no permission keeps the name", cluster: after(forbidden), want: at("192-0-2-2.sslip.io", "null")},
		{name: "no node", cluster: on([]releaseapi.Gateway{}...), refusals: []string{"auto needs the address of a node"}},
	}
	for i := range examples {
		examples[i].compose = auto
	}
	run(t, examples)
}

func TestAutoURLsAreDistinct(t *testing.T) {
	// sslip.io takes the first address that a name spells.
	spellsAddress := regexp.MustCompile(`\d+-\d+-\d+-\d+|--`)
	long := strings.Repeat("long", 20)
	var seen []string
	for _, c := range []struct {
		service, project, namespace string
		stage                       load.Stage
	}{
		{"a", "b-c", "", ""}, {"a-b", "c", "", ""}, {"a", "b-c", "other", ""}, {"a", "b-c", "", "staging"}, {"b", "b-c", "", ""},
		{"api-1-2-3-4", "a--b", "", ""}, {long, long + "a", "", ""}, {long, long + "b", "", ""},
	} {
		e := example{compose: fmt.Sprintf("services: {%s: {image: a, x-shoal: {url: auto}}}", c.service)}
		e.options = load.Options{Name: c.project, Stage: c.stage}
		e.files = map[string]string{"compose.staging.yaml": "services: {}"}
		project, _, err := e.load(t)
		if err != nil {
			t.Fatal(err)
		}
		result := compose.Convert(compose.Input{Project: project, Namespace: c.namespace, Cluster: withSites(releaseapi.Sites{})})
		checkResult(t, result)
		label, _, _ := strings.Cut(hostsOf(result)[0], ".")
		if slices.Contains(seen, label) || len(validation.IsDNS1123Label(label)) > 0 || spellsAddress.MatchString(label) {
			t.Errorf("%+v has the label %s, after %q", c, label, seen)
		}
		seen = append(seen, label)
	}
}

func TestPlanCallsOnlyServedURLsPublic(t *testing.T) {
	holds := func(port string) func(*compose.Input) {
		return func(in *compose.Input) { in.Cluster.Ports = map[string]string{port: "first/web-public"} }
	}
	const plain, secure = "url: 'http://a.example'", "url: a.example"
	deployed := ingressesOf(example{compose: webWith(plain)}.convert(t), "shop")
	for name, c := range map[string]struct {
		compose         string
		change          func(*compose.Input)
		want            string
		public, refused bool
	}{
		"80:80 came first": {compose: webWith(plain), change: holds("80/TCP"), want: "80/TCP is taken by Service first/web-public", refused: true},
		"443:443":          {compose: webWith(secure), change: holds("443/TCP"), want: "--allow taken-port", refused: true},
		"another port":     {compose: webWith(plain), change: holds("443/TCP"), public: true},
		"only the redirect to HTTPS is lost": {
			compose: webWith(secure), want: "a CA cannot verify", public: true,
			change: func(in *compose.Input) { holds("80/TCP")(in); in.Cluster.Sites.ACME = true },
		},
		"allowed": {
			compose: webWith(plain), want: "cannot be served", change: func(in *compose.Input) { holds("80/TCP")(in); in.MayDisplace = true },
		},
		"deployed": {
			compose: webWith(plain), want: "--allow taken-port", refused: true,
			change: func(in *compose.Input) { holds("80/TCP")(in); in.Cluster.OwnIngresses = deployed },
		},
		"a process of the host": {
			compose: webWith(plain), want: "is not served on a, where",
			change: func(in *compose.Input) { in.Cluster.Sites.Gateways[0].LostPorts = []int32{80} },
		},
		"an own host port": {
			compose: "services: {a: {image: a, x-shoal: {" + plain + "}}, z: {image: a, ports: [{target: 80, published: 80, mode: host}]}}",
			change:  func(in *compose.Input) { in.MayDisplace = true }, want: "not served on the node of z",
		},
		"no gateway": {
			compose: webWith(plain), change: func(in *compose.Input) { in.Cluster.Sites.Gateways = nil },
			want: "no node takes visitors",
		},
		"no replica":     {compose: "services: {a: {image: a, scale: 0, x-shoal: {" + plain + "}}}", want: "has no replicas"},
		"no certificate": {compose: webWith(secure), want: "no certificate yet, because acme-email is not set"},
		"ACME": {
			compose: webWith(secure), change: func(in *compose.Input) { in.Cluster.Sites.ACME = true },
			want: "acme-email is set", public: true,
		},
		"a Secret": {
			compose: webWith(secure), want: "which exists; acme-email is not set", public: true,
			change: func(in *compose.Input) { in.Cluster.Certificates["a-example-tls"] = true },
		},
		"the default certificate": {
			compose: webWith(secure), want: "default certificate covers", public: true,
			change: func(in *compose.Input) { in.Cluster.Sites.DefaultNames = []string{"*.example"} },
		},
	} {
		project, _, err := example{compose: c.compose}.load(t)
		if err != nil {
			t.Fatal(err)
		}
		in := compose.Input{Project: project, Cluster: withSites(releaseapi.Sites{})}
		in.Cluster.Certificates = map[string]bool{"a-example-tls": false}
		if c.change != nil {
			c.change(&in)
		}
		result := compose.Convert(in)
		got := fmt.Sprint(result.Findings)
		if !strings.Contains(got, c.want) || strings.Contains(got, "public at") != c.public || (result.Unserved == nil) != c.public ||
			(result.Err() != nil) != c.refused {
			t.Errorf("%s: %s", name, got)
		}
	}
}
