package compile

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"shoal/mesh/gateway/table"
)

// http compiles the rules of an HTTPRoute.
func (r *routeCompiler) http(rules []gatewayv1.HTTPRouteRule) []entry {
	var entries []entry
	for n := range rules {
		from := &rules[n]
		filters, served := r.filters(from.Filters)
		rule := table.Rule{Filters: filters, Timeouts: timeouts(from.Timeouts), Retry: retry(from.Retry), Session: session(from.SessionPersistence)}
		rule.Access = r.accessPolicy(from.Filters)
		for _, ref := range from.BackendRefs {
			share := table.BackendRef{Backend: r.backendOf(ref.BackendObjectReference), Weight: int(ptr.Deref(ref.Weight, 1))}
			own, ok := r.filters(ref.Filters)
			hasAuth := slices.ContainsFunc(ref.Filters, func(f gatewayv1.HTTPRouteFilter) bool { return f.ExternalAuth != nil })
			if own.Redirect != nil || own.CORS != nil || hasAuth {
				own.Redirect, own.CORS = nil, nil
				ok = false
				r.partial("redirects, CORS and ExternalAuth of a single backend are not supported")
			}
			share.Filters = own
			if !ok {
				share.Backend = r.statusBackend(500)
			}
			rule.Backends = append(rule.Backends, share)
		}
		if !served {
			rule = table.Rule{Backends: []table.BackendRef{{Backend: r.statusBackend(500), Weight: 1}}}
		}
		matches := from.Matches
		if len(matches) == 0 {
			matches = []gatewayv1.HTTPRouteMatch{{}}
		}
		r.table.Rules[r.ruleName(n)] = rule
		for i := range matches {
			if match, ok := r.httpMatch(&matches[i]); ok {
				entries = append(entries, entry{match: match, rule: r.ruleName(n), age: r.age})
			} else if rule.Access != nil { // dropping the match would leave its requests to an open rule
				r.table.Rules[r.ruleName(n)+"/closed"] = table.Rule{Access: &table.AccessPolicy{Closed: true}}
				path := r.budgetOf(r.GetNamespace()).validPath(match.Path)
				entries = append(entries, entry{match: table.Match{Path: path}, rule: r.ruleName(n) + "/closed", age: r.age})
			}
		}
	}
	return entries
}

// validPath replaces a regular expression that cannot be served by the literal text that it begins with.
func (b *budget) validPath(path table.Path) table.Path {
	if path.Kind != table.Regexp && path.Kind != table.Search || b.expression(path.Value) == nil {
		return path
	}
	text := strings.TrimPrefix(strings.TrimPrefix(path.Value, "(?i)"), "^")
	if end := strings.IndexAny(text, `\.+*?()|[]{}^$`); end >= 0 {
		text = text[:end]
	}
	return table.Path{Kind: table.Begins, Value: "/" + strings.TrimPrefix(text, "/")}
}

// partial records the message of the route's PartiallyInvalid condition. The first call wins.
func (r *routeCompiler) partial(format string, args ...any) {
	if r.partly == "" {
		r.partly = "Dropped Rule: " + fmt.Sprintf(format, args...)
	}
}

// httpMatch converts a match. It returns false if one of its regular expressions is invalid or exceeds the budget.
func (r *routeCompiler) httpMatch(from *gatewayv1.HTTPRouteMatch) (table.Match, bool) {
	match := table.Match{Method: string(ptr.Deref(from.Method, ""))}
	if from.Path != nil {
		value := ptr.Deref(from.Path.Value, "/")
		switch ptr.Deref(from.Path.Type, gatewayv1.PathMatchPathPrefix) {
		case gatewayv1.PathMatchExact:
			match.Path = table.Path{Kind: table.Exact, Value: value}
		case gatewayv1.PathMatchRegularExpression:
			match.Path = table.Path{Kind: table.Regexp, Value: value}
		default:
			if value = strings.TrimRight(value, "/"); value != "" {
				match.Path = table.Path{Kind: table.Prefix, Value: value}
			}
		}
	}
	seen := map[string]bool{}
	for _, h := range from.Headers {
		if name := strings.ToLower(string(h.Name)); !seen[name] { // only the first match for a header name applies
			seen[name] = true
			match.Headers = append(match.Headers, table.Value{Name: string(h.Name), Value: h.Value, Regexp: ptr.Deref(h.Type, "") == gatewayv1.HeaderMatchRegularExpression})
		}
	}
	clear(seen)
	for _, q := range from.QueryParams {
		if name := string(q.Name); !seen[name] {
			seen[name] = true
			match.Query = append(match.Query, table.Value{Name: name, Value: q.Value, Regexp: ptr.Deref(q.Type, "") == gatewayv1.QueryParamMatchRegularExpression})
		}
	}
	return match, r.expressions(match)
}

// expressions reports whether all regular expressions of a match can be served.
func (r *routeCompiler) expressions(match table.Match) bool {
	check := func(text string) bool {
		err := r.budgetOf(r.GetNamespace()).expression(text)
		if err != nil {
			r.partial("%s", err)
		}
		return err == nil
	}
	if match.Path.Kind == table.Regexp && !check(match.Path.Value) {
		return false
	}
	for _, values := range [][]table.Value{match.Headers, match.Query} {
		for _, v := range values {
			if v.Regexp && !check(v.Value) {
				return false
			}
		}
	}
	return true
}

// filters converts a list of filters. It returns false if one is unsupported, because skipping a filter could bypass access
// control.
func (r *routeCompiler) filters(from []gatewayv1.HTTPRouteFilter) (table.Filters, bool) {
	var into table.Filters
	for i := range from {
		f := &from[i]
		switch {
		case f.RequestHeaderModifier != nil:
			into.Request = headers(f.RequestHeaderModifier)
		case f.ResponseHeaderModifier != nil:
			into.Response = headers(f.ResponseHeaderModifier)
		case f.RequestMirror != nil:
			into.Mirrors = append(into.Mirrors, table.Mirror{Backend: r.backendOf(f.RequestMirror.BackendRef), Percent: percent(f.RequestMirror)})
		case f.RequestRedirect != nil:
			from := f.RequestRedirect
			into.Redirect = &table.Redirect{
				Scheme: ptr.Deref(from.Scheme, ""), Hostname: string(ptr.Deref(from.Hostname, "")), Path: pathEdit(from.Path),
				Port: int(ptr.Deref(from.Port, 0)), Status: ptr.Deref(from.StatusCode, 302),
			}
		case f.URLRewrite != nil:
			into.Rewrite = &table.Rewrite{Hostname: string(ptr.Deref(f.URLRewrite.Hostname, "")), Path: pathEdit(f.URLRewrite.Path)}
		case f.CORS != nil:
			into.CORS = cors(f.CORS)
		case f.ExternalAuth != nil: // see routeCompiler.accessPolicy
		default:
			r.partial("filters of type %s are not supported", f.Type)
			return table.Filters{}, false
		}
	}
	return into, true
}

func headers(from *gatewayv1.HTTPHeaderFilter) *table.Headers {
	into := &table.Headers{Remove: from.Remove}
	for _, h := range from.Set {
		into.Set = append(into.Set, table.Header{Name: string(h.Name), Value: h.Value})
	}
	for _, h := range from.Add {
		into.Add = append(into.Add, table.Header{Name: string(h.Name), Value: h.Value})
	}
	return into
}

func percent(from *gatewayv1.HTTPRequestMirrorFilter) float64 {
	switch {
	case from.Percent != nil:
		return float64(*from.Percent)
	case from.Fraction != nil:
		return min(100, 100*float64(from.Fraction.Numerator)/float64(max(1, ptr.Deref(from.Fraction.Denominator, 100))))
	}
	return 100
}

func pathEdit(from *gatewayv1.HTTPPathModifier) *table.PathEdit {
	switch {
	case from == nil:
		return nil
	case from.Type == gatewayv1.FullPathHTTPPathModifier:
		return &table.PathEdit{Full: new(ptr.Deref(from.ReplaceFullPath, ""))}
	}
	return &table.PathEdit{Prefix: new(ptr.Deref(from.ReplacePrefixMatch, ""))}
}

func cors(from *gatewayv1.HTTPCORSFilter) *table.CORS {
	into := &table.CORS{Credentials: ptr.Deref(from.AllowCredentials, false), MaxAge: int(from.MaxAge)}
	for _, o := range from.AllowOrigins {
		into.Origins = append(into.Origins, string(o))
	}
	for _, m := range from.AllowMethods {
		into.Methods = append(into.Methods, string(m))
	}
	for _, h := range from.AllowHeaders {
		into.Headers = append(into.Headers, string(h))
	}
	for _, h := range from.ExposeHeaders {
		into.Expose = append(into.Expose, string(h))
	}
	return into
}

// duration parses a Gateway API duration, which the API server has validated.
func duration(text *gatewayv1.Duration) time.Duration {
	d, _ := time.ParseDuration(string(ptr.Deref(text, "0s")))
	return max(0, d)
}

func timeouts(from *gatewayv1.HTTPRouteTimeouts) table.Timeouts {
	if from == nil {
		return table.Timeouts{}
	}
	return table.Timeouts{Request: duration(from.Request), BackendRequest: duration(from.BackendRequest)}
}

func retry(from *gatewayv1.HTTPRouteRetry) *table.Retry {
	if from == nil {
		return nil
	}
	into := &table.Retry{Attempts: max(0, ptr.Deref(from.Attempts, 1)), Backoff: duration(from.Backoff)}
	for _, code := range from.Codes {
		into.Codes = append(into.Codes, int(code))
	}
	return into
}

func session(from *gatewayv1.SessionPersistence) *table.Session {
	if from == nil {
		return nil
	}
	into := &table.Session{Kind: table.Cookie, Absolute: duration(from.AbsoluteTimeout)}
	if ptr.Deref(from.Type, "") == gatewayv1.HeaderBasedSessionPersistence {
		into.Kind = table.HeaderOfName
		into.Name = string(ptr.Deref(from.Header, gatewayv1.HeaderConfig{}).Name)
	} else if cookie := from.Cookie; cookie != nil {
		into.Name = string(ptr.Deref(cookie.Name, ""))
		into.Path = ptr.Deref(cookie.Path, "")
		into.Permanent = into.Absolute > 0 && ptr.Deref(cookie.LifetimeType, "") == gatewayv1.PermanentCookieLifetimeType
	}
	return into
}
