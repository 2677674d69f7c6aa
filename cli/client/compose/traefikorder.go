package compose

import (
	"cmp"
	"slices"
	"strings"
)

// Traefik gives a request to the router with the longest rule on its entry point. The gateway gives it to the most specific route, on both
// ports. This file finds the requests for which that difference would widen access, or lead to another service.

// traefikRule is one alternative of a router's rule.
type traefikRule struct {
	// proxyRoute has no service for a router of the proxy itself, whose requests reach no service.
	proxyRoute
	router   string
	priority int
	// http and https say on which of the public ports the router is. If it redirects, it serves nothing over HTTP.
	http, https, redirects bool
	// stripsSlash is set if the stripped prefix is the path and a slash.
	stripsSlash bool
}

// matches reports whether Traefik's rule matches a request. It compares prefixes as strings.
func (r *traefikRule) matches(host, path string) bool {
	return r.hasHost(host) && (path == r.path || r.match != exactly && strings.HasPrefix(path, r.path))
}

func (r *traefikRule) covers(other *traefikRule) bool {
	return (r.match != exactly || other.match == exactly) &&
		!slices.ContainsFunc(other.hosts, func(host string) bool { return !r.matches(host, other.path) })
}

// matchCharacters makes a prefix match as a string, so that its login or redirect is not left to a shorter prefix. Stripping /api from
// /apiadmin leads past a login for /api/admin, so a route that strips does so only behind a restriction of its own, and where Traefik does.
func (r *traefikRule) matchCharacters() {
	if r.match == bySegments && (!r.strip || r.isRestricted() && !r.stripsSlash) {
		r.match = byCharacters
	}
}

// servedRules returns the rules that become Ingresses, and completes their routes.
func (c *converter) servedRules(rules []*traefikRule) []*traefikRule {
	var served, idle []*traefikRule
	for _, r := range rules {
		if r.service == nil {
			continue
		}
		r.tlsOnly = !r.http || r.redirects
		for _, other := range rules {
			if !other.redirects || !other.http || !other.covers(r) {
				continue
			}
			r.tlsOnly = r.tlsOnly || other.priority >= r.priority
			if other.path == r.path {
				r.matchCharacters()
			}
		}
		if r.isRestricted() {
			r.matchCharacters()
		}
		// A route without a hostname has no certificate, so it stays on HTTP if it may.
		r.tls = r.tlsOnly || r.tls && !slices.Contains(r.hosts, "")
		if r.tlsOnly && !r.https {
			idle = append(idle, r)
		} else {
			served = append(served, r)
		}
	}
	served = withoutTwins(served)
	for _, r := range idle {
		if !slices.ContainsFunc(served, func(other *traefikRule) bool { return other.https && other.overlaps(r.route) }) {
			c.refuseRoutes(r.key, "remove the router, or give it TLS on port 443",
				"router %s is redirected to HTTPS, where no router serves it", r.router)
		}
	}
	return served
}

// withoutTwins removes a service's rule for HTTP if one for HTTPS has the same hosts and path: an Ingress is on both ports.
func withoutTwins(rules []*traefikRule) []*traefikRule {
	for i := 0; i < len(rules); i++ {
		r := rules[i]
		j := slices.IndexFunc(rules, func(twin *traefikRule) bool {
			return twin != r && twin.tls && twin.service == r.service && slices.Equal(twin.hosts, r.hosts) && twin.path == r.path &&
				(twin.match == exactly) == (r.match == exactly) && (!r.tls || twin.portText == r.portText && twin.isAsStrictAs(r.route))
		})
		if j < 0 {
			continue
		}
		twin := rules[j]
		twin.tlsOnly = twin.tlsOnly && (r.tlsOnly || !twin.isAsStrictAs(r.route))
		if r.match == byCharacters {
			twin.matchCharacters()
		}
		rules = slices.Delete(rules, i, i+1)
		i--
	}
	return rules
}

// compareWithTraefik tries one request of each kind that the rules tell apart.
func (c *converter) compareWithTraefik(rules, served []*traefikRule) {
	hosts := map[string]bool{}
	for _, r := range rules {
		for _, host := range r.hosts {
			hosts[host] = true
		}
	}
	for _, host := range sortedKeys(hosts) {
		ofOtherHost := func(r *traefikRule) bool { return !r.hasHost(host) }
		theirs, ours := slices.DeleteFunc(slices.Clone(rules), ofOtherHost), slices.DeleteFunc(slices.Clone(served), ofOtherHost)
		slices.SortStableFunc(ours, func(a, b *traefikRule) int { return compareSpecificity(b.route, a.route) })
		for _, r := range theirs {
			const other = "\x00" // in no rule
			for _, path := range []string{r.path, r.path + other, r.path + "/" + other} {
				if i := slices.IndexFunc(ours, func(r *traefikRule) bool { return r.serves(path) }); i >= 0 {
					c.compareRequest(theirs, ours[i], host, path)
				}
			}
		}
	}
}

const orderRemedy = "give both routers the same hostnames and entry points, so that the longer path has the longer rule"

// compareRequest refuses a route that serves a request to more clients than Traefik, or over plain HTTP where Traefik does not. It also refuses
// one whose own path Traefik gives to another service.
func (c *converter) compareRequest(rules []*traefikRule, ours *traefikRule, host, path string) {
	overHTTP := winners(rules, func(r *traefikRule) bool { return r.http && r.matches(host, path) })
	overHTTPS := winners(rules, func(r *traefikRule) bool { return r.https && r.matches(host, path) })
	stricter := func(list []*traefikRule, plain bool) *traefikRule {
		for _, r := range list {
			if r.service == nil || plain && r.redirects || !ours.isAsStrictAs(r.route) {
				return r
			}
		}
		return nil
	}
	plainGuard, secureGuard := stricter(overHTTP, true), stricter(overHTTPS, false)
	plainOK, secureOK := len(overHTTP) > 0 && plainGuard == nil, len(overHTTPS) > 0 && secureGuard == nil
	if plainOK || ours.tlsOnly && secureOK {
		if all := slices.Concat(overHTTP, overHTTPS); path == ours.path &&
			!slices.ContainsFunc(all, func(r *traefikRule) bool { return r.service == ours.service }) {
			c.refuseRoutes(ours.key, "remove the router, or "+orderRemedy,
				"router %s would get its requests, although Traefik prefers the longer rule of router %s", ours.router, all[0].router)
		}
		return
	}
	guard := cmp.Or(plainGuard, secureGuard, ours)
	if ours.tlsOnly {
		guard = cmp.Or(secureGuard, guard)
	}
	remedy := orderRemedy
	if guard.service == nil {
		remedy = "remove the router " + guard.router + " from the proxy's labels, or restrict the service's router in the same way"
	}
	c.refuseRoutes(IngressKey, remedy, "router %s would serve requests that Traefik gives to the stricter router %s", ours.router, guard.router)
}

// winners returns the matching rules of the highest priority. Traefik's choice among them is not defined.
func winners(rules []*traefikRule, matches func(*traefikRule) bool) (best []*traefikRule) {
	for _, r := range rules {
		switch {
		case !matches(r):
		case len(best) == 0 || r.priority > best[0].priority:
			best = []*traefikRule{r}
		case r.priority == best[0].priority:
			best = append(best, r)
		}
	}
	return best
}
