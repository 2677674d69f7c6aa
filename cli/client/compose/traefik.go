package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// labelSet has Traefik's labels without their prefix. Traefik ignores the case of their names.
type labelSet map[string]string

func traefikLabels(service types.ServiceConfig) labelSet {
	all := labelSet{}
	for _, labels := range []map[string]string{cmp.Or(service.Deploy, &types.DeployConfig{}).Labels, service.Labels} {
		for name, value := range labels {
			if rest, is := strings.CutPrefix(strings.ToLower(name), "traefik."); is {
				all[rest] = strings.TrimSpace(value)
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

// traefik is what all services of a project, deployed or not, tell Traefik.
type traefik struct {
	options     map[string]string
	middlewares map[string]labelSet
}

func (c *converter) readTraefik() traefik {
	t := traefik{options: map[string]string{}, middlewares: map[string]labelSet{}}
	all := c.Project.AllServices()
	for _, name := range sortedKeys(all) {
		maps.Copy(t.middlewares, traefikLabels(all[name]).sections("http.middlewares"))
		if strings.Contains(all[name].Image, "traefik") {
			maps.Copy(t.options, proxyOptions(all[name]))
		}
	}
	return t
}

// traefikRoutes converts the routers of a service. Whatever could restrict access and has no equivalent is refused.
func (c *converter) traefikRoutes(s *service) (routes []route) {
	labels, key := traefikLabels(s.ServiceConfig), s.key("labels")
	if len(labels) == 0 || labels["enable"] == "false" {
		return nil
	}
	t := c.readTraefik()
	if labels["enable"] != "true" && t.options["providers.docker.exposedbydefault"] == "false" {
		return nil
	}
	const remedy = "remove the label, or write the Ingress as a manifest"
	for name := range labels {
		if section, _, _ := strings.Cut(name, "."); !slices.Contains([]string{"enable", "http", "docker", "swarm"}, section) {
			c.refuse(key, remedy, "traefik.%s has no equivalent", name)
		}
	}
	routers := labels.sections("http.routers")
	if len(routers) == 0 {
		c.warn(key, "the service is not public, because no router has a rule for it")
	}
	for _, name := range sortedKeys(routers) {
		found, err := c.traefikRouter(s, t, routers[name], labels.sections("http.services"))
		if err != nil {
			c.refuse(key, remedy, "router %s: %v", name, err)
		}
		for i, r := range found {
			r.name = Name(fmt.Sprintf("%s-%s-%d", s.name, name, i+1))
			routes = append(routes, r)
		}
	}
	// The route for HTTPS also redirects HTTP.
	secure := slices.DeleteFunc(slices.Clone(routes), func(r route) bool { return !r.tls })
	return slices.DeleteFunc(routes, func(r route) bool {
		return !r.tls && slices.ContainsFunc(secure, func(other route) bool {
			return slices.Equal(other.hosts, r.hosts) && other.path == r.path && other.exact == r.exact
		})
	})
}

func (c *converter) traefikRouter(s *service, t traefik, router labelSet, services map[string]labelSet) ([]route, error) {
	routes, err := parseTraefikRule(router["rule"])
	if err != nil {
		return nil, err
	}
	common := route{options: map[string]string{}}
	for _, option := range sortedKeys(router) {
		switch {
		case option == "rule", option == "middlewares", option == "service", option == "entrypoints", strings.HasPrefix(option, "observability."):
		case option == "tls", option == "tls.certresolver", strings.HasPrefix(option, "tls.domains"):
			common.tls = common.tls || router[option] != "false"
		default:
			return nil, fmt.Errorf("%s has no equivalent", option)
		}
	}
	for _, name := range splitCommas(strings.ToLower(router["entrypoints"])) {
		switch address := t.options["entrypoints."+name+".address"]; {
		case address == ":443", address == "" && (name == "websecure" || name == "https"):
			common.tls = true
		case address != ":80" && (address != "" || name != "web" && name != "http"):
			return nil, fmt.Errorf("the entry point %s is not port 80 or 443 of all addresses", name)
		}
	}
	backend, named := services[strings.TrimSuffix(strings.ToLower(router["service"]), "@docker")]
	if !named && (router["service"] != "" && router["service"] != s.Name || len(services) > 1) {
		return nil, errors.New("its service is not defined by this container's labels")
	} else if names := sortedKeys(services); !named && len(names) == 1 {
		backend = services[names[0]]
	}
	for option, value := range backend {
		switch {
		case option == "loadbalancer.server.scheme" && value == "https":
			common.options["backend-protocol"] = "HTTPS"
		case option == "loadbalancer.server.port", option == "loadbalancer.server.scheme" && value == "http":
		case option == "loadbalancer.passhostheader" && value == "true":
		default:
			return nil, fmt.Errorf("%s of its service has no equivalent", option)
		}
	}
	for i := range routes {
		r := &routes[i]
		r.tls = common.tls
		r.options = maps.Clone(common.options)
		r.port = s.portOf(backend["loadbalancer.server.port"])
		if err := c.applyMiddlewares(s, t, router["middlewares"], r, map[string]bool{}); err != nil {
			return nil, err
		}
	}
	return routes, nil
}

func (c *converter) applyMiddlewares(s *service, t traefik, list string, r *route, seen map[string]bool) error {
	for _, name := range splitCommas(strings.ToLower(list)) {
		if name = strings.TrimSuffix(name, "@docker"); seen[name] {
			continue
		}
		seen[name] = true
		middleware := t.middlewares[name]
		if len(middleware) == 0 {
			return fmt.Errorf("the middleware %s is not defined by labels of this project", name)
		}
		for _, option := range sortedKeys(middleware) {
			if option == "chain.middlewares" {
				if err := c.applyMiddlewares(s, t, middleware[option], r, seen); err != nil {
					return err
				}
			} else if !c.applyMiddleware(s, option, middleware[option], r) {
				return fmt.Errorf("%s of the middleware %s has no equivalent", option, name)
			}
		}
	}
	return nil
}

// applyMiddleware reports whether an option has an equivalent. An Ingress has each annotation once, so a second login has none.
func (c *converter) applyMiddleware(s *service, option, value string, r *route) bool {
	set := func(name, value string) bool {
		_, taken := r.options[name]
		r.options[name] = value
		return !taken && value != ""
	}
	switch option {
	case "basicauth.users":
		users := map[string][]byte{"auth": []byte(strings.Join(splitCommas(value), "\n") + "\n")}
		return set("auth-type", "basic") && set("auth-secret", c.addSecret(s.key("labels"), nil, s.name+"-users", users))
	case "basicauth.realm":
		return set("auth-realm", value)
	case "ipallowlist.sourcerange", "ipwhitelist.sourcerange":
		return set("allowlist-source-range", strings.Join(splitCommas(value), ","))
	case "buffering.maxrequestbodybytes":
		return set("proxy-body-size", value)
	case "redirectscheme.scheme":
		return value == "https" && set("force-ssl-redirect", "true")
	case "redirectscheme.permanent":
		return true
	case "stripprefix.prefixes":
		r.strip = true
		return !r.exact && cmp.Or(strings.TrimSuffix(value, "/"), "/") == r.path
	case "compress":
		c.warn(s.key("labels"), "ignored: the middleware compress")
		return true
	}
	return false
}

var (
	traefikMatcher  = regexp.MustCompile("^(Host|PathPrefix|Path)\\(((?:\\s*[`\"][^`\"]*[`\"]\\s*,?)+)\\)$")
	traefikArgument = regexp.MustCompile("[`\"]([^`\"]*)[`\"]")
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
				r.exact = true
			case found[1] == "PathPrefix" && r.path == "" && len(arguments) == 1:
				r.path = cmp.Or(strings.TrimSuffix(arguments[0][1], "/"), "/")
			default:
				return nil, fmt.Errorf("the rule %q combines several hosts or paths", rule)
			}
		}
		if r.path = cmp.Or(r.path, "/"); r.hosts == nil {
			r.hosts = []string{""}
		}
		routes = append(routes, r)
	}
	return routes, nil
}
