// Package pki holds the identities of a peer and its cluster: the cluster's CA and keys, the peer's key and certificate, join tokens, and the join
// protocol.
//
// A peer's ID is a hash of its public key, so it does not depend on an address or a name. Every full peer holds the cluster's CA key,
// because there is no master to sign for the others. Anyone who can read a full peer's data directory therefore controls the cluster, as with a
// Kubernetes control plane node. A guest holds only its own keys (guest.go).
package pki

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base32"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"strings"
	"time"

	"shoal/internal/rules/expiry"
)

const (
	caLife = 10 * 365 * 24 * time.Hour

	// backdate is how long before signing a certificate becomes valid, so that users of a host whose clock is hours behind get an error
	// about the clock instead of an authentication failure.
	backdate = expiry.Backdate

	gossipKeySize     = 32 // AES-256, memberlist's largest
	encryptionKeySize = 32 // AES-256-GCM for Secrets at rest
	pinSize           = 20 // bytes of the CA's hash in a token: 160 bits
)

// Cluster holds the keys and settings that all peers of a cluster share. It is created with the cluster and given to every full peer that
// joins. A Cluster is immutable: each step of a key rotation returns a new one (see turn.go).
type Cluster struct {
	// ID is the first 16 hex characters of the SHA-256 of the first CA's public key.
	ID string
	// CA signs certificates. CAs returns all accepted CAs.
	CA    *x509.Certificate
	caKey *ecdsa.PrivateKey
	// GossipKey encrypts gossip packets (32 bytes).
	GossipKey []byte
	// EncryptionKey encrypts Secrets at rest (32 bytes).
	EncryptionKey []byte
	// ServiceAccountKey signs service-account tokens (ES256).
	ServiceAccountKey *ecdsa.PrivateKey
	// ClusterCIDR and ServiceCIDR are the CIDRs of pods and Services.
	ClusterCIDR netip.Prefix
	ServiceCIDR netip.Prefix
	// CustomDomain is the cluster domain that was chosen when the cluster was created, or empty for the default. See Domain.
	CustomDomain string

	// Generation counts the steps of all key rotations. While it is 0, all keys are the initial ones.
	Generation uint64
	// Founded is when the initial keys were created. If it is zero, CA is the initial CA and the time is derived from its certificate.
	Founded time.Time
	turns   map[Kind]Turn
	links   []Link

	otherCA       *x509.Certificate // parsed from Turn.Other, like the next two fields
	otherCAKey    *ecdsa.PrivateKey
	otherAccounts *ecdsa.PublicKey
}

// Found creates the keys of a new cluster.
func Found(now time.Time, clusterCIDR, serviceCIDR netip.Prefix) (*Cluster, error) {
	caKey, err := newKey()
	if err != nil {
		return nil, err
	}
	id, err := PeerID(caKey.Public())
	if err != nil {
		return nil, err
	}
	ca, err := newCA(now, caKey)
	if err != nil {
		return nil, err
	}
	serviceAccountKey, err := newKey()
	if err != nil {
		return nil, err
	}
	cluster := &Cluster{
		ID: id, CA: ca, caKey: caKey, ServiceAccountKey: serviceAccountKey,
		GossipKey: make([]byte, gossipKeySize), EncryptionKey: make([]byte, encryptionKeySize),
		ClusterCIDR: clusterCIDR, ServiceCIDR: serviceCIDR,
	}
	for _, key := range [][]byte{cluster.GossipKey, cluster.EncryptionKey} {
		if _, err := rand.Read(key); err != nil {
			return nil, fmt.Errorf("make the cluster's keys: %w", err)
		}
	}
	return cluster, nil
}

// PeerID derives an ID from a public key: the first 16 hex characters of the SHA-256 of its SubjectPublicKeyInfo. The ID is the peer's raft
// address and gossip identity.
func PeerID(public crypto.PublicKey) (string, error) {
	spki, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return "", fmt.Errorf("public key of an unknown kind: %w", err)
	}
	return peerIDOf(spki), nil
}

func peerIDOf(spki []byte) string {
	sum := sha256.Sum256(spki)
	return hex.EncodeToString(sum[:8])
}

// Pin identifies, in join tokens, the CA that signs the peers' certificates: 160 bits of the SHA-256 of its public key, as 32 base32 characters.
func (c *Cluster) Pin() string { return PinOf(c.CAs()[0]) }

// Pins returns the pins of all accepted CAs.
func (c *Cluster) Pins() []string {
	var pins []string
	for _, ca := range c.CAs() {
		pins = append(pins, PinOf(ca))
	}
	return pins
}

// PinOf is the pin of any CA certificate.
func PinOf(ca *x509.Certificate) string {
	sum := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
	return strings.ToLower(base32.StdEncoding.EncodeToString(sum[:pinSize]))
}

// CAPool returns a pool of all accepted CAs.
func (c *Cluster) CAPool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range c.CAs() {
		pool.AddCert(ca)
	}
	return pool
}

// CAPEM returns the certificates of all accepted CAs in PEM, for kubeconfigs and pods.
func (c *Cluster) CAPEM() []byte {
	var text []byte
	for _, ca := range c.CAs() {
		text = append(text, encodeCertificate(ca.Raw)...)
	}
	return text
}

// CAKey signs with the CA's key, for the controller that signs certificate requests.
func (c *Cluster) CAKey() crypto.Signer { return c.caKey }

// CAKeyPEM is the CA's private key in PEM (PKCS #8), for upstream's
// certificate-signing controller.
func (c *Cluster) CAKeyPEM() ([]byte, error) { return encodeKey(c.caKey) }

// DefaultDomain is the cluster domain unless another one was chosen.
const DefaultDomain = "cluster.local"

// Domain is the cluster domain, without a trailing dot.
func (c *Cluster) Domain() string { return cmp.Or(c.CustomDomain, DefaultDomain) }

// KubernetesServiceIP is the first address of the Service CIDR: the cluster IP of kubernetes.default.
func (c *Cluster) KubernetesServiceIP() netip.Addr { return c.ServiceCIDR.Masked().Addr().Next() }

// check verifies that the keys, the CA and the ID are consistent. A data directory or join response that fails the check is refused as a whole.
func (c *Cluster) check() error {
	switch {
	case c.CA == nil || c.caKey == nil || c.ServiceAccountKey == nil:
		return errors.New("a key or the CA certificate is missing")
	case !c.CA.IsCA:
		return errors.New("the CA certificate is not a CA's")
	case !c.caKey.PublicKey.Equal(c.CA.PublicKey):
		return errors.New("the CA's key does not belong to its certificate")
	case c.Generation == 0 && c.ID != peerIDOf(c.CA.RawSubjectPublicKeyInfo):
		return errors.New("the cluster ID does not belong to the CA")
	case len(c.GossipKey) != gossipKeySize || len(c.EncryptionKey) != encryptionKeySize:
		return errors.New("the gossip or encryption key has the wrong length")
	case !c.ClusterCIDR.IsValid() || !c.ServiceCIDR.IsValid():
		return errors.New("the pod or Service range is missing")
	}
	return c.CA.CheckSignature(c.CA.SignatureAlgorithm, c.CA.RawTBSCertificate, c.CA.Signature)
}

func newKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make a key: %w", err)
	}
	return key, nil
}

// sign gives the template a random serial number and signs it.
func sign(template, parent *x509.Certificate, public crypto.PublicKey, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	if key == nil {
		return nil, ErrGuest
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	template.SerialNumber = serial
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func encodeCertificate(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func encodeKey(key *ecdsa.PrivateKey) ([]byte, error) {
	if key == nil {
		return nil, ErrGuest
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode a key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func decodeCertificate(text []byte) (*x509.Certificate, error) {
	block, rest := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE" || len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("not one PEM certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

func decodeKey(text []byte) (*ecdsa.PrivateKey, error) {
	block, rest := pem.Decode(text)
	if block == nil || block.Type != "PRIVATE KEY" || len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("not one PEM private key")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, err
	}
	ec, ok := key.(*ecdsa.PrivateKey)
	if !ok || ec.Curve != elliptic.P256() {
		return nil, errors.New("not a P-256 key")
	}
	return ec, nil
}
