package compile

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"shoal/peer/network/gateway/nginx"
)

func numbered(n int, format string) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf(format, i)
	}
	return all
}

func ingressWithPaths(namespace, annotation, value string, paths []string) string {
	for i, path := range paths {
		paths[i] = fmt.Sprintf("{path: %q, pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}", path)
	}
	return fmt.Sprintf("{kind: Service, metadata: {name: web, namespace: %s}, spec: {ports: [{port: 80}]}}\n---\n"+
		"{kind: Ingress, metadata: {name: site, namespace: %[1]s, annotations: {%q: %q}}, spec: {ingressClassName: nginx, "+
		"rules: [{host: %[1]s.test, http: {paths: [%[4]s]}}]}}", namespace, nginx.Prefix+annotation, value, strings.Join(paths, ", "))
}

// In Gloo, one route above the size limit took all routes down: https://github.com/kgateway-dev/kgateway/issues/4695
func TestBudgetsAffectOnlyTheirNamespace(t *testing.T) {
	addresses := func(n int) string { return strings.Join(numbered(n, "2001:db8::%x"), ",") }
	aliases := func(n int) string { return strings.Join(numbered(n, "a%d.test"), ",") }
	for name, c := range map[string]struct {
		annotation, value string
		paths             []string
		event             string
	}{
		"many ordinary expressions": {"use-regex", "true", numbered(2000, "/api/v1/service-%d/[0-9a-f]{32}(/|$)(.*)"), ""},
		"one large expression":      {"use-regex", "true", []string{"/(abcdefghijkl){1000}"}, "the regular expression is too large"},
		"many large expressions":    {"use-regex", "true", numbered(300, `/%d/\pL{900}`), "the expressions of a namespace"},
		"many aliases":              {"server-alias", aliases(1000), numbered(5, "/%d"), ""},
		"aliases times paths":       {"server-alias", aliases(1000), numbered(30, "/%d"), "the aliases of a namespace"},
		"a long allowlist":          {"whitelist-source-range", addresses(2000), numbered(100, "/%d"), ""},
		"an allowlist times paths":  {"whitelist-source-range", addresses(15_000), numbered(300, "/%d"), "all paths return 503"},
	} {
		cluster := objects(t, ingressWithPaths("shop", c.annotation, c.value, c.paths)+"\n---\n"+
			ingressWithPaths("bank", "use-regex", "true", []string{`/\pL{900}`}))
		cluster.Adopted = []string{"nginx"}
		r := Compile(cluster)
		problems := r.Ingresses[types.NamespacedName{Namespace: "shop", Name: "site"}].Problems
		if c.event == "" && len(problems) > 0 ||
			c.event != "" && !slices.ContainsFunc(problems, func(p Problem) bool { return strings.Contains(p.Message, c.event) }) {
			t.Errorf("%s: %.300v, want %q", name, problems, c.event)
		}
		if other := r.Ingresses[types.NamespacedName{Namespace: "bank", Name: "site"}]; len(other.Problems) > 0 || len(other.Ports) == 0 {
			t.Errorf("%s: the other namespace has %v", name, other)
		}
	}
}

func TestProtectedRouteBeyondTheLimitFailsClosed(t *testing.T) {
	r := Compile(objects(t, strings.Join([]string{gatewayClass, bankGateway, httpRoute("r", toBank+`, rules: [{
		matches: [{path: {type: RegularExpression, value: "/admin/(abcdefghijkl){1000}"}}], backendRefs: [{name: web, port: 80}],
		filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: web, port: 80}}}]}]`)}, "\n---\n")))
	served := r.Table.Listeners[0].Routes
	if len(served) != 1 || served[0].Match.Path.Value != "/admin/" || !r.Table.Rules[served[0].Rule].Access.Closed {
		t.Errorf("the routes are %+v", served)
	}
	if status := fmt.Sprint(r.Routes); !strings.Contains(status, "the regular expression is too large") {
		t.Errorf("the status is %s", status)
	}
}
