package access

import (
	"context"
	"slices"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/serviceaccount"
)

// Upstream's validator cannot check an open request's service account token again. It stops at the token's expiry, which must not close an exec
// session, and it returns the same error for a deleted pod as for a store without quorum.

// accountClaims name the objects that a service account token is bound to.
// https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/#schema-for-service-account-private-claims
type accountClaims struct {
	Bound struct {
		Namespace string       `json:"namespace"`
		Account   boundObject  `json:"serviceaccount"`
		Pod       *boundObject `json:"pod"`
		Secret    *boundObject `json:"secret"`
		Node      *boundObject `json:"node"`
	} `json:"kubernetes.io"`

	// The claims of a token that is stored in a Secret.
	Namespace   string    `json:"kubernetes.io/serviceaccount/namespace"`
	AccountName string    `json:"kubernetes.io/serviceaccount/service-account.name"`
	AccountUID  types.UID `json:"kubernetes.io/serviceaccount/service-account.uid"`
	SecretName  string    `json:"kubernetes.io/serviceaccount/secret.name"`
}

type boundObject struct {
	Name string    `json:"name"`
	UID  types.UID `json:"uid"`
}

// gone takes the result of reading the object. A terminating object counts for as long as upstream accepts its tokens.
func (b boundObject) gone(object metav1.Object, err error) bool {
	if err != nil {
		return apierrors.IsNotFound(err)
	}
	deleted := object.GetDeletionTimestamp()
	return object.GetUID() != b.UID || deleted != nil && time.Since(deleted.Time) > jwt.DefaultLeeway
}

// accepts reports whether a token has one of the cluster's issuers, and the signature of one of its keys.
func (i *AccountIssuer) accepts(issuer string, token *jwt.JSONWebToken) bool {
	if issuer != Issuer && issuer != serviceaccount.LegacyIssuer && !slices.Contains(i.current.Load().trusted, issuer) {
		return false
	}
	return slices.ContainsFunc(i.Keys.GetPublicKeys(context.Background(), ""), func(key serviceaccount.PublicKey) bool {
		return token.Claims(key.PublicKey) == nil
	})
}

// credential describes a token that the issuer accepts.
func (i *AccountIssuer) credential(token string, public jwt.Claims, parsed *jwt.JSONWebToken) *credential {
	var claims accountClaims
	unreadable := parsed.UnsafeClaimsWithoutVerification(&claims) != nil
	c := &credential{
		id: token, renewable: true,
		revoked: func() bool { return unreadable || !i.accepts(public.Issuer, parsed) },
		withdrawn: func(ctx context.Context) bool {
			if public.Issuer == serviceaccount.LegacyIssuer {
				return i.storedTokenIsGone(ctx, token, claims)
			}
			return i.boundObjectIsGone(ctx, claims)
		},
	}
	if public.Expiry != nil {
		c.expires = public.Expiry.Time().Add(jwt.DefaultLeeway) // until then the client could open the watch again
	}
	return c
}

func (i *AccountIssuer) boundObjectIsGone(ctx context.Context, claims accountClaims) bool {
	b := claims.Bound
	switch {
	case b.Account.gone(i.Objects.GetServiceAccount(ctx, b.Namespace, b.Account.Name)):
		return true
	case b.Pod != nil: // its token names the node only for information
		return b.Pod.gone(i.Objects.GetPod(ctx, b.Namespace, b.Pod.Name))
	case b.Secret != nil:
		return b.Secret.gone(i.Objects.GetSecret(ctx, b.Namespace, b.Secret.Name))
	case b.Node != nil:
		return b.Node.gone(i.Objects.GetNode(ctx, b.Node.Name))
	}
	return false
}

func (i *AccountIssuer) storedTokenIsGone(ctx context.Context, token string, claims accountClaims) bool {
	secret, err := i.Objects.GetSecret(ctx, claims.Namespace, claims.SecretName)
	if err != nil {
		return apierrors.IsNotFound(err)
	}
	account := boundObject{Name: claims.AccountName, UID: claims.AccountUID}
	return secret.DeletionTimestamp != nil || string(secret.Data[corev1.ServiceAccountTokenKey]) != token ||
		account.gone(i.Objects.GetServiceAccount(ctx, claims.Namespace, account.Name))
}
