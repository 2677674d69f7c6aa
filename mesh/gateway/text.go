package gateway

import (
	"net/http"
	"net/textproto"
	"net/url"
	"strings"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

// text expands the variables in a template of the table with this request's values.
func (req *request) text(text string) string {
	return table.ExpandText(text, func(name string) string { return variable(name, req.r, req.route, req.listener) })
}

// variable returns the value of an nginx variable for a request.
func variable(name string, r *http.Request, route *route, l *listener) string {
	switch name {
	case "host":
		return hostname(r.Host)
	case "http_host", "best_http_host":
		return r.Host
	case "scheme", "pass_access_scheme":
		return l.scheme(r)
	case "request_uri":
		return requestURI(r)
	case "escaped_request_uri":
		return strings.ReplaceAll(url.QueryEscape(requestURI(r)), "+", "%20")
	case "uri":
		return r.URL.EscapedPath()
	case "args", "query_string":
		return r.URL.RawQuery
	case "is_args":
		if r.URL.RawQuery != "" {
			return "?"
		}
		return ""
	case "remote_addr":
		return l.client(r).String()
	case "request_method":
		return r.Method
	}
	if header, ok := strings.CutPrefix(name, "http_"); ok {
		return strings.Join(login.WithoutCookies(r.Header)[textproto.CanonicalMIMEHeaderKey(strings.ReplaceAll(header, "_", "-"))], ", ")
	}
	if route == nil || route.pattern == nil {
		return ""
	}
	groups, n := route.pattern.FindStringSubmatch(r.URL.Path), int(name[0]-'0')
	if n >= len(groups) {
		return ""
	}
	return (&url.URL{Path: groups[n]}).EscapedPath()
}

func requestURI(r *http.Request) string {
	if strings.HasPrefix(r.RequestURI, "/") {
		return r.RequestURI
	}
	return r.URL.RequestURI()
}
