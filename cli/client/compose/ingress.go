package compose

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// addIngress serves x-shoal.url.
func (c *converter) addIngress(s *service) {
	if s.isScheduled() {
		return
	}
	key := s.key(extension + ".url")
	if !s.hasURL() {
		if s.shoal.Port != 0 {
			c.refuse(s.key(extension+".port"), "set x-shoal.url too", "the port has no URL")
		}
		if s.shoal.BasicAuth != nil {
			c.refuse(s.key(extension+".basic_auth"), "set x-shoal.url too", "the password has no URL")
		}
		if s.shoal.Redirect {
			c.refuse(s.key(extension+".redirect"), "list the URLs in x-shoal.url", "the redirect has no URL")
		}
		for name, on := range map[string]*bool{"access_log": s.shoal.AccessLog, "compress": s.shoal.Compress, "sticky": s.shoal.Sticky} {
			if len(s.routes) == 0 && ptr.Deref(on, false) {
				c.refuse(s.key(extension+"."+name), "set x-shoal.url too", "the service has no URL")
			}
		}
		c.suggestURL(s)
		return
	}
	if len(s.sites) == 0 { // readSites has refused them
		return
	}
	port := s.httpPort()
	if port < 0 || port > maxPort {
		c.refuse(s.key(extension+".port"), "write a number from 1 to 65535", "%d is not a port", port)
		return
	}
	if port == 0 {
		c.refuse(key, "set x-shoal.port", "the container's HTTP port is not known")
		return
	}
	for _, r := range c.siteRoutes(s, port) {
		c.addRoute(s, key, r)
	}
}

const nginxPrefix = "nginx.ingress.kubernetes.io/"

// addRoute adds an Ingress.
func (c *converter) addRoute(s *service, key string, r route) {
	if target := (corev1.ContainerPort{ContainerPort: r.port, Protocol: corev1.ProtocolTCP}); !slices.Contains(s.open, target) {
		s.open = append(s.open, target)
	}
	s.awaitPort(r.port)
	ingress := &networkingv1.Ingress{ObjectMeta: c.meta(s, r.name), Spec: networkingv1.IngressSpec{IngressClassName: new("shoal")}}
	match, options := r.ingressPath()
	match.Backend.Service = &networkingv1.IngressServiceBackend{Name: s.name, Port: networkingv1.ServiceBackendPort{Number: r.port}}
	maps.Copy(options, r.options)
	if r.redirect == "" {
		s.applySticky(options)
	} else {
		metav1.SetMetaDataAnnotation(&ingress.ObjectMeta, releaseapi.RedirectAnnotation, r.redirect+"$request_uri")
		options["permanent-redirect-code"] = "308" // 301 would turn a POST into a GET
	}
	if r.users != "" {
		options["auth-secret"] = c.addSecret(key, nil, s.name+"-users", map[string][]byte{"auth": []byte(r.users)})
	}
	if r.tls {
		options["ssl-redirect"] = "true"
	}
	if r.tlsOnly {
		options["force-ssl-redirect"] = "true"
	}
	for name, value := range options {
		metav1.SetMetaDataAnnotation(&ingress.ObjectMeta, nginxPrefix+name, value)
	}
	if ptr.Deref(s.shoal.AccessLog, r.logAll) {
		metav1.SetMetaDataAnnotation(&ingress.ObjectMeta, "shoal.io/access-log", "true")
	}
	if ptr.Deref(s.shoal.Compress, r.compress) {
		metav1.SetMetaDataAnnotation(&ingress.ObjectMeta, "shoal.io/compress", "true")
	}
	for _, host := range r.hosts {
		id := fmt.Sprint(host, r.path, r.match == exactly)
		if other := c.urls[id]; other != nil {
			c.refuse(key, "use another hostname or path", "service %s has the same URL, %s%s", other.Name, cmp.Or(host, "*"), r.path)
		}
		c.urls[id] = s
		paths := &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{match}}
		ingress.Spec.Rules = append(ingress.Spec.Rules,
			networkingv1.IngressRule{Host: host, IngressRuleValue: networkingv1.IngressRuleValue{HTTP: paths}})
		if r.tls {
			tls := networkingv1.IngressTLS{Hosts: []string{host}}
			if !r.usesDefaultCertificate {
				tls.SecretName = certificateSecret(host)
			}
			ingress.Spec.TLS = append(ingress.Spec.TLS, tls)
		}
		at := site{host: host, path: r.path, tls: r.tls || r.selfSigned}
		c.publicURLs = append(c.publicURLs, publicURL{site: at, service: s, key: key, route: r, match: match})
	}
	c.add(key, networkingv1.SchemeGroupVersion, ingress)
}

// ingressPath returns a route's path without a backend, and the options that the path needs.
func (r route) ingressPath() (networkingv1.HTTPIngressPath, map[string]string) {
	kind, options := networkingv1.PathTypePrefix, map[string]string{}
	switch {
	case r.expression != "":
		kind = networkingv1.PathTypeImplementationSpecific
		options["use-regex"] = "true"
		if r.strip {
			options["rewrite-target"] = "/$2"
			options["x-forwarded-prefix"] = strings.TrimSuffix(r.path, "/")
		}
	case r.match == exactly:
		kind = networkingv1.PathTypeExact
	case r.match == byCharacters && !r.isWholeHost(): // beside any annotation of ingress-nginx, this type compares strings
		kind = networkingv1.PathTypeImplementationSpecific
		options["use-regex"] = "false"
	}
	return networkingv1.HTTPIngressPath{Path: cmp.Or(r.expression, r.path), PathType: &kind}, options
}

// audience ends the note on a route, so that the plan tells a guarded route from an open one.
func (r route) audience() (text string) {
	if sources := r.options[allowedSources]; sources != "" {
		text = ", only from " + sources
	}
	if r.users != "" {
		text += ", with a password"
	}
	return text
}

// portCheckPeriod is in seconds.
const portCheckPeriod = 2

// awaitPort makes a service unready while the port of its first URL refuses connections. A health check does not replace this: it usually
// connects to localhost, and passes for a server that listens only there.
func (s *service) awaitPort(port int32) {
	switch probe := s.container.ReadinessProbe; {
	case probe == nil:
		connect := corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(port)}}
		s.container.ReadinessProbe = &corev1.Probe{ProbeHandler: connect, PeriodSeconds: portCheckPeriod}
	case probe.TCPSocket == nil && s.pod.Annotations[annotations.ReadyPort] == "":
		s.pod.Annotations[annotations.ReadyPort] = fmt.Sprint(port)
	}
	if s.pod.Annotations[annotations.OnExit] != "" {
		s.pod.Annotations[annotations.OnExit] = annotations.ExitStops
	}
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

// suggestURL says what the labels of a proxy mean that are not converted.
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
			case c.fromLabels || !strings.HasPrefix(name, "traefik.http."):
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
	c.warn(warning.Unavailable, s.key("labels"),
		"no proxy reads these labels; `x-shoal: {url: %s://%s%s%s}` serves the service, but without middlewares such as logins",
		scheme, cmp.Or(host, "HOSTNAME"), prefix, port)
}
