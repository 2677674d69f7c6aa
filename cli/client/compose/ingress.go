package compose

import (
	"cmp"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// addIngress serves x-shoal.url.
func (c *converter) addIngress(s *service) {
	key := s.key(extension + ".url")
	if s.shoal.URL == "" {
		if s.shoal.Port != 0 {
			c.refuse(s.key(extension+".port"), "set x-shoal.url too", "the port has no URL")
		}
		c.suggestURL(s)
		return
	}
	text := s.shoal.URL
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || !isSite(u) || s.job {
		c.refuse(key, "write https://HOSTNAME[/PATH] or http://HOSTNAME[/PATH], on a service that keeps running", "%s cannot be served", s.shoal.URL)
		return
	}
	port := s.httpPort()
	if port < 1 || port > maxPort {
		c.refuse(key, "set x-shoal.port", "the container's HTTP port is not known")
		return
	}
	if target := (corev1.ContainerPort{ContainerPort: port, Protocol: corev1.ProtocolTCP}); !slices.Contains(s.open, target) {
		s.open = append(s.open, target)
	}
	host, prefix := strings.ToLower(u.Host), cmp.Or(strings.TrimSuffix(u.Path, "/"), "/")
	if other := c.urls[host+prefix]; other != nil {
		c.refuse(key, "use another hostname or path", "service %s has the same URL", other.Name)
	}
	c.urls[host+prefix] = s
	backend := networkingv1.IngressBackend{
		Service: &networkingv1.IngressServiceBackend{Name: s.name, Port: networkingv1.ServiceBackendPort{Number: port}},
	}
	paths := []networkingv1.HTTPIngressPath{{Path: prefix, PathType: new(networkingv1.PathTypePrefix), Backend: backend}}
	ingress := &networkingv1.Ingress{ObjectMeta: c.meta(s, s.name), Spec: networkingv1.IngressSpec{
		IngressClassName: new("shoal"),
		Rules: []networkingv1.IngressRule{
			{Host: host, IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{Paths: paths}}},
		},
	}}
	if u.Scheme == "https" {
		secret := Name(host) + "-tls"
		ingress.Annotations = map[string]string{"nginx.ingress.kubernetes.io/ssl-redirect": "true"}
		ingress.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{host}, SecretName: secret}}
		c.note(key, "the certificate comes from the Secret %s, which the cluster orders if acme-email is set", secret)
	}
	c.note(key, "public at %s://%s%s", u.Scheme, host, prefix)
	c.add(key, networkingv1.SchemeGroupVersion, ingress)
}

func isSite(u *url.URL) bool {
	_, notAddress := netip.ParseAddr(u.Host)
	return (u.Scheme == "https" || u.Scheme == "http") && notAddress != nil && u.User == nil && u.RawQuery == "" && u.Fragment == "" &&
		len(validation.IsDNS1123Subdomain(strings.ToLower(u.Host))) == 0
}

// httpPort is x-shoal.port, or else the only TCP port that the file or the image declares.
func (s *service) httpPort() int32 {
	var ports []int32
	for _, port := range s.declaredPorts() {
		if port.Protocol == corev1.ProtocolTCP {
			ports = append(ports, port.Port)
		}
	}
	switch {
	case s.shoal.Port != 0:
		return s.shoal.Port
	case len(ports) == 1:
		return ports[0]
	case len(ports) > 0:
		return 0
	case len(s.image.Ports) == 1:
		return s.image.Ports[0]
	case s.image.Reference == "" && s.container.ImagePullPolicy != corev1.PullNever:
		return 80 // until the image has been inspected
	}
	return 0
}

var (
	traefikHost   = regexp.MustCompile("Host\\(`([^`]+)`")
	traefikPrefix = regexp.MustCompile("PathPrefix\\(`([^`]+)`")
	caddyPort     = regexp.MustCompile(`upstreams\s+(\d+)`)
)

// suggestURL only suggests what a proxy's labels mean: converting them without their middlewares could drop a login.
func (c *converter) suggestURL(s *service) {
	var host, prefix, port string
	scheme, routed := "http", false
	match := func(pattern *regexp.Regexp, value string) string {
		if found := pattern.FindStringSubmatch(value); found != nil {
			return found[1]
		}
		return ""
	}
	for _, labels := range []map[string]string{s.Labels, s.deploy.Labels} {
		for _, name := range sortedKeys(labels) {
			switch value := labels[name]; {
			case name == "caddy":
				host, scheme, routed = strings.TrimPrefix(strings.TrimPrefix(value, "https://"), "http://"), "https", true
			case name == "caddy.reverse_proxy":
				port = match(caddyPort, value)
			case !strings.HasPrefix(name, "traefik.http."):
			case strings.HasSuffix(name, ".rule"):
				host, prefix, routed = cmp.Or(host, match(traefikHost, value)), cmp.Or(prefix, match(traefikPrefix, value)), true
			case strings.HasSuffix(name, ".server.port"):
				port = value
			case strings.Contains(name, ".tls") && value != "false":
				scheme = "https"
			}
		}
	}
	if !routed {
		return
	}
	if port != "" {
		port = ", port: " + port
	}
	c.warn(s.key("labels"), "no proxy reads these labels; `x-shoal: {url: %s://%s%s%s}` serves the service, but without middlewares such as logins",
		scheme, cmp.Or(host, "HOSTNAME"), prefix, port)
}
