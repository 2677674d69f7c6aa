package access

import (
	"context"
	"crypto/x509"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/peer/api/keys"
	"shoal/peer/pki"
)

const (
	revocationsSetting = pki.RevocationsName

	// revocationsTimeout is how long after its start a peer lets users wait until it knows whose certificates were taken back. Then it lets them in:
	// who repairs a cluster that cannot be read must not stand outside.
	revocationsTimeout = 10 * time.Second
)

// revokedUsers refuses client certificates that were taken back, before anything else looks at a request.
type revokedUsers struct {
	next  authenticator.Request
	told  Cluster // of each change
	list  atomic.Pointer[pki.Revocations]
	first chan struct{} // closed once the list is known, or will not be waited for any more
	once  sync.Once

	mu   sync.Mutex
	long map[*longRequest]bool
}

// longRequest is a watch, a followed log or a session that is under way.
type longRequest struct {
	leaf *x509.Certificate
	end  context.CancelFunc
}

func newRevokedUsers(next authenticator.Request, told Cluster) *revokedUsers {
	r := &revokedUsers{next: next, told: told, first: make(chan struct{}), long: map[*longRequest]bool{}}
	r.list.Store(&pki.Revocations{})
	return r
}

// known lets everybody in who waits for the list.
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
	r.endRefused()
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

// endRefused ends the long-running requests whose certificates are refused by now.
func (r *revokedUsers) endRefused() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for one := range r.long {
		if r.refuse(one.leaf) != nil {
			one.end()
		}
	}
}

// EndRefused ends the watches and sessions of peers that Cluster.RefusePeer refuses by now.
func (c *Control) EndRefused() { c.revoked.endRefused() }

// RevokedSince returns an error if a user's certificates were revoked after a time at which the user was authenticated.
func (c *Control) RevokedSince(user string, authenticated time.Time) error {
	return c.revoked.list.Load().RefuseSigned(user, authenticated)
}

// endUnknown ends long requests whose certificates are of a CA that counts no more.
func (r *revokedUsers) endUnknown(ca *keys.CA) {
	options, _ := ca.VerifyOptions()
	r.mu.Lock()
	defer r.mu.Unlock()
	for one := range r.long {
		if _, err := one.leaf.Verify(options); err != nil {
			one.end()
		}
	}
}

// AuthenticateRequest implements authenticator.Request.
func (r *revokedUsers) AuthenticateRequest(req *http.Request) (*authenticator.Response, bool, error) {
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

// endLong ends long requests when the certificate is taken back that they came with.
func (r *revokedUsers) endLong(isLong request.LongRunningRequestCheck, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		leaf := revocable(req)
		info, ok := request.RequestInfoFrom(req.Context())
		if leaf == nil || !ok || !isLong(req, info) {
			next.ServeHTTP(w, req)
			return
		}
		ctx, end := context.WithCancel(req.Context())
		defer end()
		one := &longRequest{leaf, end}
		r.mu.Lock()
		r.long[one] = true
		r.mu.Unlock()
		defer func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.long, one)
		}()
		if r.refuse(leaf) != nil { // since it was authenticated
			end()
		}
		next.ServeHTTP(w, req.WithContext(ctx))
	})
}
