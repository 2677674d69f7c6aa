package pki

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// Token lets one or more hosts join until it expires. Its text is `id.secret.pin`. The first two parts are a Kubernetes bootstrap token
// (kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens), stored as a Secret in kube-system (package kube) so that upstream's
// token cleaner deletes it when it expires. The pin lets the joiner authenticate the cluster before it sends the secret.
type Token struct {
	ID     string // 6 characters of a-z0-9, public
	Secret string // 16 characters of a-z0-9
	Pin    string // see Cluster.Pin; 32 characters of a-z2-7
}

const (
	tokenAlphabet = "abcdefghijklmnopqrstuvwxyz0123456789"
	// Upstream's lengths.
	tokenIDLength, tokenSecretLength = 6, 16
)

var (
	tokenIDPattern     = regexp.MustCompile(`\A[a-z0-9]{6}\z`)
	tokenSecretPattern = regexp.MustCompile(`\A[a-z0-9]{16}\z`)
	pinPattern         = regexp.MustCompile(`\A[a-z2-7]{32}\z`)
)

// NewToken generates a token for the cluster with the given pin.
func NewToken(pin string) (Token, error) {
	id, err := randomText(tokenIDLength)
	if err != nil {
		return Token{}, err
	}
	secret, err := randomText(tokenSecretLength)
	return Token{ID: id, Secret: secret, Pin: pin}, err
}

// randomText draws evenly from the alphabet by rejecting the bytes that would
// favour its first letters.
func randomText(length int) (string, error) {
	const even = 256 - 256%len(tokenAlphabet)
	text := make([]byte, 0, length)
	buffer := make([]byte, 64)
	for len(text) < length {
		if _, err := rand.Read(buffer); err != nil {
			return "", fmt.Errorf("make a token: %w", err)
		}
		for _, b := range buffer {
			if int(b) < even && len(text) < length {
				text = append(text, tokenAlphabet[int(b)%len(tokenAlphabet)])
			}
		}
	}
	return string(text), nil
}

// ParseToken parses `id.secret.pin`, ignoring surrounding whitespace and a byte-order mark. Its errors never contain the secret.
func ParseToken(text string) (Token, error) {
	text = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(text), "\ufeff"))
	parts := strings.Split(text, ".")
	switch {
	case text == "":
		return Token{}, errors.New("a token is needed to join: create one on any peer with `peer token create` and give it with --token-file, or " +
			"--token")
	case len(parts) == 2:
		return Token{}, errors.New("the token lacks its third part, the pin of the cluster: copy it whole, as `peer token create` printed it")
	case len(parts) != 3:
		return Token{}, fmt.Errorf("the token has %d parts instead of three (id.secret.pin): copy it whole, as `peer token create` printed it",
			len(parts))
	case !tokenIDPattern.MatchString(parts[0]):
		return Token{}, errors.New("the token's first part must be 6 characters of a-z and 0-9: copy it whole, as `peer token create` printed it")
	case !tokenSecretPattern.MatchString(parts[1]):
		return Token{}, errors.New("the token's second part must be 16 characters of a-z and 0-9: copy it whole, as `peer token create` printed it")
	case !pinPattern.MatchString(parts[2]):
		return Token{}, errors.New("the token's third part must be 32 characters of a-z and 2-7: copy it whole, as `peer token create` printed it")
	}
	return Token{ID: parts[0], Secret: parts[1], Pin: parts[2]}, nil
}

// String is the text that ParseToken reads. It holds the secret.
func (t Token) String() string { return t.ID + "." + t.Secret + "." + t.Pin }

// HashOfToken returns the stored form of a token's secret. The secret has 82 random bits, so it needs no slow hash.
func HashOfToken(id, secret string) string {
	sum := sha256.Sum256([]byte("shoal join token " + id + "." + secret))
	return hex.EncodeToString(sum[:])
}

// TokenRecord is what the cluster knows about a token.
type TokenRecord struct {
	ID          string
	Secret      string // set in place of Hash in Kubernetes' own form of a bootstrap token
	Hash        string
	Expires     time.Time // zero: never
	Description string
	// Usable says that the token was meant for authentication.
	Usable bool
	// Guest tokens admit guests, and no full peers.
	Guest bool
}

// Expired reports whether the token has expired at now.
func (r TokenRecord) Expired(now time.Time) bool {
	return !r.Expires.IsZero() && !now.Before(r.Expires)
}

// Check verifies a presented secret at now. It compares in constant time, and refuses a wrong secret before it reveals anything about the token.
func (r TokenRecord) Check(id, secret string, now time.Time) error {
	known := r.Hash
	if known == "" {
		known = HashOfToken(r.ID, r.Secret)
	}
	same := subtle.ConstantTimeCompare([]byte(r.ID), []byte(id)) & subtle.ConstantTimeCompare([]byte(known), []byte(HashOfToken(id, secret)))
	if same != 1 || r.Hash == "" && r.Secret == "" {
		return refusal(ReasonWrongToken,
			"the token is not known to this cluster: it is mistyped, deleted or long expired; create a new one on any peer with `peer token create`")
	}
	if r.Expired(now) {
		return refusal(ReasonExpiredToken, "the token expired at %s: create a new one on any peer with `peer token create`", stamp(r.Expires))
	}
	if !r.Usable {
		return refusal(ReasonWrongToken,
			"the token is not a join token (its usage-bootstrap-authentication is not true, or it has groups for the API)")
	}
	return nil
}
