package compose

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// pathMatch says which paths a route gets.
type pathMatch int

const (
	// bySegments matches /a and /a/b. byCharacters also matches /a.php, as a proxy's login for /a does.
	bySegments pathMatch = iota
	byCharacters
	exactly
)

// route is one path of some hostnames. The empty hostname stands for all.
type route struct {
	name  string
	hosts []string
	path  string
	match pathMatch
	// strip removes the path from requests.
	strip bool
	// expression, if set, stands for path and match. Its second group is what strip keeps.
	expression string
	port       int32
	// tls asks for a certificate, and redirects to HTTPS when there is one. tlsOnly redirects in any case.
	tls, tlsOnly bool
	// selfSigned is set for a route without tls that is served only over HTTPS all the same. See encryptPasswords.
	selfSigned bool
	// usesDefaultCertificate leaves out the Secret of each hostname.
	usesDefaultCertificate bool
	// redirect, if set, is the scheme and hostname to which all requests are redirected.
	redirect string
	// isStrict refuses a new hostname that another project has.
	isStrict bool
	// logAll logs every request, and compress compresses responses.
	logAll, compress bool
	// users is an htpasswd file.
	users string
	// options are annotations of ingress-nginx, without their prefix.
	options map[string]string
}

// Options of a route.
const (
	backendProtocol = "backend-protocol"
	allowedSources  = "allowlist-source-range"
	maxBodySize     = "proxy-body-size"
)

// restrictions are the values by which a route denies requests. Each is "" if the route does not have it.
func (r route) restrictions() [3]string {
	return [3]string{r.users, r.options[allowedSources], r.options[maxBodySize]}
}

func (r route) isRestricted() bool { return r.restrictions() != [3]string{} }

// isAsStrictAs reports whether a route has every restriction of another.
func (r route) isAsStrictAs(other route) bool {
	own := r.restrictions()
	for i, value := range other.restrictions() {
		if value != "" && value != own[i] {
			return false
		}
	}
	return true
}

func (r route) hasHost(host string) bool {
	return slices.Contains(r.hosts, host) || slices.Contains(r.hosts, "")
}

// serves reports whether the route's Ingress matches a path.
func (r route) serves(path string) bool {
	rest, begins := strings.CutPrefix(path, r.path)
	return begins && (rest == "" || r.match == byCharacters || r.match == bySegments && (strings.HasSuffix(r.path, "/") || rest[0] == '/'))
}

func (r route) overlaps(other route) bool {
	sharesHost := slices.ContainsFunc(r.hosts, other.hasHost) || slices.ContainsFunc(other.hosts, r.hasHost)
	return sharesHost && (r.serves(other.path) || other.serves(r.path))
}

// compareSpecificity orders routes as the gateway does, the preferred one last.
func compareSpecificity(a, b route) int {
	rank := func(r route) (rank int) {
		if !slices.Contains(r.hosts, "") {
			rank += 2
		}
		if r.match == exactly {
			rank++
		}
		return rank
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(len(a.path), len(b.path)))
}

func (r route) isWholeHost() bool { return r.path == "/" && r.match != exactly }

// needsExpression reports whether no type of an Ingress' paths fits. The type Prefix ignores a final slash.
func (r route) needsExpression() bool {
	return !r.isWholeHost() && r.match != exactly && (r.strip || strings.HasSuffix(r.path, "/"))
}

// writeExpressions sets the expression of the routes that need one, and of all routes of their hosts.
//
// One regular expression makes the gateway read every path of its host as one, as ingress-nginx does: without regard to case, open at the
// end, and the longest text first. An open Path(`/health`) would then also take /healthcare from a login for the whole host.
func writeExpressions(routes []*proxyRoute) {
	hosts := map[string]bool{}
	var written []*proxyRoute
	for found := true; found; {
		found = false
		for _, r := range routes {
			needs := r.needsExpression() || slices.ContainsFunc(r.hosts, func(host string) bool { return hosts[host] })
			if r.expression != "" || r.isWholeHost() || !needs {
				continue
			}
			r.expression = "/(?-i)" + regexp.QuoteMeta(strings.TrimPrefix(r.path, "/")) + r.expressionEnd()
			for _, host := range r.hosts {
				hosts[host] = true
			}
			written = append(written, r)
			found = true
		}
	}
	slices.SortStableFunc(written, func(a, b *proxyRoute) int { return compareSpecificity(a.route, b.route) })
	for i, r := range written {
		for _, general := range written[:i] {
			for r.overlaps(general.route) && len(r.expression) <= len(general.expression) {
				r.expression += "()"
			}
		}
	}
}

func (r route) expressionEnd() string {
	switch {
	case r.match == exactly:
		return "$"
	case r.match == bySegments && !strings.HasSuffix(r.path, "/"):
		return "(/|$)(.*)"
	}
	return "(/?)(.*)"
}
