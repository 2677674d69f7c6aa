package gateway

import (
	"maps"
	"net/http"
	"net/netip"
	"slices"

	"shoal/mesh/gateway/table"
)

// accessPolicy is a compiled table.AccessPolicy.
type accessPolicy struct {
	closed      bool
	deny, allow []netip.Prefix
	login       *oidcLogin
	basic       *basic
	external    *external
	any         bool
	limits      *quota
}

func (m *maker) accessPolicy(g *table.AccessPolicy) *accessPolicy {
	if g == nil {
		return nil
	}
	made := &accessPolicy{closed: g.Closed, deny: prefixes(g.Deny), allow: prefixes(g.Allow), any: g.Any}
	if g.Login != nil {
		made.login = m.login(g.Login)
	}
	if g.Basic != nil {
		made.basic = m.basic(g.Basic)
	}
	if g.External != nil {
		made.external = &external{External: g.External, backend: m.backends[g.External.Backend],
			clientPort: hostHeaderURL.MatchString(g.External.URL)}
	}
	if g.Limits != nil {
		made.limits = &quota{Limits: g.Limits, except: prefixes(g.Limits.Except), clients: m.clients(g.Limits.Name)}
	}
	return made
}

// prefixes parses CIDRs that package table has already validated.
func prefixes(texts []string) []netip.Prefix {
	var all []netip.Prefix
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

func within(ranges []netip.Prefix, address netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(address) })
}

// refusal is the response to a request that an access policy denies.
type refusal struct {
	code    int
	text    string
	headers http.Header
	body    []byte // from the authentication service; replaces text
}

// authResult is what an access policy adds to a request that it allows.
type authResult struct {
	edits   []*headers // applied to the request
	cookies []string   // Set-Cookie values for the client
	always  bool       // set the cookies on error responses too
}

func (req *request) addAuthEdit(edit *table.Headers) {
	req.auth.edits = append(req.auth.edits, newHeaders(edit))
}

// carries reports whether a response with this status gets the authentication service's cookies. The statuses are those of nginx's add_header.
func carries(code int) bool {
	switch code {
	case 200, 201, 204, 206, 301, 302, 303, 304, 307, 308:
		return true
	}
	return false
}

// admit applies the access policies of the request's rule and of req.others, and responds to a request that fails one. Otherwise leave must be called
// when the request ends.
func (req *request) admit() (leave func(), in bool) {
	client, own := req.listener.client(req.r), req.rule.access
	leave = func() {}
	if own != nil && own.limits != nil && !within(own.limits.except, client) {
		if leave = own.limits.enter(client); leave == nil {
			req.say(http.StatusServiceUnavailable, "too many requests")
			return nil, false
		}
	}
	var refused *refusal
	for i := 0; i < len(req.others) && refused == nil; i++ {
		refused = req.others[i].rule.access.judge(req, client)
	}
	if refused == nil && own != nil {
		refused = own.judge(req, client)
	}
	if refused == nil {
		return leave, true
	}
	leave()
	maps.Copy(req.w.Header(), refused.headers)
	if refused.code == http.StatusFound || refused.body != nil {
		req.decorate(req.w.Header())
		req.finish(refused.code)
		_, _ = req.w.Write(refused.body) // fails only if the client has gone
	} else {
		req.say(refused.code, refused.text)
	}
	return nil, false
}

// judge returns the reason to deny a request, or nil.
func (g *accessPolicy) judge(req *request, client netip.Addr) *refusal {
	if g.closed {
		return &refusal{code: http.StatusServiceUnavailable,
			text: "the access control of this site is invalid or unsupported: see the events of its Ingress or the conditions of its route"}
	}
	if within(g.deny, client) {
		return &refusal{code: http.StatusForbidden}
	}
	if g.login != nil {
		if refused := g.login.check(req); refused != nil {
			return refused
		}
	}
	var checks []func() *refusal
	if len(g.allow) > 0 {
		checks = append(checks, func() *refusal {
			if within(g.allow, client) {
				return nil
			}
			return &refusal{code: http.StatusForbidden}
		})
	}
	if g.basic != nil {
		checks = append(checks, func() *refusal { return g.basic.check(req) })
	}
	if g.external != nil {
		checks = append(checks, func() *refusal { return g.external.check(req) })
	}
	var first *refusal
	for _, check := range checks {
		refused := check()
		switch {
		case refused == nil && g.any:
			return nil
		case refused == nil:
		case !g.any:
			return refused
		case first == nil || first.code == http.StatusForbidden: // prefer an authentication challenge to a 403
			first = refused
		}
	}
	return first
}
