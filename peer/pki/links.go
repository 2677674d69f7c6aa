package pki

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
)

// Link is an old CA's signature on its successor. It lets a host that trusts the old CA verify the new one: a host that was down during the
// rotation, or that joins with an older token. A Link holds no secret.
type Link struct {
	From      []byte `json:"from"`      // the old CA's certificate, DER
	To        []byte `json:"to"`        // the new CA's certificate, DER
	Signature []byte `json:"signature"` // by the old CA's key
}

// linked returns c's links plus a link from c's CA to the CA certificate in to.
func (c *Cluster) linked(to []byte) ([]Link, error) {
	sum := linkSum(to)
	signature, err := ecdsa.SignASN1(rand.Reader, c.caKey, sum[:])
	if err != nil {
		return nil, fmt.Errorf("name the next CA: %w", err)
	}
	return append(c.links[:len(c.links):len(c.links)], Link{From: c.CA.Raw, To: to, Signature: signature}), nil
}

func linkSum(ca []byte) [sha256.Size]byte {
	return sha256.Sum256(append([]byte("shoal: the CA that follows\x00"), ca...))
}

// follows verifies that ca is pinned, or that a chain of links leads to it from a pinned CA. If there is no such chain, it returns ErrForeignCluster.
func follows(ca *x509.Certificate, pins []string, links []Link) error {
	trusted := map[string]bool{}
	for _, pin := range pins {
		trusted[pin] = true
	}
	for _, link := range links {
		from, err := x509.ParseCertificate(link.From)
		if err != nil {
			return fmt.Errorf("the succession of its CAs: %w", err)
		}
		to, err := x509.ParseCertificate(link.To)
		if err != nil {
			return fmt.Errorf("the succession of its CAs: %w", err)
		}
		if !trusted[PinOf(from)] {
			continue
		}
		public, ok := from.PublicKey.(*ecdsa.PublicKey)
		if sum := linkSum(link.To); !ok || !ecdsa.VerifyASN1(public, sum[:], link.Signature) {
			return errors.New("the succession of its CAs is not signed by them")
		}
		trusted[PinOf(to)] = true
	}
	if !trusted[PinOf(ca)] {
		return ErrForeignCluster
	}
	return nil
}
