package compose

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/warning"
)

// The rule for replacing a proxy: no client gets a page that the proxy would deny it, and none gets over plain HTTP what the proxy serves only
// over TLS. So the proxy's options, ports and mounts are accepted only if they are known to restrict nothing, or have an equivalent.

// projectExtension is x-shoal at the top level.
type projectExtension struct {
	Cluster string         `json:"cluster" help:"The cluster-name of the only cluster that commands may act on."`
	Ingress string         `json:"ingress" enum:"labels" help:"Convert the routes of Traefik or nginx-proxy, and leave the proxy out."`
	Volumes volumeDefaults `json:"volumes" help:"Defaults for all claims of the project."`

	RefuseOlderCommit bool `json:"refuse_older_commit" help:"Refuse a checkout without the deployed commit also in a stage, and after a rebase."`
}

const (
	// IngressKey is the key of the findings that concern all routes of a project.
	IngressKey = extension + ".ingress"
	// ingressFromLabels is its only value.
	ingressFromLabels = "labels"

	httpPort  = 80
	httpsPort = 443
)

func (c *converter) readProjectExtension() {
	var settings projectExtension
	c.readExtension(extension, c.Project.Extensions, &settings)
	c.volumeDefaults = settings.Volumes
	c.result.RefusesOlderCommit = settings.RefuseOlderCommit
	c.fromLabels = settings.Ingress == ingressFromLabels
	for _, name := range c.Project.Proxies {
		c.note("services."+name, "not deployed: the cluster's ingress controller replaces it")
	}
}

type proxyKind int

const (
	noProxy proxyKind = iota
	traefikProxy
	nginxProxy
	// acmeCompanion orders the certificates of nginx-proxy, and serves nothing.
	acmeCompanion
)

// proxyImages are by the last element of the repository.
var proxyImages = map[string]proxyKind{
	"traefik": traefikProxy, "nginx-proxy": nginxProxy, "acme-companion": acmeCompanion, "letsencrypt-nginx-proxy-companion": acmeCompanion,
}

// splitImage returns the last two elements of an image's repository. The owner is "." if there is only one.
func splitImage(image string) (owner, name string) {
	repository, _, _ := strings.Cut(image, "@")
	name, _, _ = strings.Cut(path.Base(repository), ":")
	return path.Base(path.Dir(repository)), name
}

func kindOfProxy(service types.ServiceConfig) proxyKind {
	if service.Build != nil && slices.ContainsFunc(service.Volumes, func(v types.ServiceVolumeConfig) bool {
		return IsDockerSocket(v.Source) && v.Target == "/tmp/docker.sock"
	}) {
		return nginxProxy
	}
	_, name := splitImage(service.Image)
	return proxyImages[name]
}

// ReplacedProxies returns the services that x-shoal.ingress replaces: Traefik, nginx-proxy and its companions, if they watch Docker's socket.
func ReplacedProxies(project *types.Project) (names []string) {
	if settings, _ := project.Extensions[extension].(map[string]any); settings["ingress"] != ingressFromLabels {
		return nil
	}
	for _, name := range project.ServiceNames() {
		service := project.Services[name]
		if kindOfProxy(service) != noProxy &&
			slices.ContainsFunc(service.Volumes, func(v types.ServiceVolumeConfig) bool { return IsDockerSocket(v.Source) }) {
			names = append(names, name)
		}
	}
	return names
}

// proxy is a reverse proxy of the Compose file.
type proxy struct {
	types.ServiceConfig
	env types.Mapping
	// checked is false for a proxy that --skip or a profile leaves out. --skip is how users accept what the conversion does not understand.
	checked bool
}

// proxiesOf returns the enabled or replaced proxies of a kind. If there are none, it returns the disabled ones.
func (c *converter) proxiesOf(kind proxyKind) []proxy {
	var checked, disabled []proxy
	all := c.Project.AllServices()
	for _, name := range sortedKeys(all) {
		_, enabled := c.Project.Services[name]
		p := proxy{ServiceConfig: all[name], env: all[name].Environment.ToMapping(), checked: enabled || slices.Contains(c.Project.Proxies, name)}
		switch {
		case kindOfProxy(p.ServiceConfig) != kind && (kind != traefikProxy || !isCustomTraefik(p)):
		case p.checked:
			checked = append(checked, p)
		default:
			disabled = append(disabled, p)
		}
	}
	if len(checked) > 0 {
		return checked
	}
	return disabled
}

func areChecked(proxies []proxy) bool { return len(proxies) > 0 && proxies[0].checked }

// publicPort returns the port, 80 or 443, on which all addresses of the host lead to a port of the proxy. Any other address or port may be
// reachable only through a tunnel, a VPN or a firewall, so it returns 0 and the reason instead.
func (p proxy) publicPort(target int) (port int, reason string) {
	if p.NetworkMode == "host" && (target == httpPort || target == httpsPort) {
		return target, ""
	}
	var others []string
	for _, published := range p.Ports {
		if int(published.Target) != target || protocolOf(published.Protocol) != corev1.ProtocolTCP {
			continue
		}
		host := strings.Trim(published.HostIP, "[]")
		if port, _ := strconv.Atoi(published.Published); isEveryAddress(host) && (port == httpPort || port == httpsPort) {
			return port, ""
		}
		others = append(others, net.JoinHostPort(host, cmp.Or(published.Published, "0")))
	}
	if len(others) == 0 {
		return 0, fmt.Sprintf("port %d of %s is not published", target, p.Name)
	}
	return 0, fmt.Sprintf("port %d of %s is published only on %s", target, p.Name, strings.Join(others, " and "))
}

func isEveryAddress(host string) bool {
	address, err := netip.ParseAddr(host)
	return host == "" || err == nil && address.IsUnspecified()
}

// opaqueParts names the parts of a proxy that may hold configuration which the conversion cannot read. isHarmless judges the target of a mount.
func (p proxy) opaqueParts(isHarmless func(target string) bool) (parts []string) {
	owner, name := splitImage(p.Image)
	switch {
	case p.Build != nil:
		parts = append(parts, "its build")
	case proxyImages[name] == noProxy || !slices.Contains([]string{".", "library", "traefik", "nginxproxy", "nginx-proxy", "jwilder"}, owner):
		parts = append(parts, "the image "+p.Image)
	}
	for key, count := range map[string]int{
		"configs": len(p.Configs), "env_file": len(p.EnvFiles), "label_file": len(p.LabelFiles), "volumes_from": len(p.VolumesFrom),
		"pre_start": len(p.PreStart), "post_start": len(p.PostStart),
	} {
		if count > 0 {
			parts = append(parts, "its "+key)
		}
	}
	var targets []string
	for _, v := range p.Volumes {
		if v.Source != "" && !IsDockerSocket(v.Source) { // a mount without a source starts with the image's files
			targets = append(targets, path.Clean(v.Target))
		}
	}
	for _, secret := range p.Secrets {
		if path.IsAbs(secret.Target) {
			targets = append(targets, path.Clean(secret.Target))
		}
	}
	for _, target := range targets {
		if !withinAny(target, "/var/log /run/secrets /etc/localtime /etc/timezone /usr/share/zoneinfo /etc/ssl") && !isHarmless(target) {
			parts = append(parts, target)
		}
	}
	return parts
}

// withinAny takes directories that are separated by spaces.
func withinAny(name, dirs string) bool {
	return slices.ContainsFunc(strings.Fields(dirs), func(dir string) bool { return within(name, dir) })
}

// refuseOpaque refuses a proxy that has any such parts.
func (c *converter) refuseOpaque(p proxy, parts []string) {
	if len(parts) > 0 {
		c.refuseRoutes(IngressKey, "check that it restricts no access, and leave the proxy out with --skip "+p.Name,
			"the proxy %s has configuration that is not converted, and could hold a login: %s", p.Name,
			strings.Join(slices.Sorted(slices.Values(parts)), ", "))
	}
}

// refuseRoutes is refuse for what could widen access. The cluster may already serve such routes, and a refusal changes nothing in the cluster.
func (c *converter) refuseRoutes(key, remedy, format string, args ...any) {
	if len(c.Cluster.Workloads) > 0 {
		remedy += fmt.Sprintf(". Deployed Ingresses stay public until then; `peer delete ingress -n NAMESPACE -l %s=%s` removes them",
			ProjectLabel, c.release)
	}
	c.refuse(key, remedy, format, args...)
}

// proxyRoute is a route that a proxy reads from a service.
type proxyRoute struct {
	route
	service *service
	key     string
	// portText is the container's port as it is written. defaultPort applies if that is empty, and the service declares no single port.
	portText    string
	defaultPort int32
}

// planProxyRoutes converts what Traefik and nginx-proxy would read from the services. A proxy decides between the routes of all services, so
// this precedes the conversion of each.
func (c *converter) planProxyRoutes() {
	traefiks, nginxes := c.proxiesOf(traefikProxy), c.proxiesOf(nginxProxy)
	for _, s := range c.services {
		c.checkReplacedRoutes(s, traefiks, nginxes)
	}
	if !c.fromLabels {
		return
	}
	var labeled, virtual []*service
	for _, s := range c.services {
		hasLabels, hasHost := len(traefikLabels(s.ServiceConfig)) > 0, s.Environment.ToMapping()["VIRTUAL_HOST"] != ""
		switch {
		case s.hasURL() && (hasLabels || hasHost):
			c.note(s.key(extension+".url"), "replaces the proxy's routes of this service")
			continue
		case s.job:
			continue
		case hasLabels && areChecked(nginxes) && !areChecked(traefiks):
			c.warn(warning.Ignored, s.key("labels"), "ignored: Traefik's labels, because the project's proxy is nginx-proxy")
		case hasLabels:
			labeled = append(labeled, s)
		}
		if hasHost && (areChecked(nginxes) || !areChecked(traefiks)) {
			virtual = append(virtual, s)
		}
	}
	routes := c.traefikRoutes(traefiks, labeled)
	c.checkDisabled(traefiks, func(c *converter, as []proxy) { c.traefikRoutes(as, labeled) })
	virtual = slices.DeleteFunc(virtual, func(s *service) bool {
		return slices.ContainsFunc(routes, func(r *proxyRoute) bool { return r.service == s })
	})
	routes = append(routes, c.nginxProxyRoutes(nginxes, virtual)...)
	c.checkDisabled(nginxes, func(c *converter, as []proxy) { c.nginxProxyRoutes(as, virtual) })
	writeExpressions(routes)
	for _, r := range routes {
		r.service.routes = append(r.service.routes, r)
	}
}

// noteUnchecked says that routes are public without the settings of a proxy that the user has skipped, or that is in another project.
func (c *converter) noteUnchecked(proxies []proxy, product string) {
	if !areChecked(proxies) {
		c.note(IngressKey, "%s is not among the enabled services, so its own ports, logins and configuration files restrict none of the routes",
			product)
	}
}

// addProxyRoutes adds the Ingresses that planProxyRoutes has found for a service.
func (c *converter) addProxyRoutes(s *service) {
	for _, r := range s.routes { // before addRoute declares further ports
		r.port = s.portOf(r.portText)
		if r.portText == "" {
			r.port = cmp.Or(r.port, r.defaultPort)
		}
	}
	for _, r := range s.routes {
		switch {
		case r.port < 1 || r.port > maxPort:
			c.refuse(r.key, "name the port in a label or in VIRTUAL_PORT", "the container's HTTP port is not known")
		case !strings.HasPrefix(r.path, "/") || strings.ContainsAny(r.path, "{}*") ||
			path.Clean(r.path) != strings.TrimSuffix(r.path, "/") && r.path != "/" || r.path == "//":
			c.refuse(r.key, "write a plain path", "the path %q cannot be served", r.path)
		case r.tls && slices.Contains(r.hosts, ""):
			c.refuseRoutes(r.key, "add Host to the rule", "a route without a hostname cannot be served over HTTPS")
		case slices.ContainsFunc(r.hosts, func(host string) bool { return host != "" && !isSite(&url.URL{Scheme: "http", Host: host}) }):
			c.refuse(r.key, "write a plain hostname", "the hostnames %q cannot be served", r.hosts)
		default:
			c.addRoute(s, r.key, r.route)
		}
	}
}

// portOf parses a port, which defaults to the only one that the service declares.
func (s *service) portOf(text string) int32 {
	if text == "" {
		return s.httpPort()
	}
	port, _ := strconv.ParseUint(text, 10, 16) // the caller refuses 0
	if strconv.FormatUint(port, 10) != text {
		return 0
	}
	return int32(port)
}

func splitCommas(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// isTrue parses a boolean as both proxies do. Any other text is false.
func isTrue(text string) bool {
	value, _ := strconv.ParseBool(text)
	return value
}
