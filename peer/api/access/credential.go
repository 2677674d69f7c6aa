package access

import (
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	"k8s.io/apiserver/pkg/authentication/authenticator"
)

// credential is what authenticated a long-running request, with the ways in which it can become invalid.
type credential struct {
	// id is equal for equal credentials.
	id string
	// expires is zero if the credential does not tell.
	expires time.Time
	// renewable credentials are short-lived, and their clients replace them unattended. Their expiry closes only watches, which clients resume.
	renewable bool
	// revoked reports whether the keys and settings in memory refuse the credential. It ignores expiry.
	revoked func() bool
	// withdrawn asks the store or an authenticator, and may be nil. It ignores the expiry of a renewable credential, and reports false during an
	// outage: administrators need their open sessions most when the cluster has no quorum.
	withdrawn func(context.Context) bool
}

// credentialOf returns the credential of an authenticated request, or nil if the request has none.
func (c *Control) credentialOf(req *http.Request) *credential {
	used := usedToken(req.Context())
	switch {
	case strings.HasPrefix(used.token, sessionPrefix):
		return c.sessionCredential(used.token)
	case used.token != "":
		return c.tokenCredential(used.token, used.user)
	case req.TLS != nil && len(req.TLS.PeerCertificates) > 0:
		return c.certificateCredential(req.TLS.PeerCertificates, personal(req) == nil)
	}
	return nil
}

// certificateCredential takes renewable for the certificates of peers and pods.
func (c *Control) certificateCredential(chain []*x509.Certificate, renewable bool) *credential {
	leaf := chain[0]
	return &credential{id: string(leaf.Raw), expires: leaf.NotAfter, renewable: renewable, revoked: func() bool {
		options, _ := c.config.ClientCA.VerifyOptions()
		options.Intermediates = x509.NewCertPool()
		for _, intermediate := range chain[1:] {
			options.Intermediates.AddCert(intermediate)
		}
		if time.Now().After(leaf.NotAfter) {
			options.CurrentTime = leaf.NotAfter
		}
		_, err := leaf.Verify(options)
		return err != nil || c.revoked.refuse(leaf) != nil
	}}
}

// sessionCredential is for the tokens of the web UI and of `peer image login`.
func (c *Control) sessionCredential(token string) *credential {
	session, _ := c.sessions.verify(token) // revoked reports the error
	return &credential{id: token, expires: session.Ends, revoked: func() bool {
		_, err := c.sessions.verify(token)
		return err != nil || c.RevokedSince(session.User, session.Signed) != nil
	}}
}

func (c *Control) tokenCredential(token, user string) *credential {
	var claims jwt.Claims
	if parsed, err := jwt.ParseSigned(token); err == nil && parsed.UnsafeClaimsWithoutVerification(&claims) == nil {
		if c.accounts.accepts(claims.Issuer, parsed) {
			return c.accounts.credential(token, claims, parsed)
		}
		if c.issuers.find(claims.Issuer) != nil && claims.Expiry != nil {
			return c.oidcCredential(token, user, claims.Issuer, claims.Expiry.Time())
		}
	}
	// A bootstrap token, or one of the webhook: only the authenticator can tell whether it is still valid.
	return &credential{
		id: token, revoked: func() bool { return false },
		withdrawn: func(ctx context.Context) bool { return c.refuses(ctx, token) },
	}
}

func (c *Control) oidcCredential(token, user, issuerURL string, expires time.Time) *credential {
	return &credential{
		id: token, expires: expires, renewable: true,
		revoked: func() bool { return c.issuers.find(issuerURL) == nil || c.revoked.refuseOIDC(user, token) != nil },
		withdrawn: func(ctx context.Context) bool { // by a validation rule, or with the issuer's key
			issuer := c.issuers.find(issuerURL)
			valid := func() bool { return time.Now().Before(expires) }
			return valid() && issuer != nil && issuer.tokens.HealthCheck() == nil && c.refuses(ctx, token) && valid()
		},
	}
}

// refuses reports whether a new request with a token would get a definite refusal.
func (c *Control) refuses(ctx context.Context, token string) bool {
	req := &http.Request{Header: http.Header{"Authorization": {"Bearer " + token}}}
	_, ok, err := c.revoked.AuthenticateRequest(req.WithContext(authenticator.WithAudiences(ctx, c.config.Audiences)))
	return !ok && !errors.Is(err, errWebhookUnavailable)
}
