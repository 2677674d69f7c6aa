package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/internal/warning"
)

// The variables, labels and files of https://github.com/nginx-proxy/nginx-proxy are those that its template nginx.tmpl reads.

const (
	// CertificateDir has the certificates of nginx-proxy. The names of its files decide which hosts need TLS, or a client certificate.
	CertificateDir = "/etc/nginx/certs"

	verifyClientLabel = "com.github.nginx-proxy.nginx-proxy.ssl_verify_client"
)

// nginxProxyVariables are the variables of the proxy that are converted, or cannot restrict access. Some have only one such value.
var nginxProxyVariables = strings.Fields(`ACME_HTTP_CHALLENGE_ACCEPT_UNKNOWN_HOST ACME_HTTP_CHALLENGE_LOCATION DEBUG DEBUG_ENDPOINT DEFAULT_EMAIL
	DEFAULT_HOST DEFAULT_ROOT DHPARAM_BITS DHPARAM_GENERATION DHPARAM_SKIP DISABLE_ACCESS_LOGS DOCKER_HOST ENABLE_HTTP2 ENABLE_HTTP3
	ENABLE_HTTP_ON_MISSING_CERT ENABLE_IPV6 ENABLE_PROXY_PROTOCOL=false HSTS HTTPS_METHOD HTTPS_PORT=443 HTTP_PORT=80 LOG_FORMAT LOG_FORMAT_ESCAPE
	LOG_JSON NGINX_CONTAINER_LABEL NON_GET_REDIRECT PREFER_IPV6_NETWORK RESOLVERS SHA1_UPSTREAM_NAME SSL_POLICY TRUST_DEFAULT_CERT
	TRUST_DOWNSTREAM_PROXY TZ`)

// nginxSettings is what decides whether nginx-proxy serves a host over plain HTTP.
type nginxSettings struct {
	env types.Mapping
	// certificates are named without ".crt".
	certificates []string
	// httpsOnly is set if port 80 is not public.
	httpsOnly bool
}

// nginxProxyRoutes converts the services that have VIRTUAL_HOST.
func (c *converter) nginxProxyRoutes(proxies []proxy, services []*service) (routes []*proxyRoute) {
	if len(services) == 0 {
		return nil
	}
	c.noteUnchecked(proxies, "nginx-proxy")
	settings := c.readNginxProxies(proxies)
	byHost := map[string][]types.Mapping{}
	for _, s := range c.services {
		env := s.Environment.ToMapping()
		for _, name := range splitCommas(strings.ToLower(env["LETSENCRYPT_HOST"] + "," + env["ACME_HOST"])) {
			settings.certificates = append(settings.certificates, strings.TrimPrefix(name, "*."))
		}
		for _, host := range virtualHosts(env) {
			byHost[host] = append(byHost[host], env)
		}
	}
	for _, s := range services {
		c.checkVirtualHost(s)
		env := s.Environment.ToMapping()
		for i, host := range virtualHosts(env) {
			r := &proxyRoute{service: s, key: s.key("environment"), portText: env["VIRTUAL_PORT"], defaultPort: httpPort, route: route{
				name: Name(fmt.Sprintf("%s-host-%d", s.name, i+1)), hosts: []string{host},
				path: cmp.Or(strings.TrimSuffix(env["VIRTUAL_PATH"], "/"), "/"), strip: env["VIRTUAL_DEST"] == "/",
			}}
			r.tls, r.tlsOnly = settings.tlsOf(host, byHost[host])
			if env["VIRTUAL_PROTO"] == "https" {
				r.options = map[string]string{backendProtocol: "HTTPS"}
			}
			routes = append(routes, r)
		}
	}
	return routes
}

func virtualHosts(env types.Mapping) []string {
	return splitCommas(strings.ToLower(env["VIRTUAL_HOST"]))
}

func (c *converter) checkVirtualHost(s *service) {
	const remedy = "remove it, or write the Ingress as a manifest"
	env := s.Environment.ToMapping()
	for name, allowed := range map[string][]string{
		"VIRTUAL_HOST_MULTIPORTS": nil, "NETWORK_ACCESS": {"external"}, "VIRTUAL_DEST": {"/"}, "VIRTUAL_PROTO": {"http", "https"},
		"EXTERNAL_HTTP_PORT": {"80"}, "EXTERNAL_HTTPS_PORT": {"443"},
	} {
		if env[name] != "" && !slices.Contains(allowed, env[name]) {
			c.refuseRoutes(s.key("environment"), remedy, "%s=%s has no equivalent", name, env[name])
		}
	}
	if value, set := s.Labels[verifyClientLabel]; set && value != "off" {
		c.refuseRoutes(s.key("labels"), remedy, "%s has no equivalent", verifyClientLabel)
	}
}

// tlsOf decides for a host, whose settings any of its services can give. If they disagree, the strictest applies.
func (n nginxSettings) tlsOf(host string, services []types.Mapping) (tls, tlsOnly bool) {
	values := func(name string) (all []string) {
		for _, env := range services {
			if env[name] != "" {
				all = append(all, env[name])
			}
		}
		if all == nil {
			return []string{n.env[name]}
		}
		return all
	}
	_, parent, _ := strings.Cut(host, ".")
	hasCertificate := values("CERT_NAME")[0] != "" || slices.ContainsFunc(n.certificates, func(name string) bool {
		return name == host || name == parent && strings.Contains(parent, ".") || name == "default"
	})
	needsCertificate := slices.ContainsFunc(values("ENABLE_HTTP_ON_MISSING_CERT"), func(v string) bool { return v != "" && !isTrue(v) })
	methods := values("HTTPS_METHOD")
	closesHTTP := slices.ContainsFunc(methods, func(m string) bool { return m != "noredirect" && m != "nohttps" })
	// A method that is written out shows that the host has a certificate, even if its file is not here.
	written := slices.Contains(methods, "redirect") || slices.Contains(methods, "nohttp")
	tlsOnly = n.httpsOnly || closesHTTP && (hasCertificate || needsCertificate || written)
	return tlsOnly || hasCertificate && slices.Contains(methods, "noredirect"), tlsOnly
}

func (c *converter) readNginxProxies(proxies []proxy) (settings nginxSettings) {
	companions := c.proxiesOf(acmeCompanion)
	if slices.ContainsFunc(companions, func(p proxy) bool { return isTrue(p.env["CREATE_DEFAULT_CERTIFICATE"]) }) {
		settings.certificates = []string{"default"}
	}
	for _, p := range proxies {
		settings.env = p.env
		files, opaque := c.certificateFiles(p, len(companions) > 0)
		for _, file := range files {
			if file == "ca.crt" || strings.HasSuffix(file, ".ca.crt") {
				opaque = append(opaque, "the client CA "+file)
			} else if name, is := strings.CutSuffix(file, ".crt"); is {
				settings.certificates = append(settings.certificates, strings.ToLower(name))
			}
		}
		plain, plainReason := p.publicPort(httpPort)
		secure, secureReason := p.publicPort(httpsPort)
		settings.httpsOnly = settings.httpsOnly || plain == 0 && secure != 0
		if !p.checked {
			continue
		}
		c.refuseOpaque(p, append(opaque, opaqueNginxParts(p)...))
		if secure == 0 && (plain == 0 || slices.ContainsFunc(p.Ports, func(port types.ServicePortConfig) bool { return port.Target == httpsPort })) {
			c.refuseRoutes(IngressKey, "if the routes may be public on every node, leave the proxy out with --skip "+p.Name,
				"the proxy is not on ports 80 and 443 of all addresses: %s", strings.TrimPrefix(plainReason+"; "+secureReason, "; "))
		}
	}
	return settings
}

func opaqueNginxParts(p proxy) []string {
	parts := p.opaqueParts(func(target string) bool {
		return withinAny(target, CertificateDir+" /etc/nginx/dhparam /usr/share/nginx/html")
	})
	if len(p.Command)+len(p.Entrypoint) > 0 {
		parts = append(parts, "its command")
	}
	for name, value := range p.env {
		if value != "" && !slices.Contains(nginxProxyVariables, name) && !slices.Contains(nginxProxyVariables, name+"="+value) {
			parts = append(parts, "the variable "+name)
		}
	}
	return parts
}

// certificateFiles returns the names in a proxy's CertificateDir, and the mounts that hide them. A named volume has what a companion has
// ordered. A directory of the host is where users put a client CA.
func (c *converter) certificateFiles(p proxy, hasCompanion bool) (files, opaque []string) {
	for _, secret := range p.Secrets {
		if path.Dir(secret.Target) == CertificateDir {
			files = append(files, path.Base(secret.Target))
		}
	}
	for _, v := range p.Volumes {
		listed, known := c.Project.Certificates[v.Source]
		switch target := path.Clean(v.Target); {
		case path.Dir(target) == CertificateDir:
			files = append(files, path.Base(target))
		case target != CertificateDir || v.Source == "":
		case known:
			files = append(files, listed...)
		case !hasCompanion || v.Type != types.VolumeTypeVolume:
			opaque = append(opaque, CertificateDir+" (its files are not on this machine)")
		default:
			c.warn(warning.Incomplete, IngressKey, "the files in %s of %s cannot be checked: if one is named ca.crt or HOST.ca.crt, the proxy "+
				"demands client certificates, and the Ingresses do not", CertificateDir, p.Name)
		}
	}
	return files, opaque
}
