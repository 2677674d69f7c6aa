package compose

import (
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// checkDisabled refuses what a proxy would be refused for, if only its profile leaves it out. Docker may run the project with that profile.
// convert converts the routes of the proxies.
func (c *converter) checkDisabled(proxies []proxy, convert func(c *converter, as []proxy)) {
	for _, p := range proxies {
		if p.checked || slices.Contains(c.Project.Skipped, p.Name) {
			continue
		}
		p.checked = true
		trial := *c
		trial.result = Result{}
		convert(&trial, []proxy{p})
		for _, f := range trial.result.Findings {
			if f.Severity == Refusal && strings.Contains(f.Remedy, "--skip "+p.Name) {
				c.refuseUnless(RiskUnprotected, f.Key, f.Remedy, "%s", f.Message)
			}
		}
	}
}

// checkReplacedRoutes refuses an open x-shoal.url for a service that a proxy protects, as a stage gets when it changes only its hostname.
func (c *converter) checkReplacedRoutes(s *service, traefiks, nginxes []proxy) {
	if len(s.sites) == 0 || s.shoal.BasicAuth != nil {
		return
	}
	guards, key := c.traefikGuards(s, traefiks), "labels"
	if len(guards) == 0 {
		guards, key = nginxGuards(s, nginxes), "VIRTUAL_HOST"
	}
	if len(guards) > 0 {
		slices.Sort(guards)
		c.refuseUnless(RiskUnprotected, s.key(extension+".url"), "add x-shoal.basic_auth; if the URL may be open, remove the service's "+key,
			"the URL is open to everybody, although the proxy protects the service with %s", strings.Join(slices.Compact(guards), ", "))
	}
}

var (
	// guardingMiddleware matches the options of the middlewares that can deny a client.
	guardingMiddleware = regexp.MustCompile(`^(basicauth|digestauth|forwardauth|ipallowlist|ipwhitelist|plugin)\b`)
	guardingMatcher    = regexp.MustCompile(`\b(ClientIP|Headers?(Regexp)?)\(`)
)

// traefikGuards names what may keep clients from the routers of a service.
func (c *converter) traefikGuards(s *service, proxies []proxy) (guards []string) {
	t, labels := c.readTraefik(proxies), traefikLabels(s.ServiceConfig)
	if !t.exposes(labels) {
		return nil
	}
	options, _ := traefikOptions(t.proxy)
	for name, router := range labels.sections("http.routers") {
		guards = append(guards, t.guardsAmong(router["middlewares"], map[string]bool{})...)
		if router["tls.options"] != "" {
			guards = append(guards, "the TLS options of router "+name)
		}
		if guardingMatcher.MatchString(router["rule"]) {
			guards = append(guards, "the rule of router "+name)
		}
		named := splitCommas(strings.ToLower(router["entrypoints"]))
		for point, e := range t.entryPoints {
			if slices.Contains(named, point) || len(named) == 0 && e.isDefault {
				guards = append(guards, t.guardsAmong(options["entrypoints."+point+".http.middlewares"], map[string]bool{})...)
			}
		}
		if t.checked && t.attach(&traefikRule{}, router) != nil {
			guards = append(guards, "an entry point that is not public")
		}
	}
	return guards
}

// guardsAmong names the middlewares of a list that can deny a client, or whose definition is not known.
func (t traefik) guardsAmong(list string, seen map[string]bool) (guards []string) {
	for _, name := range splitCommas(strings.ToLower(list)) {
		if name = strings.TrimSuffix(name, "@docker"); seen[name] {
			continue
		}
		seen[name] = true
		middleware := t.middlewares[name]
		if middleware == nil || slices.ContainsFunc(sortedKeys(middleware), guardingMiddleware.MatchString) {
			guards = append(guards, "the middleware "+name)
		}
		guards = append(guards, t.guardsAmong(middleware["chain.middlewares"], seen)...)
	}
	return guards
}

// nginxGuards names what may keep clients from the virtual hosts of a service.
func nginxGuards(s *service, proxies []proxy) (guards []string) {
	env := s.Environment.ToMapping()
	if env["VIRTUAL_HOST"] == "" {
		return nil
	}
	if env["NETWORK_ACCESS"] == "internal" {
		guards = append(guards, "NETWORK_ACCESS")
	}
	if value, set := s.Labels[verifyClientLabel]; set && value != "off" {
		guards = append(guards, "client certificates")
	}
	for _, p := range proxies {
		if slices.ContainsFunc(p.Volumes, func(v types.ServiceVolumeConfig) bool { return within(v.Target, "/etc/nginx/htpasswd") }) {
			guards = append(guards, "the passwords in /etc/nginx/htpasswd")
		}
	}
	return guards
}
