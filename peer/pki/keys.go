package pki

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"slices"
	"time"
)

// newSharedKey generates a key of the given kind.
func newSharedKey(kind Kind, now time.Time) (*Key, error) {
	if kind == KeyGossip || kind == KeyEncryption {
		secret := make([]byte, gossipKeySize)
		_, err := rand.Read(secret)
		return &Key{Secret: secret}, err
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	made := &Key{}
	if made.Secret, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return nil, err
	}
	switch kind {
	case KeyCA:
		ca, err := newCA(now, key)
		if err != nil {
			return nil, err
		}
		made.Public = ca.Raw
	case KeyTokens:
		made.Public, err = x509.MarshalPKIXPublicKey(key.Public())
	default:
		err = fmt.Errorf("there is no key %q", kind)
	}
	return made, err
}

func newCA(now time.Time, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	id, err := PeerID(key.Public())
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "shoal-" + id, Organization: []string{"shoal"}},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(caLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	ca, err := sign(template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("make the cluster's CA: %w", err)
	}
	return ca, nil
}

// key returns the active key of a kind.
func (c *Cluster) key(kind Kind) (*Key, error) {
	switch kind {
	case KeyCA:
		secret, err := x509.MarshalPKCS8PrivateKey(c.caKey)
		return &Key{Secret: secret, Public: c.CA.Raw}, err
	case KeyTokens:
		secret, err := x509.MarshalPKCS8PrivateKey(c.ServiceAccountKey)
		if err != nil {
			return nil, err
		}
		public, err := x509.MarshalPKIXPublicKey(c.ServiceAccountKey.Public())
		return &Key{Secret: secret, Public: public}, err
	case KeyGossip:
		return &Key{Secret: c.GossipKey}, nil
	default:
		return &Key{Secret: c.EncryptionKey}, nil
	}
}

// use makes key the active key of its kind.
func (c *Cluster) use(kind Kind, key Key) (err error) {
	switch kind {
	case KeyCA:
		if c.caKey, err = parseSecret(key.Secret); err == nil {
			c.CA, err = x509.ParseCertificate(key.Public)
		}
	case KeyTokens:
		c.ServiceAccountKey, err = parseSecret(key.Secret)
	case KeyGossip:
		c.GossipKey = key.Secret
	case KeyEncryption:
		c.EncryptionKey = key.Secret
	}
	return err
}

func parseSecret(der []byte) (*ecdsa.PrivateKey, error) {
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, err
	}
	ec, ok := key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.New("not a P-256 key")
	}
	return ec, nil
}

// parseOther validates each Turn.Other, and caches the parsed keys because every connection needs them.
func (c *Cluster) parseOther() error {
	c.otherCA, c.otherCAKey, c.otherAccounts = nil, nil, nil
	for kind, turn := range c.turns {
		if !slices.Contains(Kinds, kind) {
			return fmt.Errorf("there is no key %q", kind)
		}
		if turn.Number < 1 || !slices.Contains(phases, turn.Phase) || (turn.Other == nil) != (turn.Phase == Settled) {
			return fmt.Errorf("the key %q, number %d, cannot be %q", kind, turn.Number, turn.Phase)
		}
		if turn.Other == nil {
			continue
		}
		var err error
		switch kind {
		case KeyCA:
			if c.otherCA, err = x509.ParseCertificate(turn.Other.Public); err == nil {
				c.otherCAKey, err = parseSecret(turn.Other.Secret)
			}
			if err == nil && !c.otherCAKey.PublicKey.Equal(c.otherCA.PublicKey) {
				err = errors.New("the second CA's key does not belong to its certificate")
			}
		case KeyTokens:
			var public any
			public, err = x509.ParsePKIXPublicKey(turn.Other.Public)
			c.otherAccounts, _ = public.(*ecdsa.PublicKey)
			if err == nil && c.otherAccounts == nil {
				err = errors.New("not an ECDSA key")
			}
			if err == nil && turn.Phase == Accepted {
				var secret *ecdsa.PrivateKey
				if secret, err = parseSecret(turn.Other.Secret); err == nil && !secret.PublicKey.Equal(c.otherAccounts) {
					err = errors.New("its two halves do not belong together")
				}
			}
		default:
			if len(turn.Other.Secret) != gossipKeySize {
				err = errors.New("it has the wrong length")
			}
		}
		if err != nil {
			return fmt.Errorf("the second key %q: %w", kind, err)
		}
	}
	return nil
}

// founded returns when the cluster's initial keys were created.
func (c *Cluster) founded() time.Time {
	if c.Founded.IsZero() {
		return c.CA.NotBefore.Add(backdate)
	}
	return c.Founded
}

// shownCA returns the CA that signs the peers' certificates. In the phases Used and Kept that is still the old CA, because earlier
// kubeconfigs trust no other.
func (c *Cluster) shownCA() (*x509.Certificate, *ecdsa.PrivateKey) {
	if phase := c.Turn(KeyCA).Phase; phase == Used || phase == Kept {
		return c.otherCA, c.otherCAKey
	}
	return c.CA, c.caKey
}

// CAs returns the accepted CAs. The first one signs the peers' certificates.
func (c *Cluster) CAs() []*x509.Certificate {
	shown, _ := c.shownCA()
	cas := []*x509.Certificate{shown}
	for _, ca := range []*x509.Certificate{c.CA, c.otherCA} {
		if ca != nil && ca != shown {
			cas = append(cas, ca)
		}
	}
	return cas
}

// GossipKeys returns the accepted gossip keys. The first one encrypts.
func (c *Cluster) GossipKeys() [][]byte {
	keys := [][]byte{c.GossipKey}
	if other := c.Turn(KeyGossip).Other; other != nil {
		keys = append(keys, other.Secret)
	}
	return keys
}

// EncryptionKeys returns the keys that decrypt Secrets at rest, by key number. The key with the number of Turn(KeyEncryption) encrypts.
func (c *Cluster) EncryptionKeys() map[int][]byte {
	turn := c.Turn(KeyEncryption)
	keys := map[int][]byte{turn.Number: c.EncryptionKey}
	if turn.Other != nil {
		keys[turn.Other.Number] = turn.Other.Secret
	}
	return keys
}

// AccountKeys returns the public keys that verify service account tokens. The first belongs to ServiceAccountKey, which signs new tokens.
func (c *Cluster) AccountKeys() []*ecdsa.PublicKey {
	keys := []*ecdsa.PublicKey{&c.ServiceAccountKey.PublicKey}
	if c.otherAccounts != nil {
		keys = append(keys, c.otherAccounts)
	}
	return keys
}

// SetGossipKey replaces all gossip keys by key. It modifies c, so call it only before c is shared.
func (c *Cluster) SetGossipKey(key []byte) {
	c.GossipKey = key
	if turn, ok := c.turns[KeyGossip]; ok {
		turn.Phase, turn.Other, turn.Hurry = Settled, nil, false
		c.turns[KeyGossip] = turn
	}
}

// Seal returns all of the cluster's keys, encrypted with a key that is derived from EncryptionKey.
func (c *Cluster) Seal() ([]byte, error) {
	text, err := c.MarshalJSON()
	if err != nil {
		return nil, err
	}
	box, err := boxOf(c.EncryptionKey)
	if err != nil {
		return nil, err
	}
	return box.Seal(nil, nil, text, []byte(c.ID)), nil
}

// ErrSealed means that this peer has no encryption key that decrypts the sealed keys.
var ErrSealed = errors.New("the keys are sealed with one that this peer does not have")

// Open decrypts the result of another peer's Seal.
func (c *Cluster) Open(sealed []byte) (*Cluster, error) {
	for _, key := range c.EncryptionKeys() {
		box, err := boxOf(key)
		if err != nil {
			return nil, err
		}
		text, err := box.Open(nil, nil, sealed, []byte(c.ID))
		if err != nil {
			continue
		}
		opened := &Cluster{}
		return opened, opened.UnmarshalJSON(text)
	}
	return nil, ErrSealed
}

func boxOf(secret []byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, "shoal keys", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
