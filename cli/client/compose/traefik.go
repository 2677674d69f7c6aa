package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/internal/warning"
)

// labelSet has Traefik's labels or options without their prefix. Traefik ignores the case of their names.
type labelSet map[string]string

func traefikLabels(service types.ServiceConfig) labelSet {
	all := labelSet{}
	for _, labels := range []map[string]string{cmp.Or(service.Deploy, &types.DeployConfig{}).Labels, service.Labels} {
		for _, name := range sortedKeys(labels) {
			rest, is := strings.CutPrefix(strings.ToLower(name), "traefik.")
			switch {
			case is && strings.HasSuffix(rest, ".rule"): // its length is its priority
				all[rest] = labels[name]
			case is:
				all[rest] = strings.TrimSpace(labels[name])
			}
		}
	}
	return all
}

// sections returns the labels below "PREFIX.NAME.", by NAME.
func (l labelSet) sections(prefix string) map[string]labelSet {
	all := map[string]labelSet{}
	for name, value := range l {
		if rest, is := strings.CutPrefix(name, prefix+"."); is {
			section, option, _ := strings.Cut(rest, ".")
			if all[section] == nil {
				all[section] = labelSet{}
			}
			all[section][option] = value
		}
	}
	return all
}

// enables reports whether a group of options, such as tls, is on: by one of its options, or by any value but false.
func (l labelSet) enables(group string) bool {
	value, set := l[group]
	on, err := strconv.ParseBool(value)
	return set && (on || err != nil) || len(l.sections(group)) > 0
}

// traefik is what all services of a project, deployed or not, tell Traefik.
type traefik struct {
	proxy
	exposedByDefault bool
	// logsAll is set if its access log has every request of the routers that do not opt out.
	logsAll     bool
	entryPoints map[string]entryPoint
	// middlewares has nil for one that services define differently.
	middlewares map[string]labelSet
}

func (c *converter) readTraefik(proxies []proxy) traefik {
	t := traefik{exposedByDefault: true, middlewares: map[string]labelSet{}}
	options := labelSet{}
	for _, t.proxy = range proxies {
		own, _ := traefikOptions(t.proxy)
		maps.Copy(options, own)
	}
	for name, value := range options {
		t.exposedByDefault = t.exposedByDefault && (!strings.HasSuffix(name, ".exposedbydefault") || isTrue(value))
	}
	t.entryPoints = entryPointsOf(t.proxy, options)
	t.logsAll = options.enables("accesslog") && !options.enables("accesslog.filters")
	// A disabled service's definition counts only if no service that runs in Docker has one, as with a profile for each environment.
	all := c.Project.AllServices()
	for _, running := range []bool{false, true} {
		defined := map[string]labelSet{}
		for _, name := range sortedKeys(all) {
			if _, enabled := c.Project.Services[name]; running != (enabled || slices.Contains(c.Project.Proxies, name)) {
				continue
			}
			for name, middleware := range traefikLabels(all[name]).sections("http.middlewares") {
				if other, twice := defined[name]; twice && !maps.Equal(other, middleware) {
					middleware = nil
				}
				defined[name] = middleware
			}
		}
		maps.Copy(t.middlewares, defined)
	}
	return t
}

// exposes reports whether Traefik reads a container's labels. It skips a container whose traefik.enable is no boolean.
func (t traefik) exposes(labels labelSet) bool {
	value, set := labels["enable"]
	return isTrue(value) || !set && t.exposedByDefault
}

// traefikRoutes converts the routers of services. Whatever could restrict access and has no equivalent is refused.
func (c *converter) traefikRoutes(proxies []proxy, services []*service) (routes []*proxyRoute) {
	t := c.readTraefik(proxies)
	services = slices.DeleteFunc(slices.Clone(services), func(s *service) bool { return !t.exposes(traefikLabels(s.ServiceConfig)) })
	if len(services) == 0 {
		return nil
	}
	c.noteUnchecked(proxies, "Traefik")
	if t.checked && len(proxies) > 1 {
		c.refuseRoutes(IngressKey, "leave out the one that is not public with --skip, and its services too",
			"%s and %s are both Traefik, and may differ in who reaches them", proxies[0].Name, t.Name)
	} else if t.checked {
		c.checkTraefik(t.proxy)
	}
	rules := c.proxyRules(t)
	for _, s := range services {
		rules = append(rules, c.serviceRules(t, s)...)
	}
	served := c.servedRules(rules)
	c.compareWithTraefik(rules, served)
	for _, r := range served {
		routes = append(routes, &r.proxyRoute)
	}
	return routes
}

// proxyRules returns the redirects of the entry points, and the routers in the proxy's own labels. Both take requests from the services.
func (c *converter) proxyRules(t traefik) (rules []*traefikRule) {
	for _, name := range sortedKeys(t.entryPoints) {
		if e := t.entryPoints[name]; e.port == httpPort && e.redirect != 0 {
			rules = append(rules, &traefikRule{
				proxyRoute: proxyRoute{route: everything}, router: name, priority: e.redirect, http: true, redirects: true,
			})
		}
	}
	labels := traefikLabels(t.ServiceConfig)
	if c.byName[t.Name] != nil || !t.exposes(labels) {
		return rules
	}
	if t.checked && labels.enables("tcp") {
		c.refuseOpaque(t.proxy, []string{"the labels traefik.tcp"})
	}
	routers := labels.sections("http.routers")
	for _, name := range sortedKeys(routers) {
		for _, r := range t.parseOwnRouter(name, routers[name]) {
			if t.checked || r.redirects {
				rules = append(rules, r)
			}
		}
	}
	return rules
}

// parseOwnRouter parses a router of the proxy. One that is not understood is taken to deny every request that it could match.
func (t traefik) parseOwnRouter(name string, router labelSet) []*traefikRule {
	if service := strings.ToLower(router["service"]); strings.HasSuffix(service, "@internal") && service != "noop@internal" {
		return nil // the dashboard, or metrics
	}
	priority, _ := strconv.Atoi(router["priority"]) // 0 is the default
	delete(router, "priority")
	rules, err := t.parseRouter(name, router)
	if err != nil {
		routes, err := parseTraefikRule(router["rule"])
		if err != nil {
			routes = []route{everything}
		}
		for _, alternative := range routes {
			r := &traefikRule{proxyRoute: proxyRoute{route: alternative}, router: name}
			if t.attach(r, router) == nil && router["rule"] != "" { // the default rule is the container's name
				rules = append(rules, r)
			}
		}
	}
	for _, r := range rules {
		r.priority = cmp.Or(priority, len(router["rule"]))
		r.https = r.https && (r.tls || !r.redirects)
	}
	return rules
}

var everything = route{hosts: []string{""}, path: "/"}

func (c *converter) serviceRules(t traefik, s *service) (rules []*traefikRule) {
	const remedy = "remove the label, or write the Ingress as a manifest"
	labels, key := traefikLabels(s.ServiceConfig), s.key("labels")
	for name := range labels {
		if !understoodLabel.MatchString(name) {
			c.refuseRoutes(key, remedy, "traefik.%s has no equivalent", name)
		}
	}
	routers := labels.sections("http.routers")
	if len(routers) == 0 {
		c.warn(warning.Unavailable, key, "the service is not public, because no router has a rule for it")
	}
	for _, name := range sortedKeys(routers) {
		found, err := t.parseRouter(name, routers[name])
		if err == nil {
			err = addBackend(found, s, routers[name]["service"], labels.sections("http.services"))
		}
		switch {
		case errors.As(err, new(privateError)) && t.checked:
			c.refuseRoutes(key, "if the route may be public on every node, publish that port, or leave the proxy out with --skip "+t.Name,
				"router %s: %v", name, err)
		case err != nil:
			c.refuseRoutes(key, remedy, "router %s: %v", name, err)
		default:
			for i, r := range found {
				r.name = Name(fmt.Sprintf("%s-%s-%d", s.name, name, i+1))
				r.service = s
				r.key = key
			}
			rules = append(rules, found...)
		}
	}
	return rules
}

// understoodLabel leaves out a misspelt section, for which Traefik ignores the whole container.
var understoodLabel = regexp.MustCompile(`^(enable$|(docker|swarm|http\.(routers|services|middlewares))\.)`)

// parseRouter returns a rule for each alternative of the router's.
func (t traefik) parseRouter(name string, router labelSet) (rules []*traefikRule, err error) {
	for _, option := range sortedKeys(router) {
		if !slices.Contains([]string{"rule", "middlewares", "service", "entrypoints", "tls", "tls.certresolver"}, option) &&
			!strings.HasPrefix(option, "observability.") && !strings.HasPrefix(option, "tls.domains") {
			return nil, fmt.Errorf("%s has no equivalent", option)
		}
	}
	routes, ruleErr := parseTraefikRule(router["rule"])
	if ruleErr != nil {
		routes = []route{everything}
	}
	for _, alternative := range routes {
		r := &traefikRule{proxyRoute: proxyRoute{route: alternative}, router: name, priority: len(router["rule"])}
		r.options = map[string]string{}
		err := t.applyMiddlewares(router["middlewares"], r, map[string]bool{})
		if err == nil {
			err = t.attach(r, router)
		}
		// A redirect only narrows access, so it may cover more hosts than in Traefik.
		if isRedirect := r.redirects && r.http && !r.tls; ruleErr != nil && (!isRedirect || !hostPattern.MatchString(router["rule"])) {
			return nil, ruleErr
		}
		if err != nil {
			return nil, err
		}
		r.https = r.https && ruleErr == nil
		rules = append(rules, r)
	}
	return rules, nil
}

// privateError says that a router is on no public port.
type privateError struct{ error }

// attach puts a rule on the public ones among its router's entry points. A router without TLS of its own inherits that of each.
func (t traefik) attach(r *traefikRule, router labelSet) error {
	named := splitCommas(strings.ToLower(router["entrypoints"]))
	names := named
	if len(named) == 0 {
		names = slices.DeleteFunc(sortedKeys(t.entryPoints), func(name string) bool { return !t.entryPoints[name].isDefault })
	}
	err := errors.New("it has no TLS, and no entry point on port 80")
	for _, name := range slices.Backward(names) {
		e := t.entryPoints[name]
		r.logAll = r.logAll || t.logsAll && e.port != 0 && isTrue(cmp.Or(router[accessLogOption], e.accessLog, "true"))
		switch {
		case e.port == 0:
			err = fmt.Errorf("the entry point %s is not port 80 or 443 of all addresses: %s", name, cmp.Or(e.private, "it is not defined"))
		case e.tls || router.enables("tls"):
			r.https = true
			r.tls = true
		case e.port == httpPort:
			r.http = true
		case !t.checked: // a file may give the entry point TLS
			r.https = true
			r.tls = r.tls || len(named) > 0
		case len(named) > 0 && !r.redirects: // Traefik serves it on port 443 without TLS
			r.https = true
			r.tls = true
		}
	}
	if !r.http && !r.https {
		return privateError{err}
	}
	return nil
}

// addBackend reads the Traefik service of a router.
func addBackend(rules []*traefikRule, s *service, name string, services map[string]labelSet) error {
	if rules[0].redirects && !rules[0].https {
		return nil
	}
	backend, named := services[strings.TrimSuffix(strings.ToLower(name), "@docker")]
	if !named && (name != "" && name != s.Name || len(services) > 1) {
		return errors.New("its service is not defined by this container's labels")
	} else if names := sortedKeys(services); !named && len(names) == 1 {
		backend = services[names[0]]
	}
	for _, option := range sortedKeys(backend) {
		switch value := backend[option]; {
		case option == "loadbalancer.server.port", option == "loadbalancer.server.scheme" && (value == "http" || value == "https"):
		case option == "loadbalancer.passhostheader" && isTrue(value), strings.HasPrefix(option, stickyLabel):
		default:
			return fmt.Errorf("%s of its service has no equivalent", option)
		}
	}
	sticky, err := stickyOptions(backend)
	if err != nil {
		return err
	}
	for _, r := range rules {
		maps.Copy(r.options, sticky)
		r.portText = backend["loadbalancer.server.port"]
		if backend["loadbalancer.server.scheme"] == "https" {
			r.options[backendProtocol] = "HTTPS"
		}
	}
	return nil
}

func (t traefik) applyMiddlewares(list string, r *traefikRule, seen map[string]bool) error {
	for _, name := range splitCommas(strings.ToLower(list)) {
		if name = strings.TrimSuffix(name, "@docker"); seen[name] {
			continue
		}
		seen[name] = true
		middleware, defined := t.middlewares[name]
		if !defined {
			return fmt.Errorf("the middleware %s is not defined by labels of this project", name)
		} else if middleware == nil {
			return fmt.Errorf("services define the middleware %s differently", name)
		}
		for _, option := range sortedKeys(middleware) {
			if option == "chain.middlewares" {
				if err := t.applyMiddlewares(middleware[option], r, seen); err != nil {
					return err
				}
			} else if !r.apply(option, middleware) {
				return fmt.Errorf("%s of the middleware %s has no equivalent", option, name)
			}
		}
	}
	return nil
}

// apply reports whether an option of a middleware has an equivalent. An Ingress has each annotation once, so a second login has none.
func (r *traefikRule) apply(option string, middleware labelSet) bool {
	set := func(name, value string) bool {
		_, taken := r.options[name]
		r.options[name] = value
		return !taken && value != ""
	}
	switch value := middleware[option]; option {
	case "basicauth.users":
		r.users = strings.Join(splitCommas(value), "\n") + "\n"
		return set("auth-type", "basic")
	case "basicauth.realm":
		return set("auth-realm", value)
	case "ipallowlist.sourcerange", "ipwhitelist.sourcerange":
		return set(allowedSources, strings.Join(splitCommas(value), ","))
	case "buffering.maxrequestbodybytes":
		return set(maxBodySize, value)
	case "redirectscheme.scheme":
		r.redirects = true
		return value == "https"
	case "redirectscheme.permanent":
		return middleware["redirectscheme.scheme"] != ""
	case "stripprefix.prefixes":
		r.strip = true
		r.stripsSlash = len(value) > len(r.path)
		return r.match != exactly && strings.TrimSuffix(value, "/") == strings.TrimSuffix(r.path, "/")
	case "compress":
		r.compress = middleware.enables(option)
		return true
	}
	return false
}

var (
	traefikMatcher  = regexp.MustCompile("^(Host|PathPrefix|Path)\\(((?:\\s*[`\"][^`\"]*[`\"]\\s*,?)+)\\)$")
	traefikArgument = regexp.MustCompile("[`\"]([^`\"]*)[`\"]")
	// hostPattern matches a rule that is only a HostRegexp, as that of a redirect for all hosts.
	hostPattern = regexp.MustCompile("(?i)^\\s*HostRegexp\\(`[^`]*`\\)\\s*$")
)

// parseTraefikRule accepts alternatives (||) of at most one Host and one path each (&&), without parentheses around them.
func parseTraefikRule(rule string) (routes []route, err error) {
	for alternative := range strings.SplitSeq(rule, "||") {
		var r route
		for matcher := range strings.SplitSeq(alternative, "&&") {
			found := traefikMatcher.FindStringSubmatch(strings.TrimSpace(matcher))
			if found == nil {
				return nil, fmt.Errorf("the rule %q has more than Host, Path and PathPrefix", rule)
			}
			arguments := traefikArgument.FindAllStringSubmatch(found[2], -1)
			switch {
			case found[1] == "Host" && r.hosts == nil:
				for _, argument := range arguments {
					r.hosts = append(r.hosts, cmp.Or(strings.ToLower(argument[1]), "(empty)"))
				}
			case found[1] == "Path" && r.path == "" && len(arguments) == 1:
				r.path = cmp.Or(arguments[0][1], "/")
				r.match = exactly
			case found[1] == "PathPrefix" && r.path == "" && len(arguments) == 1:
				r.path = cmp.Or(arguments[0][1], "/")
			default:
				return nil, fmt.Errorf("the rule %q combines several hosts or paths", rule)
			}
		}
		r.path = cmp.Or(r.path, "/")
		if r.hosts == nil {
			r.hosts = []string{""}
		}
		routes = append(routes, r)
	}
	return routes, nil
}
