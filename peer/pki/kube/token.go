// Package kube represents pki's objects in Kubernetes types: tokens as Secrets, and kubeconfigs. It is separate because small binaries also import
// pki.
package kube

import (
	"fmt"
	"regexp"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	bootstrapapi "k8s.io/cluster-bootstrap/token/api"

	"shoal/peer/pki"
)

var (
	tokenIDPattern   = regexp.MustCompile(bootstrapapi.BootstrapTokenIDPattern)
	tokenPattern     = regexp.MustCompile(bootstrapapi.BootstrapTokenPattern)
	tokenHashPattern = regexp.MustCompile(`\A[0-9a-f]{64}\z`)
)

// SecretName is the name of the Secret in kube-system that stands for a token.
func SecretName(tokenID string) string { return bootstrapapi.BootstrapTokenSecretPrefix + tokenID }

// TokenSecret is a token as the Secret that makes it valid. A zero expires means never.
func TokenSecret(t pki.Token, expires time.Time, description string) *corev1.Secret {
	data := map[string][]byte{
		bootstrapapi.BootstrapTokenIDKey:               []byte(t.ID),
		bootstrapapi.BootstrapTokenSecretKey:           []byte(t.Secret),
		bootstrapapi.BootstrapTokenUsageAuthentication: []byte("true"),
	}
	if !expires.IsZero() {
		data[bootstrapapi.BootstrapTokenExpirationKey] = []byte(expires.UTC().Format(time.RFC3339))
	}
	if description != "" {
		data[bootstrapapi.BootstrapTokenDescriptionKey] = []byte(description)
	}
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: SecretName(t.ID)},
		Type:       bootstrapapi.SecretTypeBootstrapToken,
		Data:       data,
	}
}

// tokenHashKey is where the Secret of a join token has the hash of the token's secret, in place of the secret itself.
const tokenHashKey = "token-hash"

// guestHashKey is tokenHashKey for a guest token.
const guestHashKey = "guest-token-hash"

// GuestTokenSecret is TokenSecret for a token that admits guests.
func GuestTokenSecret(t pki.Token, expires time.Time, description string) *corev1.Secret {
	secret := TokenSecret(t, expires, description)
	delete(secret.Data, bootstrapapi.BootstrapTokenSecretKey)
	secret.Data[guestHashKey] = []byte(pki.HashOfToken(t.ID, t.Secret))
	return secret
}

// ForGuests reports whether the content of a token's Secret is that of a guest token.
func ForGuests(data map[string][]byte) bool {
	_, has := data[guestHashKey]
	return has
}

// Conceal replaces the secret in the data of a join token's Secret by its hash, so that reading the Secret is not enough to join. It
// reports whether it changed the data. Tokens with extra groups are left alone: they authenticate to the API, which needs the secret, and
// they admit no host.
func Conceal(data map[string][]byte) bool {
	secret := data[bootstrapapi.BootstrapTokenSecretKey]
	if len(secret) == 0 || forAPI(data) {
		return false
	}
	data[tokenHashKey] = []byte(pki.HashOfToken(string(data[bootstrapapi.BootstrapTokenIDKey]), string(secret)))
	delete(data, bootstrapapi.BootstrapTokenSecretKey)
	return true
}

// forAPI reports whether a bootstrap token was created for access to the API.
func forAPI(data map[string][]byte) bool {
	return len(data[bootstrapapi.BootstrapTokenExtraGroupsKey]) > 0
}

// ReadToken parses a bootstrap token's Secret, and refuses one that Kubernetes considers invalid. That includes an unparsable expiration,
// which must not be read as "never expires".
func ReadToken(secret *corev1.Secret) (pki.TokenRecord, error) {
	record := pki.TokenRecord{
		ID:          string(secret.Data[bootstrapapi.BootstrapTokenIDKey]),
		Secret:      string(secret.Data[bootstrapapi.BootstrapTokenSecretKey]),
		Description: string(secret.Data[bootstrapapi.BootstrapTokenDescriptionKey]),
		Hash:        string(secret.Data[tokenHashKey]),
		Usable:      string(secret.Data[bootstrapapi.BootstrapTokenUsageAuthentication]) == "true" && !forAPI(secret.Data),
	}
	if secret.Type != bootstrapapi.SecretTypeBootstrapToken {
		return pki.TokenRecord{}, fmt.Errorf("secret %s is of type %q, not a bootstrap token", secret.Name, secret.Type)
	}
	if !tokenIDPattern.MatchString(record.ID) || secret.Name != SecretName(record.ID) {
		return pki.TokenRecord{}, fmt.Errorf("secret %s does not carry the name of its token ID %q", secret.Name, record.ID)
	}
	record.Guest = ForGuests(secret.Data)
	if record.Guest {
		if record.Hash != "" || record.Secret != "" {
			return pki.TokenRecord{}, fmt.Errorf("secret %s is a token for both guests and full peers", secret.Name)
		}
		record.Hash = string(secret.Data[guestHashKey])
	}
	if hashed := tokenHashPattern.MatchString(record.Hash); !hashed && !tokenPattern.MatchString(record.ID+"."+record.Secret) ||
		hashed && record.Secret != "" {
		return pki.TokenRecord{}, fmt.Errorf("secret %s holds no valid token secret", secret.Name)
	}
	if text := string(secret.Data[bootstrapapi.BootstrapTokenExpirationKey]); text != "" {
		expires, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return pki.TokenRecord{}, fmt.Errorf("secret %s has an unreadable expiration %q", secret.Name, text)
		}
		record.Expires = expires
	}
	return record, nil
}
