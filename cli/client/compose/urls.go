package compose

import (
	"cmp"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/order"
	"shoal/internal/rules/visitors"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

const (
	// autoURL is the value of x-shoal.url that asks for a generated hostname.
	autoURL = "auto"
	// addressDomain is a public DNS service that resolves a name to the address which the name spells. Shoal never contacts it.
	addressDomain = "sslip.io"
	// offlineDomain stands in for the setting url-domain while the cluster was not asked.
	offlineDomain = "auto.invalid"
)

// urlList is the value of x-shoal.url.
type urlList struct {
	items  []string
	isList bool
}

// parseURLs keeps a single URL whole, because its path may have a comma.
func parseURLs(value any) (any, bool) {
	if text, isScalar := scalar(value); isScalar {
		if _, valid := parseSite(text, false); !strings.Contains(text, ",") || valid && strings.Count(text, "://") <= 1 {
			return urlList{items: []string{text}}, true
		}
	}
	parsed, valid := parseList(value)
	items, _ := parsed.([]string)
	return urlList{items: items, isList: true}, valid
}

// site is one URL of x-shoal.url.
type site struct {
	host, path string
	tls        bool
	// auto is set if the hostname is generated.
	auto bool
}

// parseSite checks the hostname unless it is replaced: the variables in it may be unset in a preview.
func parseSite(text string, isReplaced bool) (site, bool) {
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil {
		return site{}, false
	}
	at := site{host: strings.ToLower(u.Host), path: cmp.Or(strings.TrimSuffix(u.Path, "/"), "/"), tls: u.Scheme == "https"}
	if isReplaced {
		u.Host = offlineDomain
	}
	return at, isSite(u)
}

func isSite(u *url.URL) bool {
	_, notAddress := netip.ParseAddr(u.Host)
	return (u.Scheme == "https" || u.Scheme == "http") && notAddress != nil && u.User == nil && u.RawQuery == "" && u.Fragment == "" &&
		len(validation.IsDNS1123Subdomain(strings.ToLower(u.Host))) == 0
}

// origin is the URL without its path.
func (at site) origin() string {
	if at.tls {
		return "https://" + at.host
	}
	return "http://" + cmp.Or(at.host, "*")
}

func (at site) String() string { return at.origin() + at.path }

func (s *service) hasURL() bool { return len(s.shoal.URL.items) > 0 }

// readSites parses x-shoal.url. A scheduled service gets a warning instead.
func (c *converter) readSites(s *service) {
	if s.shoal.Schedule != "" {
		return
	}
	key := s.key(extension + ".url")
	for _, text := range s.shoal.URL.items {
		at, valid := parseSite(text, c.Project.Preview != nil)
		switch {
		case strings.Contains(text, "*") && !valid:
			c.refuse(key, "list each hostname", "%s cannot be served, because it is a wildcard", text)
			continue
		case !valid || s.job:
			c.refuse(key, "write auto, https://HOSTNAME[/PATH] or http://HOSTNAME[/PATH], on a service that keeps running",
				"%s cannot be served", text)
			continue
		case strings.EqualFold(text, autoURL):
			at = c.autoSite(s, key)
		}
		switch {
		case slices.ContainsFunc(s.sites, func(other site) bool { return other.host == at.host && other.path == at.path }):
			c.refuse(key, "remove one; an https:// URL also serves http://", "%s is listed twice", text)
		case s.shoal.Redirect && len(s.sites) > 0 && at.path != s.sites[0].path:
			c.refuse(key, "give all URLs the same path", "%s cannot redirect to %s, because a redirect keeps the path", text, s.sites[0])
		default:
			s.sites = append(s.sites, at)
		}
	}
	if s.shoal.Redirect && c.Project.Preview != nil { // a preview may not redirect, and nobody has links to its other names
		s.sites = s.sites[:min(len(s.sites), 1)]
	}
}

var dashBeforeDigit = regexp.MustCompile(`-(\d)`)

// autoLabel begins a generated hostname. The hash tells the service a-b of the project c from the service a of b-c. No dash precedes a digit
// of the names, because addressDomain would read 1-2-3-4 as an address.
func (c *converter) autoLabel(s *service) string {
	readable := dashBeforeDigit.ReplaceAllString(notInLabel.ReplaceAllString(s.name+"-"+c.release, "-"), "$1")
	return withHash(readable, hash(nil, []string{c.Namespace, c.release, s.name})[:6])
}

// autoSite generates a URL. It uses HTTPS only where a certificate comes without further steps.
func (c *converter) autoSite(s *service, key string) site {
	label := c.autoLabel(s)
	at := site{host: label + "." + offlineDomain, path: "/", auto: true}
	deployed, isDeployed := c.deployedSite(label)
	switch sites := c.Cluster.Sites; {
	case c.Project.Preview != nil: // assignPreviewHosts replaces the hostname
		at.tls = c.Project.Preview.Wildcard || c.Project.Preview.ACME
		return at
	case sites == nil && isDeployed, sites != nil && sites.DefaultUnknown && isDeployed:
		return deployed
	case sites == nil && c.Cluster.Claims == nil:
		c.warn(warning.Incomplete, key, "the cluster was not asked, so %s stands in for the domain of auto", offlineDomain)
	case sites == nil:
		c.refuse(key, "deploy with the role edit, or write a hostname", "you may not ask the cluster which hostnames auto may use")
	case sites.Domain != "":
		at.host = label + "." + sites.Domain
		at.tls = sites.ACME || sites.DefaultCovers(at.host)
		c.note(key, "auto is a name below %s, the setting url-domain", sites.Domain)
	default:
		c.useAddressDomain(key, &at, label, deployed.host)
	}
	if isDeployed && deployed.host != at.host {
		c.warn(warning.Surprise, key, "the hostname of auto changes from %s to %s", deployed.host, at.host)
	}
	return at
}

// useAddressDomain keeps the deployed hostname while its address is a node's, even if that node is down. The URL has no HTTPS: all users of
// addressDomain share one rate limit at Let's Encrypt, which cannot verify a private address either.
func (c *converter) useAddressDomain(key string, at *site, label, deployed string) {
	addresses := visitorAddresses(c.Cluster.Sites.Gateways)
	if len(addresses) == 0 {
		c.refuse(key, "write a hostname, or run `peer set url-domain DOMAIN`", "auto needs the address of a node that serves visitors")
		return
	}
	hostOf := func(address netip.Addr) string {
		return label + "." + strings.NewReplacer(".", "-", ":", "-").Replace(address.StringExpanded()) + "." + addressDomain
	}
	kept := slices.IndexFunc(addresses, func(address netip.Addr) bool { return hostOf(address) == deployed })
	address := addresses[max(kept, 0)]
	at.host = hostOf(address)
	c.note(key, "auto is a name of the public DNS service %s, and leads only to the node at %s; for your own domain, run "+
		"`peer set url-domain DOMAIN`", addressDomain, address)
}

// visitorAddresses returns the addresses of the gateways, the best for a new URL first.
func visitorAddresses(gateways []releaseapi.Gateway) (addresses []netip.Addr) {
	penalties := map[netip.Addr]int{}
	for _, gateway := range gateways {
		for _, address := range gateway.Addresses {
			addresses = append(addresses, address)
			isLost := gateway.Unavailable || slices.Contains(gateway.LostPorts, httpPort)
			for bit, applies := range []bool{!visitors.IsPublic(address), !address.Is4(), isLost} {
				if applies {
					penalties[address] |= 1 << bit
				}
			}
		}
	}
	order.By(addresses, func(a, b *netip.Addr) int { return cmp.Or(penalties[*a]-penalties[*b], a.Compare(*b)) })
	return addresses
}

// deployedSite returns the project's URL whose hostname begins with a label.
func (c *converter) deployedSite(label string) (site, bool) {
	for _, ingress := range c.Cluster.OwnIngresses {
		for _, rule := range ingress.Spec.Rules {
			if strings.HasPrefix(rule.Host, label+".") {
				return site{host: rule.Host, path: "/", tls: len(ingress.Spec.TLS) > 0 && ingress.Annotations[forceHTTPS] == "", auto: true}, true
			}
		}
	}
	return site{}, false
}

// siteRoutes returns a route for each group of a service's URLs that can share an Ingress. The first URL's has the name of the service.
func (c *converter) siteRoutes(s *service, port int32) (routes []route) {
	for i, at := range s.sites {
		r := route{name: s.name, path: at.path, port: port, tls: at.tls, options: map[string]string{}}
		r.isStrict = at.auto || s.shoal.URL.isList
		r.usesDefaultCertificate = at.auto && c.hasDefaultCertificate(at.host)
		kind := "url"
		if i > 0 && s.shoal.Redirect {
			kind = "redirect"
			r.redirect = s.sites[0].origin()
		} else {
			c.requirePassword(s, &r, at.auto)
		}
		same := slices.IndexFunc(routes, func(other route) bool {
			return other.path == r.path && other.tls == r.tls && other.redirect == r.redirect &&
				other.usesDefaultCertificate == r.usesDefaultCertificate
		})
		if same >= 0 {
			routes[same].hosts = append(routes[same].hosts, at.host)
			routes[same].selfSigned = routes[same].selfSigned && r.selfSigned // the other host was accepted as plain HTTP
			continue
		}
		if i > 0 {
			r.name = withHash(s.name+"-"+kind, hash(nil, []any{s.name, r.path, r.tls, r.usesDefaultCertificate})[:6])
		}
		r.hosts = []string{at.host}
		routes = append(routes, r)
	}
	return routes
}

// hasDefaultCertificate falls back to what is deployed, so that an unreadable Secret changes no Ingress.
func (c *converter) hasDefaultCertificate(host string) bool {
	if sites := c.Cluster.Sites; sites != nil && !sites.DefaultUnknown {
		return sites.DefaultCovers(host)
	}
	for _, ingress := range c.Cluster.OwnIngresses {
		for _, tls := range ingress.Spec.TLS {
			if slices.Contains(tls.Hosts, host) {
				return tls.SecretName == ""
			}
		}
	}
	return false
}
