package access

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	"k8s.io/apiserver/pkg/authentication/authenticator"

	"shoal/peer/pki"
)

const (
	revocationsSetting = pki.RevocationsName

	// revocationsTimeout is how long a starting peer makes users wait for the list of revoked certificates. After that it admits them, so
	// that an administrator can still repair a cluster whose store cannot be read.
	revocationsTimeout = 10 * time.Second
)

// revokedUsers refuses expired and revoked client certificates, before any other authenticator sees a request.
type revokedUsers struct {
	next  authenticator.Request
	told  Cluster // notified of each change
	list  atomic.Pointer[pki.Revocations]
	first chan struct{} // closed once the list is known, or the wait has timed out
	once  sync.Once
}

func newRevokedUsers(next authenticator.Request, told Cluster) *revokedUsers {
	r := &revokedUsers{next: next, told: told, first: make(chan struct{})}
	r.list.Store(&pki.Revocations{})
	return r
}

// known releases the requests that wait for the list.
func (r *revokedUsers) known() { r.once.Do(func() { close(r.first) }) }

func (r *revokedUsers) set(data map[string]string) error {
	list, err := pki.ParseRevocations(data[pki.RevocationsKey])
	if err != nil {
		return err
	}
	before := r.list.Swap(&list)
	r.known()
	if maps.EqualFunc(list, *before, time.Time.Equal) {
		return nil
	}
	r.told.Revoked()
	return nil
}

// refuse returns an error for the certificate of a revoked user, or of a peer that is no longer a member.
func (r *revokedUsers) refuse(leaf *x509.Certificate) error {
	if len(leaf.URIs) > 0 {
		if peer, err := pki.ParsePeer(leaf); err == nil {
			return r.told.RefusePeer(peer)
		}
	}
	return r.list.Load().Refuse(leaf)
}

// refusingOIDC wraps the cached authenticator of OIDC tokens, so that a revocation applies at once.
func (r *revokedUsers) refusingOIDC(next authenticator.Token) authenticator.Token {
	return authenticator.TokenFunc(func(ctx context.Context, token string) (*authenticator.Response, bool, error) {
		response, ok, err := next.AuthenticateToken(ctx, token)
		if !ok {
			return response, ok, err
		}
		select {
		case <-r.first:
		case <-ctx.Done():
			return nil, false, ctx.Err()
		}
		if err := r.refuseOIDC(response.User.GetName(), token); err != nil {
			return nil, false, err
		}
		return response, true, nil
	})
}

// refuseOIDC returns an error for a verified token that was issued before its user was revoked. OIDC requires the claim iat, so a token without
// that claim counts as older.
func (r *revokedUsers) refuseOIDC(user, token string) error {
	since, found := (*r.list.Load())[user]
	if !found {
		return nil
	}
	var claims jwt.Claims
	parsed, err := jwt.ParseSigned(token)
	if err == nil && parsed.UnsafeClaimsWithoutVerification(&claims) == nil && claims.IssuedAt != nil && !claims.IssuedAt.Time().Before(since) {
		return nil
	}
	return fmt.Errorf("the tokens of user %q from before %s have been revoked", user, since.UTC().Format(time.RFC3339))
}

// EndRefused closes the long-running requests of the peers that Cluster.RefusePeer now refuses.
func (c *Control) EndRefused() { c.open.closeRevoked() }

// RevokedSince returns an error if a user's certificates were revoked after a time at which the user was authenticated.
func (c *Control) RevokedSince(user string, authenticated time.Time) error {
	return c.revoked.list.Load().RefuseSigned(user, authenticated)
}

// AuthenticateRequest implements authenticator.Request.
func (r *revokedUsers) AuthenticateRequest(req *http.Request) (*authenticator.Response, bool, error) {
	if err := refuseExpired(req, time.Now()); err != nil {
		return nil, false, err
	}
	if personal(req) != nil {
		select {
		case <-r.first:
		case <-req.Context().Done():
			return nil, false, req.Context().Err()
		}
	}
	if leaf := revocable(req); leaf != nil {
		if err := r.refuse(leaf); err != nil {
			return nil, false, err
		}
	}
	return r.next.AuthenticateRequest(req)
}

// refuseExpired returns an error for a request whose client certificate has expired. The TLS handshake accepts those of users, so that they
// learn the reason. Such a request is not anonymous, and no token makes up for the certificate.
func refuseExpired(req *http.Request, now time.Time) error {
	if req.TLS == nil || len(req.TLS.PeerCertificates) == 0 || !now.After(req.TLS.PeerCertificates[0].NotAfter) {
		return nil
	}
	leaf := req.TLS.PeerCertificates[0]
	return fmt.Errorf("the client certificate of %q expired at %s: `peer status` with this kubeconfig names the command that renews it",
		leaf.Subject.CommonName, leaf.NotAfter.UTC().Format(time.RFC3339))
}

// revocable is the client certificate of a request if it is a user's or a peer's, and otherwise nil.
func revocable(req *http.Request) *x509.Certificate {
	if req.TLS != nil && len(req.TLS.PeerCertificates) > 0 && len(req.TLS.PeerCertificates[0].URIs) > 0 {
		return req.TLS.PeerCertificates[0]
	}
	return personal(req)
}

// personal is the client certificate of a request if it is a user's, and otherwise nil.
func personal(req *http.Request) *x509.Certificate {
	if req.TLS == nil || len(req.TLS.PeerCertificates) == 0 || strings.HasPrefix(req.TLS.PeerCertificates[0].Subject.CommonName, "system:") {
		return nil
	}
	return req.TLS.PeerCertificates[0]
}
