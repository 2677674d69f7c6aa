package compile

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/mesh/gateway/passwords"
	"shoal/mesh/gateway/table"
)

// accessPolicy builds the policy of the Ingress' paths and reports the annotations that are ignored. Unsupported access control fails closed.
func (i *ingressCompiler) accessPolicy() {
	for _, why := range i.Ignored {
		i.problem("AnnotationIgnored", "%s", why)
	}
	g := i.Access
	why := slices.Clone(i.Closed)
	for _, make := range []func(*table.AccessPolicy) error{i.logsIn, i.passwords, i.externalAuth, i.limits, i.responseHeaders} {
		if err := make(&g); err != nil {
			why = append(why, err.Error())
		}
	}
	paths := 1
	for _, rule := range i.ingress.Spec.Rules {
		paths += len(pathsOf(&rule)) + 1 // with the default backend
	}
	if err := i.budgetOf(i.ingress.Namespace).policy(paths, g, i.headed, i.CORS, i.Redirect, i.Session, i.Rewrite, i.Prefix, i.Host); err != nil {
		why = append(why, err.Error())
	}
	if len(why) > 0 {
		i.problem("PageClosed", "all paths return 503, because their access control is invalid or unsupported: %s", strings.Join(why, "; "))
		i.Closed, i.access = why, &table.AccessPolicy{Closed: true}
		return
	}
	if len(g.Allow)+len(g.Deny) > 0 || g.Login != nil || g.Basic != nil || g.External != nil || g.Limits != nil {
		i.access = &g
	}
}

// accessFor is the policy of one path. As in ingress-nginx, a path for ACME challenges needs no credentials; IP lists and rate limits still apply.
func (i *ingressCompiler) accessFor(path *networkingv1.HTTPIngressPath) *table.AccessPolicy {
	if i.access == nil || !strings.HasPrefix(path.Path, challenges) {
		return i.access
	}
	exempt := *i.access
	exempt.Login, exempt.Basic, exempt.External = nil, nil, nil
	return &exempt
}

// inNamespace reads NAME or NAMESPACE/NAME. What belongs to another namespace is not for this one to use.
func (i *ingressCompiler) inNamespace(text string) (types.NamespacedName, error) {
	namespace, name, both := strings.Cut(text, "/")
	if !both {
		namespace, name = i.ingress.Namespace, text
	}
	if namespace != i.ingress.Namespace {
		return types.NamespacedName{}, fmt.Errorf("%s is in another namespace", text)
	}
	return types.NamespacedName{Namespace: namespace, Name: name}, nil
}

// passwords reads the users of a page.
func (i *ingressCompiler) passwords(g *table.AccessPolicy) error {
	if i.Basic == nil {
		return nil
	}
	name, err := i.inNamespace(i.Basic.Secret)
	if err != nil {
		return err
	}
	secret, err := i.Secret(name)
	if err != nil {
		return fmt.Errorf("the Secret %s %w", name, err)
	}
	text := string(secret.Data["auth"])
	if i.Basic.Map {
		var b strings.Builder
		for _, user := range slices.Sorted(maps.Keys(secret.Data)) {
			fmt.Fprintf(&b, "%s:%s\n", user, strings.TrimSpace(string(secret.Data[user])))
		}
		text = b.String()
	} else if _, has := secret.Data["auth"]; !has {
		return fmt.Errorf("the Secret %s has no key auth with an htpasswd file", name)
	}
	if _, err := passwords.Read(text); err != nil {
		i.problem("PasswordNotRead", "in the Secret %s %s", name, strings.ReplaceAll(err.Error(), "\n", ", "))
	}
	g.Basic = &table.Basic{Realm: i.Basic.Realm, Users: text}
	return nil
}

// serviceHost is the name of a Service.
var serviceHost = regexp.MustCompile(`^([-a-z0-9]+)\.([-a-z0-9]+)\.svc(?:\.cluster\.local)?$`)

// inCluster returns serviceHost's submatches for a Service's hostname, also in a custom cluster domain, and nil for other hosts.
func (c *Cluster) inCluster(host string) []string {
	host = strings.TrimSuffix(host, ".")
	if service, found := strings.CutSuffix(host, ".svc."+c.Domain); found && c.Domain != "" {
		host = service + ".svc"
	}
	return serviceHost.FindStringSubmatch(host)
}

// externalAuth resolves auth-url.
func (i *ingressCompiler) externalAuth(g *table.AccessPolicy) error {
	if g.External == nil {
		return nil
	}
	x := *g.External
	g.External = &x
	if i.ExternalHeaders != "" {
		headers, err := i.headers(i.ExternalHeaders)
		if err != nil {
			return err
		}
		x.Headers = append(slices.Clip(x.Headers), headers...)
	}
	scheme, rest, _ := strings.Cut(x.URL, "://")
	host, _, _ := strings.Cut(rest, "/")
	at := url.URL{Host: host}
	if strings.Contains(host, "$") && at.Port() != "" && i.servesAnyHost() {
		return errors.New("auth-url: with $host and a port, every rule needs an exact host, or clients could choose the authentication service")
	}
	service := i.inCluster(at.Hostname())
	if service == nil {
		return nil
	}
	port := 80
	if scheme == "https" {
		port = 443
	}
	if text := at.Port(); text != "" {
		port, _ = strconv.Atoi(text) // url has read it
	}
	name, err := i.ingressBackend(types.NamespacedName{Namespace: service[2], Name: service[1]}, int32(port), "")
	if err != nil {
		return fmt.Errorf("auth-url: %w", err)
	}
	if scheme == "https" {
		name = i.speaking(name, "tls", table.BackendTLS, &table.UpstreamTLS{Unverified: true})
	}
	x.Backend = name
	return nil
}

func (i *ingressCompiler) servesAnyHost() bool {
	rules := i.ingress.Spec.Rules
	return len(rules) == 0 || slices.ContainsFunc(rules, func(r networkingv1.IngressRule) bool { return r.Host == "" || r.Host[0] == '*' })
}

// limits gives them their name: all paths of an Ingress count together.
func (i *ingressCompiler) limits(g *table.AccessPolicy) error {
	if g.Limits != nil {
		l := *g.Limits
		l.Name = keyOf(i.ingress).String()
		g.Limits = &l
	}
	return nil
}

// responseHeaders reads custom-headers.
func (i *ingressCompiler) responseHeaders(*table.AccessPolicy) error {
	if i.Headers == "" {
		return nil
	}
	headers, err := i.headers(i.Headers)
	i.headed = &table.Headers{Set: headers}
	return err
}

var (
	headerName  = regexp.MustCompile(`^[-\w]+$`)
	headerValue = regexp.MustCompile(`^[\x20-\x7e]*$`)
)

func (i *ingressCompiler) headers(config string) ([]table.Header, error) {
	name, err := i.inNamespace(config)
	if err != nil {
		return nil, err
	}
	found, err := i.ConfigMap(name)
	if err != nil {
		return nil, fmt.Errorf("the ConfigMap %s %w", name, err)
	}
	for key, value := range found.Data {
		if !headerName.MatchString(key) || !headerValue.MatchString(value) {
			return nil, fmt.Errorf("%s in the ConfigMap %s is not a valid header", key, name)
		}
	}
	return headersOf(found.Data), nil
}

// speaking is a backend that is asked by another protocol than its Service's port says.
func (c *compiler) speaking(backend, how string, protocol table.BackendProtocol, tls *table.UpstreamTLS) string {
	other := c.table.Backends[backend]
	if other.Status != 0 {
		return backend
	}
	other.Protocol, other.TLS = protocol, tls
	c.table.Backends[backend+"/"+how] = other
	return backend + "/" + how
}

// backendLike is the backend of a path of another Ingress, asked as the annotations of this one say.
func (i *ingressCompiler) backendLike(other *ingressCompiler, path *networkingv1.HTTPIngressPath) string {
	name := other.backendOf(&path.Backend)
	switch i.Protocol {
	case "HTTP":
		return i.speaking(name, "http", table.BackendHTTP, nil)
	case "AUTO_HTTP":
		i.problem("AnnotationIgnored", "backend-protocol: AUTO_HTTP is treated as HTTP")
	case "GRPC":
		return i.speaking(name, "h2c", table.BackendH2C, nil)
	case "HTTPS", "GRPCS":
		tls, key, err := i.proven(path)
		if err != nil {
			other.problem("UnsupportedBackend", "%s", err)
			return i.answer(503)
		}
		return i.speaking(name, "tls"+key, table.BackendTLS, tls)
	case "FCGI":
		other.problem("UnsupportedBackend", "FastCGI backends are not supported")
		return i.answer(503)
	}
	return name
}

// proven is whom a backend must prove to be, with a name for that.
func (i *ingressCompiler) proven(path *networkingv1.HTTPIngressPath) (*table.UpstreamTLS, string, error) {
	made := &table.UpstreamTLS{Unverified: !i.Upstream.Verify, Hostname: i.Upstream.Name}
	if made.Hostname == "" && i.Upstream.Verify && path.Backend.Service != nil {
		made.Hostname = path.Backend.Service.Name + "." + i.ingress.Namespace + ".svc"
	}
	if i.Upstream.Secret == "" {
		if i.Upstream.Verify {
			return nil, "", errors.New("proxy-ssl-verify needs proxy-ssl-secret, with the CA certificate in ca.crt")
		}
		return made, "/" + made.Hostname, nil
	}
	name, err := i.inNamespace(i.Upstream.Secret)
	if err != nil {
		return nil, "", err
	}
	secret, err := i.Secret(name)
	if err != nil {
		return nil, "", fmt.Errorf("the Secret %s %w", name, err)
	}
	made.CA = string(secret.Data["ca.crt"])
	if made.CA == "" && i.Upstream.Verify {
		return nil, "", fmt.Errorf("the Secret %s has no ca.crt", name)
	}
	if len(secret.Data[corev1.TLSCertKey]) > 0 {
		if made.Certificate, err = i.certificate(name); err != nil {
			return nil, "", err
		}
	}
	return made, "/" + made.Hostname + "/" + name.Name, nil
}
