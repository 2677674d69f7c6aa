package gateway

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"shoal/mesh/gateway/table"
)

// guard is a table.Guard made ready.
type guard struct {
	closed      bool
	deny, allow []netip.Prefix
	login       *login
	basic       *basic
	external    *external
	any         bool
	limits      *quota
}

func (m *maker) guard(g *table.Guard) *guard {
	if g == nil {
		return nil
	}
	made := &guard{closed: g.Closed, deny: prefixes(g.Deny), allow: prefixes(g.Allow), any: g.Any}
	if g.Login != nil {
		made.login = m.login(g.Login)
	}
	if g.Basic != nil {
		made.basic = m.basic(g.Basic)
	}
	if g.External != nil {
		made.external = &external{External: g.External, backend: m.backends[g.External.Backend]}
	}
	if g.Limits != nil {
		made.limits = &quota{Limits: g.Limits, except: prefixes(g.Limits.Except), clients: m.clients(g.Limits.Name)}
	}
	return made
}

// prefixes expects texts that passed table's checks.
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

// refusal is an answer to who may not come in.
type refusal struct {
	code    int
	text    string
	headers http.Header
	body    []byte // of a judge, in place of the text
}

// vouched is what a guard has found out about a request that it lets in.
type vouched struct {
	edits   []*headers // of the request
	cookies []string   // for the client
	always  bool       // also with bad answers
}

func (j *job) vouch(edit *table.Headers) { j.vouched.edits = append(j.vouched.edits, newHeaders(edit)) }

// carries reports whether an answer of this status has the cookies of who has let the request in, as nginx's add_header has it.
func carries(code int) bool {
	switch code {
	case 200, 201, 204, 206, 301, 302, 303, 304, 307, 308:
		return true
	}
	return false
}

// admit answers who may not come in, and reports whether a request may. Then leave is to be called at its end.
func (j *job) admit(g *guard) (leave func(), in bool) {
	if g.closed {
		j.say(http.StatusServiceUnavailable,
			"this page is guarded in a way that is not served here, and therefore closed: its Ingress or route says why")
		return nil, false
	}
	client := j.client()
	leave = func() {}
	if g.limits != nil && !within(g.limits.except, client) {
		if leave = g.limits.enter(client); leave == nil {
			j.say(http.StatusServiceUnavailable, "too many requests")
			return nil, false
		}
	}
	refused := g.judge(j, client)
	if refused == nil {
		return leave, true
	}
	leave()
	for name, values := range refused.headers {
		j.w.Header()[name] = values
	}
	if refused.code == http.StatusFound || refused.body != nil {
		j.decorate(j.w.Header())
		j.finish(refused.code)
		_, _ = j.w.Write(refused.body) // the client has gone
	} else {
		j.say(refused.code, refused.text)
	}
	return nil, false
}

// judge returns why a request may not come in, or nil.
func (g *guard) judge(j *job, client netip.Addr) *refusal {
	if within(g.deny, client) {
		return &refusal{code: http.StatusForbidden}
	}
	if g.login != nil {
		if refused := g.login.check(j); refused != nil {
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
		checks = append(checks, func() *refusal { return g.basic.check(j) })
	}
	if g.external != nil {
		checks = append(checks, func() *refusal { return g.external.check(j) })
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
		case first == nil || first.code == http.StatusForbidden: // who can prove to be somebody should be asked to
			first = refused
		}
	}
	return first
}

// client is the address that a request comes from: what trusted proxies have said about it counts.
func (j *job) client() netip.Addr {
	address := plainAddress(clientAddress(j.r.RemoteAddr))
	if len(j.listener.trusted) == 0 {
		return address
	}
	chain := strings.Split(strings.Join(j.r.Header["X-Forwarded-For"], ","), ",")
	for len(chain) > 0 && within(j.listener.trusted, address) {
		before := plainAddress(strings.TrimSpace(chain[len(chain)-1]))
		if !before.IsValid() {
			break
		}
		address, chain = before, chain[:len(chain)-1]
	}
	return address
}

func plainAddress(text string) netip.Addr {
	address, err := netip.ParseAddr(text)
	if err != nil {
		return netip.Addr{}
	}
	return address.Unmap().WithZone("")
}
