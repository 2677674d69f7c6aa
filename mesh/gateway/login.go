package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"strings"
	"time"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

// oidcLogin is a compiled table.Login.
type oidcLogin struct {
	*login.Login
	sessions *login.Sessions[headers]
}

// login reuses the previous table's login, with its discovered issuer and its cached sessions.
func (m *maker) login(config *table.Login) *oidcLogin {
	key := login.CookieName(config)
	made := m.made.logins[key]
	if made == nil && m.last != nil {
		made = m.last.logins[key]
	}
	if made == nil {
		transport := m.gateway.outside
		if config.CA != "" {
			transport = transport.Clone()
			transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
			transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(config.CA)) // validated by the peer
		}
		l := login.New(config, m.gateway.issuerTransport(transport))
		made = &oidcLogin{Login: l, sessions: login.NewSessions(l, newHeaders)}
	}
	m.made.logins[key] = made
	return made
}

// check admits requests with a session, and redirects other browsers to the issuer.
func (l *oidcLogin) check(req *request) *refusal {
	r := req.r
	host := hostname(r.Host)
	if req.listener.scheme(r) != "https" { // the cookie is as good as a password
		return &refusal{code: http.StatusFound, headers: http.Header{"Location": {"https://" + host + requestURI(r)}}}
	}
	if edit := l.sessions.Find(r, host, time.Now()); edit != nil {
		req.auth.edits = append(req.auth.edits, edit)
		return nil
	}
	if r.Method != http.MethodGet || !strings.Contains(r.Header.Get("Accept"), "text/html") {
		return &refusal{code: http.StatusUnauthorized, text: "login required: open this site in a browser"}
	}
	redirect, err := l.Begin(r, host, requestURI(r))
	if err != nil {
		req.listener.gateway.loginFailed(req.rule.name, err)
		return &refusal{code: http.StatusServiceUnavailable, text: "the identity provider is unreachable or misconfigured"}
	}
	return &refusal{code: http.StatusFound, headers: redirect}
}

// serveLogin handles the OIDC callback and the logout path, and reports whether it did.
func (l *listener) serveLogin(w http.ResponseWriter, r *http.Request, host string) bool {
	if r.URL.Path == login.LogoutPath {
		return login.Logout(w, r)
	}
	target := login.ReturnURL(r)
	if target == nil || l.scheme(r) != "https" {
		return false
	}
	original := r.Clone(r.Context())
	original.URL = target
	protected := l.loginFor(host, original)
	if protected == nil {
		return false
	}
	w.Header().Set("Cache-Control", "no-store")
	if refused := protected.access.login.Finish(w, r, host); refused != nil {
		if refused.Cause != nil {
			l.gateway.loginFailed(protected.name, refused.Cause)
		}
		http.Error(w, refused.Text, refused.Code)
		l.logOwn(r, protected, refused.Code, refused.LogText())
		return true
	}
	w.Header().Set("Location", "https://"+r.Host+target.RequestURI())
	w.WriteHeader(http.StatusFound)
	l.logOwn(r, protected, http.StatusFound, "")
	return true
}

// loginFailed records why a login for a rule has failed.
func (g *Gateway) loginFailed(rule string, cause error) {
	if message, added := g.loginFailures.Add(rule, cause); added {
		g.log.Warn("OIDC login failed", "rule", rule, "error", message)
	}
}
