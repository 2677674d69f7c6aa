package compose

import (
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"shoal/internal/warning"
)

// basicAuth is x-shoal.basic_auth of a service.
type basicAuth struct {
	User     string     `json:"user" required:"true" help:"The user's name."`
	Password secretText `json:"password" required:"true" help:"The password itself, usually a variable."`
}

// requirePassword applies x-shoal.basic_auth to the route of x-shoal.url.
func (c *converter) requirePassword(s *service, r *route) {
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
	if !r.tls {
		c.warn(warning.Exposure, key, "browsers send the password unencrypted, because the URL begins with http://")
	}
	if len(s.public) > 0 || len(s.container.Ports) > 0 || s.pod.Spec.HostNetwork {
		c.warn(warning.Exposure, key, "the password protects only the URL, not the service's published ports")
	}
}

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
