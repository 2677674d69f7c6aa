package compile

import (
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"shoal/mesh/gateway/table"
)

// challenges is the path at which ACME CAs verify a host, over plain HTTP and without credentials.
const challenges = "/.well-known/acme-challenge"

// nginxMatch makes the path match as in ingress-nginx. It returns false for an invalid regular expression, whose literal prefix
// then fails closed.
func (l *ingressPath) nginxMatch(path *networkingv1.HTTPIngressPath) bool {
	if !l.isRegexp() {
		kind := ptr.Deref(path.PathType, networkingv1.PathTypeImplementationSpecific)
		if kind == networkingv1.PathTypeImplementationSpecific && !strings.HasSuffix(l.text, "/") {
			l.match.Path = table.Path{Kind: table.Begins, Value: l.text}
		}
		return true
	}
	l.match.Path = table.Path{Kind: table.Search, Value: pathExpression(l.text)}
	budget := l.by.budgetOf(l.by.ingress.Namespace)
	err := budget.expression(l.match.Path.Value)
	if err != nil {
		l.match.Path = budget.validPath(l.match.Path)
		l.by.problem("PageClosed", "%s%.200s returns 503 for every path that begins with %.200s: unsupported regular expression: %s",
			l.host, l.text, l.match.Path.Value, err)
		if l.by.access == nil { // a protected path keeps its precedence, or a shorter open one would get its requests
			l.text = l.match.Path.Value
		}
	}
	return err == nil
}

// pathExpression returns the regular expression that ingress-nginx builds from a path.
func pathExpression(path string) string { return "(?i)^" + path }

// aliasesOf are the server aliases of a namespace's host that nothing else uses.
func (c *compiler) aliasesOf(namespace, host string) []string {
	if host == "" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.aliases[namespaceHost{namespace, host}]), func(alias string) bool { return !c.free(namespace, alias) })
}

// free reports whether no Ingress or route serves a host and no other namespace names it.
func (c *compiler) free(namespace, host string) bool {
	_, foreign := c.named.foreign(host, namespace)
	return !foreign && !c.ruled[host] && len(c.routed[host]) == 0
}

// wwwTwin is a host with "www." added or removed; "" for wildcards.
func wwwTwin(host string) string {
	if host == "" || strings.HasPrefix(host, "*") {
		return ""
	}
	if other, has := strings.CutPrefix(host, "www."); has {
		return other
	}
	return "www." + host
}

// redirects adds the redirects that apply to a whole host: app-root and from-to-www-redirect.
func (i *ingressCompiler) redirects() {
	if len(i.Closed) > 0 {
		return
	}
	name := "ingress/" + keyOf(i.ingress).String() + "/"
	add := func(host, rule string, match table.Match, to *table.Redirect) {
		i.table.Rules[name+rule] = table.Rule{Filters: table.Filters{Redirect: to}}
		l := &ingressPath{by: i, entry: entry{host: host, hsts: i.adopted}}
		l.open(match, name+rule)
	}
	for _, rule := range i.ingress.Spec.Rules {
		host := strings.ToLower(rule.Host)
		if i.AppRoot != "" {
			to := &table.Redirect{To: "$scheme://$http_host" + i.AppRoot, Status: http.StatusFound}
			add(host, "root", table.Match{Path: table.Path{Kind: table.Exact, Value: "/"}}, to)
		}
		if other := wwwTwin(host); i.FromWWW && other != "" && i.free(i.ingress.Namespace, other) {
			add(other, "www/"+host, table.Match{}, &table.Redirect{Hostname: host, Status: http.StatusPermanentRedirect})
		}
	}
}

// nginxRule builds the rule of a path from the annotations.
func (i *ingressCompiler) nginxRule(l *ingressPath, path *networkingv1.HTTPIngressPath) {
	if i.access != nil && i.access.Closed {
		i.table.Rules[l.rule] = table.Rule{Access: i.access}
		return
	}
	rule := table.Rule{Access: i.accessFor(path), MaxBody: i.MaxBody, Timeouts: i.Timeouts, NginxHeaders: i.adopted}
	rule.Filters = table.Filters{Redirect: i.Redirect, CORS: i.CORS, Response: i.responseFilter}
	if i.Redirect == nil && !strings.Contains(i.Rewrite, "://") {
		rule.Backends = []table.BackendRef{{Backend: i.annotatedBackend(i, path), Weight: 1}}
	}
	i.rewrite(&rule, l, path)
	if i.Session != nil {
		session := *i.Session
		if session.Path == "" && !l.isRegexp() {
			session.Path = path.Path
		}
		rule.Session = &session
	}
	i.table.Rules[l.rule] = rule
	if !strings.HasPrefix(path.Path, challenges) && i.Redirect == nil {
		l.redirect = ptr.Deref(i.HTTPS, i.adopted)
		// A password must not travel unencrypted while the certificate is missing.
		l.forced = i.Forced || i.Basic != nil && ptr.Deref(i.HTTPS, true) && i.hasTLSFor(l.host)
	}
}

// hasTLSFor reports whether the Ingress asks for a host to be served over HTTPS.
func (i *ingressCompiler) hasTLSFor(host string) bool {
	return i.onlyPort != httpPort && slices.ContainsFunc(i.ingress.Spec.TLS, func(tls networkingv1.IngressTLS) bool {
		return len(tls.Hosts) == 0 || slices.ContainsFunc(tls.Hosts, func(name string) bool { return covers(strings.ToLower(name), host) })
	})
}

// rewrite applies rewrite-target, upstream-vhost and x-forwarded-prefix to a rule.
func (i *ingressCompiler) rewrite(rule *table.Rule, l *ingressPath, path *networkingv1.HTTPIngressPath) {
	to := table.Rewrite{Hostname: i.hostFor(path)}
	switch {
	case !i.rewrites(path.Path):
	case strings.Contains(i.Rewrite, "://"):
		rule.Filters.Redirect = &table.Redirect{To: i.Rewrite, Status: http.StatusFound}
		rule.Backends = nil
		return
	default:
		to.Path = &table.PathEdit{Template: &i.Rewrite}
	}
	if l.match.Path.Kind == table.Search {
		to.Prefix = i.Prefix
	} else if i.Prefix != "" {
		rule.Filters.Request = &table.Headers{Set: []table.Header{{Name: "X-Forwarded-Prefix", Value: i.Prefix}}}
	}
	if to != (table.Rewrite{}) {
		rule.Filters.Rewrite = &to
	}
}

// hostFor expands upstream-vhost into the Host header for a backend. "" keeps the client's header.
func (i *ingressCompiler) hostFor(path *networkingv1.HTTPIngressPath) string {
	service := ptr.Deref(path.Backend.Service, networkingv1.IngressServiceBackend{})
	host := table.ExpandText(i.Host, func(name string) string {
		switch name {
		case "service_name":
			return service.Name
		case "namespace":
			return i.ingress.Namespace
		case "ingress_name":
			return i.ingress.Name
		case "host", "http_host":
			return "$"
		}
		return "$" + name
	})
	if host == "$" {
		return "" // $host is the client's header, which is the default
	}
	if strings.Contains(host, "$") {
		i.problem("AnnotationIgnored", "upstream-vhost: %q has an unsupported variable", i.Host)
		return ""
	}
	return host
}

// canaryKey matches a canary's path with the same path of its main Ingress.
func canaryKey(host string, path *networkingv1.HTTPIngressPath) string {
	return host + " " + string(ptr.Deref(path.PathType, networkingv1.PathTypeImplementationSpecific)) + " " + path.Path
}

// addCanary gives this canary Ingress its part of the requests of the main Ingress with the same host and path.
func (i *ingressCompiler) addCanary() {
	if _, logsIn := i.ingress.Annotations[loginAnnotation]; logsIn {
		i.problem("AnnotationIgnored", "%s: a canary has the access control of its main Ingress", loginAnnotation)
	}
	for _, rule := range i.ingress.Spec.Rules {
		for p := range pathsOf(&rule) {
			path := &rule.HTTP.Paths[p]
			host := strings.ToLower(rule.Host)
			l := i.mains[canaryKey(host, path)]
			if l == nil || l.by.ingress.Namespace != i.ingress.Namespace {
				i.problem("CanaryAlone", "the canary has no main Ingress for %s in this namespace",
					formatPath(host, matchOf(path).Path))
				continue
			}
			if l.canary {
				i.problem("Conflict", "%s has a canary already, which is older", formatPath(host, matchOf(path).Path))
				continue
			}
			l.canary = true
			i.outcome.Ports = l.by.outcome.Ports
			if main := i.table.Rules[l.rule]; len(main.Backends) > 0 {
				i.split(l, main, l.by.annotatedBackend(i, path))
			}
		}
	}
}

// split sends requests to a canary: by header, then by cookie, then by weight. A canary without ready endpoints gets none.
func (i *ingressCompiler) split(l *ingressPath, main table.Rule, canary string) {
	if to := i.table.Backends[canary]; len(to.Endpoints) == 0 && to.External == "" {
		return
	}
	c, own := i.Canary, main.Backends[0].Backend
	only := func(name, backend string, header table.Value) {
		rule := main
		rule.Backends = []table.BackendRef{{Backend: backend, Weight: 1}}
		i.table.Rules[l.rule+"/"+name] = rule
		match := l.match
		match.Headers = append(slices.Clip(match.Headers), header)
		l.open(match, l.rule+"/"+name)
	}
	switch {
	case c.Header == "":
	case c.Value != "":
		only("canary-header", canary, table.Value{Name: c.Header, Value: c.Value})
	case c.Pattern != "":
		anywhere := `(?s:.*)(?:` + c.Pattern + `)(?s:.*)`
		if err := i.budgetOf(i.ingress.Namespace).expression(anywhere); err != nil {
			i.problem("AnnotationIgnored", "canary-by-header-pattern: %s", err)
			break
		}
		only("canary-header", canary, table.Value{Name: c.Header, Value: anywhere, Regexp: true})
	default:
		only("canary-header", canary, table.Value{Name: c.Header, Value: "always"})
		only("main-header", own, table.Value{Name: c.Header, Value: "never"})
	}
	if c.Cookie != "" {
		cookie := func(value string) table.Value {
			return table.Value{Name: "Cookie", Value: `(?:.*[;,] *)?` + regexp.QuoteMeta(c.Cookie+"="+value) + `(?: *[;,].*)?`, Regexp: true}
		}
		only("canary-cookie", canary, cookie("always"))
		only("main-cookie", own, cookie("never"))
	}
	main.Backends = []table.BackendRef{{Backend: own, Weight: c.Total - c.Weight}, {Backend: canary, Weight: c.Weight}}
	i.table.Rules[l.rule] = main
}

// headersOf reads a ConfigMap of headers.
func headersOf(data map[string]string) []table.Header {
	var all []table.Header
	for _, name := range slices.Sorted(maps.Keys(data)) {
		all = append(all, table.Header{Name: name, Value: data[name]})
	}
	return all
}
