package compose

import (
	"cmp"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
)

// The values of --allow for what weakens a password or an allowlist.
const (
	RiskPlainPassword = "plain-password"
	RiskUnprotected   = "unprotected"
)

// basicAuth is x-shoal.basic_auth of a service.
type basicAuth struct {
	User     string     `json:"user" required:"true" help:"The user's name."`
	Password secretText `json:"password" required:"true" help:"The password itself, usually a variable."`
}

// requirePassword applies x-shoal.basic_auth to the route of x-shoal.url.
func (c *converter) requirePassword(s *service, r *route, isAuto bool) {
	auth, key := s.shoal.BasicAuth, s.key(extension+".basic_auth")
	if auth == nil {
		return
	}
	if strings.ContainsFunc(auth.User, func(r rune) bool { return r == ':' || r == '#' || unicode.IsSpace(r) || unicode.IsControl(r) }) {
		c.refuse(key+".user", "write a name without ':', '#' and spaces", "%s has the value %.80q", c.fileOf(key+".user"), auth.User)
	}
	// A random salt would change the release on every run. The gateway verifies each request, so a slow hash would also be a way to overload it.
	salt := hash(c.Salt, s.name)
	sum := sha1.Sum([]byte(string(auth.Password) + salt))
	r.users = auth.User + ":{SSHA}" + base64.StdEncoding.EncodeToString(append(sum[:], salt...)) + "\n"
	r.options["auth-type"] = "basic"
	// The user has not chosen the scheme of a generated URL.
	r.selfSigned = !r.tls && isAuto
	if !r.tls && !isAuto {
		c.refuseUnless(RiskPlainPassword, key, "write the URL with https://",
			"browsers send the password unencrypted, because the URL begins with http://")
	}
	c.checkBypass(s, r.port)
}

// checkBypass refuses the published ports that lead around a password. Another port than the URL's may serve something else, such as SSH.
// An address then says that it is meant to be public.
func (c *converter) checkBypass(s *service, target int32) {
	if s.pod.Spec.HostNetwork {
		c.refuseUnless(RiskUnprotected, s.key("network_mode"), "remove network_mode",
			"basic_auth protects only the URL, and the service's ports are open on its node")
	}
	if len(s.public)+len(s.container.Ports) == 0 {
		return
	}
	for _, port := range s.Ports {
		address, _ := netip.ParseAddr(strings.Trim(port.HostIP, "[]")) // publish has checked it
		isURLs := int32(port.Target) == target && protocolOf(port.Protocol) == corev1.ProtocolTCP
		if address.IsLoopback() || cmp.Or(port.Published, "0") == "0" || !isURLs && port.HostIP != "" {
			continue
		}
		remedy := fmt.Sprintf("remove the port, or write 127.0.0.1:%s:%d", port.Published, port.Target)
		if !isURLs {
			remedy += "; if it needs no password, write 0.0.0.0 as its address"
		}
		c.refuseUnless(RiskUnprotected, s.key("ports"), remedy, "basic_auth protects only the URL, and not the published port %s", port.Published)
	}
}

// encryptPasswords serves the generated URLs that have a password over HTTPS, with the gateway's own certificate. It follows nameJobs.
func (c *converter) encryptPasswords() {
	for _, u := range c.publicURLs {
		if ingress, is := c.added["Ingress/"+u.route.name].Object.(*networkingv1.Ingress); is && u.route.selfSigned {
			ingress.Spec.TLS = append(ingress.Spec.TLS, networkingv1.IngressTLS{Hosts: []string{u.host}})
			ingress.Annotations[forceHTTPS] = "true"
		}
	}
}

const forceHTTPS = nginxPrefix + "force-ssl-redirect"

// The options of a route with sticky sessions.
const (
	affinity   = "affinity"
	cookieName = "session-cookie-name"
)

// applySticky lets x-shoal.sticky override a proxy's labels. The cookie is valid for the whole host, so each service needs its own name.
func (s *service) applySticky(options map[string]string) {
	if sticky := s.shoal.Sticky; sticky != nil && *sticky {
		options[affinity] = "cookie"
	} else if sticky != nil {
		delete(options, affinity)
	}
	if options[affinity] != "" && options[cookieName] == "" {
		options[cookieName] = "shoal-" + s.name
	}
}

const stickyLabel = "loadbalancer.sticky"

// cookieOptions are the options of Traefik's sticky cookie with the values that the gateway accepts. The gateway's cookie is always HttpOnly.
var cookieOptions = map[string]struct {
	annotation string
	values     *regexp.Regexp
}{
	"name":     {cookieName, regexp.MustCompile(`^[-.\w]+$`)},
	"domain":   {"session-cookie-domain", regexp.MustCompile(`^[-.\w]+$`)},
	"path":     {"session-cookie-path", regexp.MustCompile(`^/[-.\w~/]*$`)},
	"maxage":   {"session-cookie-max-age", regexp.MustCompile(`^\d{1,9}$`)},
	"samesite": {"session-cookie-samesite", regexp.MustCompile(`^(?i:none|lax|strict)$`)},
	"secure":   {"session-cookie-secure", regexp.MustCompile(`^(?i:true|false)$`)},
	"httponly": {"", regexp.MustCompile(`^(?i:true|false)$`)},
}

// stickyOptions converts the sticky cookie of a Traefik service.
func stickyOptions(backend labelSet) (map[string]string, error) {
	options := map[string]string{}
	for _, label := range sortedKeys(backend) {
		value := backend[label]
		name, isOption := strings.CutPrefix(label, stickyLabel+".cookie.")
		option, known := cookieOptions[name]
		switch {
		case !strings.HasPrefix(label, stickyLabel):
			continue
		case slices.Contains([]string{stickyLabel, stickyLabel + ".cookie"}, label):
			if !backend.enables(label) || strings.EqualFold(value, "false") {
				continue
			}
		case !isOption || !known || !option.values.MatchString(value):
			return nil, fmt.Errorf("%s=%s of its service has no equivalent", label, value)
		case name == "samesite":
			options[option.annotation] = strings.ToUpper(value[:1]) + strings.ToLower(value[1:])
		case name == "secure":
			options[option.annotation] = strings.ToLower(value)
		case option.annotation != "":
			options[option.annotation] = value
		}
		options[affinity] = "cookie"
	}
	return options, nil
}
