package compose

import (
	"cmp"
	"math"
	"net"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shoal/internal/warning"
)

// Traefik's static configuration: https://doc.traefik.io/traefik/reference/install-configuration/configuration-options/

// harmlessSections have no option that restricts access, unless a router or an option of another section refers to it.
const harmlessSections = `accesslog|api|certificatesresolvers|core|experimental|global|hostresolver|log|metrics|ocsp|pilot|ping|serverstransport|` +
	`spiffe|tcpserverstransport|tracing`

// understoodOption matches the options that are converted, or cannot restrict access.
var understoodOption = regexp.MustCompile(`^(` + harmlessSections + `|providers\.(providersthrottleduration|precedence)|` +
	`providers\.(docker|swarm)\.(allowemptyservices|defaultrule|endpoint|exposedbydefault|httpclienttimeout|network|password|refreshseconds|` +
	`swarmmode|swarmmoderefreshseconds|tls|usebindportip|username|watch)|` +
	`entrypoints\.[^.]+\.(address|allowacmebypass|asdefault|forwardedheaders|http2|http3|observability|reuseport|transport|udp|` +
	`http\.(encodequerysemicolons|maxheaderbytes|redirections|sanitizepath|tls\.certresolver|tls\.domains)))($|[.\[])|` +
	`^entrypoints\.[^.]+(\.http|\.http\.tls)?$`)

// proxyProtocolOption matches the list of load balancers that may send a PROXY header.
var proxyProtocolOption = regexp.MustCompile(`^entrypoints\.[^.]+\.proxyprotocol\.trustedips($|\[)`)

// switchOption matches the options that restrict access only if they are false.
var switchOption = regexp.MustCompile(`^(providers\.(docker|swarm)|entrypoints\.[^.]+\.http\.encodedcharacters\.\w+)$`)

// optionVariable matches the variables that Traefik reads, after their conversion to the name of an option.
var optionVariable = regexp.MustCompile(`^(` + harmlessSections + `|entrypoints|providers)`)

// traefikOptions returns the static configuration by lower-case dotted name, and the arguments that are no options.
func traefikOptions(p proxy) (options labelSet, others []string) {
	variables := labelSet{}
	for name, value := range p.env {
		if rest, is := strings.CutPrefix(name, "TRAEFIK_"); is && optionVariable.MatchString(strings.ToLower(rest)) {
			variables[strings.ToLower(strings.ReplaceAll(rest, "_", "."))] = value
		}
	}
	options = labelSet{}
	words := slices.Concat(p.Entrypoint, p.Command)
	for i := 0; i < len(words); i++ {
		name, value, hasValue := strings.Cut(words[i], "=")
		switch {
		case !strings.HasPrefix(name, "-"):
			if path.Base(name) != "traefik" && name != "/entrypoint.sh" {
				others = append(others, name)
			}
			continue
		case hasValue:
		case i+1 < len(words) && !strings.HasPrefix(words[i+1], "-"):
			i++
			value = words[i]
		default:
			value = "true"
		}
		options[strings.ToLower(strings.TrimLeft(name, "-"))] = value
	}
	if len(options) == 0 {
		return variables, others
	}
	// With any flag, Traefik ignores the variables. They still must not be read as a permission.
	for name, value := range variables {
		if _, set := options[name]; !set && strings.HasSuffix(name, ".exposedbydefault") {
			options[name] = value
		}
	}
	return options, others
}

// isCustomTraefik recognizes Traefik in an image of another name.
func isCustomTraefik(p proxy) bool {
	options, _ := traefikOptions(p)
	return slices.ContainsFunc(sortedKeys(options), func(name string) bool {
		return strings.HasPrefix(name, "providers.docker") || strings.HasPrefix(name, "providers.swarm")
	})
}

// checkTraefik refuses what may restrict access beside the labels, and names the settings that replace options.
func (c *converter) checkTraefik(p proxy) {
	options, others := traefikOptions(p)
	opaque := p.opaqueParts(func(target string) bool { return isHarmlessToTraefik(target, p.WorkingDir, options) })
	if len(others) > 0 {
		opaque = append(opaque, "its command")
	}
	for name, value := range options {
		switch {
		case proxyProtocolOption.MatchString(name):
			c.warn(warning.Unavailable, IngressKey, "ignored: proxyProtocol of %s; the setting proxy-protocol replaces it", p.Name)
		case !understoodOption.MatchString(name) && (!switchOption.MatchString(name) || !isTrue(value)):
			opaque = append(opaque, name)
		case strings.Contains(name, ".forwardedheaders.trustedips"), strings.HasSuffix(name, ".forwardedheaders.insecure") && isTrue(value):
			c.checkTrustedProxies(p)
		case strings.Contains(name, ".acme.dnschallenge"):
			c.warn(warning.Unavailable, IngressKey,
				"ignored: dnsChallenge of %s; set acme-email, and configure DNS-01 for the cluster: peer help tls", p.Name)
		}
	}
	if options.enables("accesslog.filters") {
		c.warn(warning.Incomplete, IngressKey, "ignored: the filtered access log of %s; x-shoal.access_log logs all requests of a service", p.Name)
	}
	c.refuseOpaque(p, opaque)
}

// checkTrustedProxies refuses a proxy that trusts a CDN or a load balancer, while the cluster trusts none. The services would take that one's
// address for the visitor's.
func (c *converter) checkTrustedProxies(p proxy) {
	switch sites := c.Cluster.Sites; {
	case sites == nil || sites.TrustsProxies == nil:
		c.warn(warning.Incomplete, IngressKey, "ignored: forwardedHeaders of %s; the setting trusted-proxies replaces it", p.Name)
	case *sites.TrustsProxies:
		c.note(IngressKey, "ignored: forwardedHeaders of %s; the setting trusted-proxies replaces it", p.Name)
	default:
		c.refuse(IngressKey, "run `peer set trusted-proxies CIDRS`, or remove the option if visitors reach the nodes directly",
			"%s has forwardedHeaders, but the cluster trusts no proxy, so services would see a proxy's address instead of the visitor's", p.Name)
	}
}

// isHarmlessToTraefik reports whether a mount holds certificates or logs, and is no place where Traefik looks for traefik.yml on its own.
func isHarmlessToTraefik(target, workingDir string, options labelSet) bool {
	searched := []string{"/etc/traefik", "/root/.config", path.Join("/", workingDir)}
	if slices.ContainsFunc(searched, func(dir string) bool { return within(dir, target) }) {
		return false
	}
	for name, value := range options {
		isOutput := strings.HasSuffix(name, ".acme.storage") || strings.HasSuffix(name, "log.filepath")
		if isOutput && within(path.Join("/", workingDir, value), target) {
			return true
		}
	}
	return slices.Contains(strings.Fields("acme acme.json certificates certs letsencrypt logs plugins-storage ssl"), path.Base(target))
}

// entryPoint is a port of Traefik.
type entryPoint struct {
	// port is the public one, 80 or 443. If it is 0, private says why.
	port    int
	private string
	// tls is the default of its routers, and isDefault is set if it gets the routers that name no entry point.
	tls, isDefault bool
	// redirect is the priority with which it redirects to HTTPS, or 0.
	redirect int
	// accessLog is the default of its routers' accessLogOption, or empty.
	accessLog string
}

// accessLogOption turns the access log off for a router or an entry point.
const accessLogOption = "observability.accesslogs"

// entryPointsOf returns the entry points by name. Those of a proxy that is not checked may be in a file, so the usual names stand in for them.
func entryPointsOf(p proxy, options labelSet) map[string]entryPoint {
	sections := options.sections("entrypoints")
	delete(sections, "traefik") // that of the dashboard
	if len(sections) == 0 && p.checked {
		sections["http"] = labelSet{"address": ":80"}
	}
	hasDefaults := slices.ContainsFunc(sortedKeys(sections), func(name string) bool { return isTrue(sections[name]["asdefault"]) })
	all := map[string]entryPoint{}
	if !p.checked {
		for name, port := range map[string]int{"web": httpPort, "http": httpPort, "websecure": httpsPort, "https": httpsPort} {
			all[name] = entryPoint{port: port, isDefault: len(sections) == 0}
		}
	}
	for name, section := range sections {
		e := entryPoint{tls: section.enables("http.tls"), isDefault: !hasDefaults || isTrue(section["asdefault"])}
		e.accessLog = section[accessLogOption]
		e.port, e.private = p.portOfAddress(section["address"])
		if section["http.redirections.entrypoint.to"] != "" {
			priority, _ := strconv.Atoi(section["http.redirections.entrypoint.priority"]) // 0 is the default
			e.redirect = cmp.Or(max(priority, 0), math.MaxInt)
		}
		if e.redirect != 0 && (e.port == httpsPort || e.tls) {
			e.port = 0
			e.private = "it redirects its requests"
		}
		all[name] = e
	}
	return all
}

// portOfAddress is publicPort for the address of an entry point.
func (p proxy) portOfAddress(address string) (port int, reason string) {
	host, number, err := net.SplitHostPort(strings.TrimSuffix(strings.ToLower(address), "/tcp"))
	target, _ := strconv.Atoi(number) // 0 for UDP
	switch {
	case err != nil || target == 0 || !isEveryAddress(host):
		return 0, "it listens on " + cmp.Or(address, "no address")
	case !p.checked && (target == httpPort || target == httpsPort):
		return target, ""
	}
	return p.publicPort(target)
}
