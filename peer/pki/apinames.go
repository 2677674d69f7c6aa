package pki

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/netip"
	"slices"
	"sync"
)

// apiCertificate is the peer's certificate with further names, for clients of the API. It exists only in memory. The names stay out of the
// certificate on disk, whose addresses identify this one host.
type apiCertificate struct {
	mu     sync.Mutex
	hosts  []string
	base   *tls.Certificate // the certificate that signed was derived from; nil if signed is stale
	signed *tls.Certificate
}

// SetAPINames replaces the additional DNS names and IP addresses in the certificate that is served to API clients.
func (p *Peer) SetAPINames(hosts []string) {
	p.api.mu.Lock()
	defer p.api.mu.Unlock()
	p.api.hosts, p.api.base = hosts, nil
}

// GetAPICertificate serves tls.Config for clients of the API. It follows renewals and a rotation of the CA.
func (p *Peer) GetAPICertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	p.api.mu.Lock()
	defer p.api.mu.Unlock()
	base := p.Certificate()
	if len(p.api.hosts) == 0 {
		return base, nil
	}
	if p.api.base == base {
		return p.api.signed, nil
	}
	signed, err := p.withHosts(base, p.api.hosts)
	if err == nil {
		p.api.base, p.api.signed = base, signed
	}
	return signed, err
}

// RelayCertificate is the API's certificate with the names and addresses of a guest, for the clients that the guest relays. Its key stays here.
func (p *Peer) RelayCertificate(hosts []string) (*tls.Certificate, error) {
	p.api.mu.Lock()
	hosts = slices.Concat(p.api.hosts, hosts)
	p.api.mu.Unlock()
	return p.withHosts(p.Certificate(), hosts)
}

func (p *Peer) withHosts(base *tls.Certificate, hosts []string) (*tls.Certificate, error) {
	own := base.Leaf
	template := &x509.Certificate{
		Subject: own.Subject, NotBefore: own.NotBefore, NotAfter: own.NotAfter, KeyUsage: own.KeyUsage, URIs: own.URIs,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		DNSNames:    slices.Clone(own.DNSNames), IPAddresses: slices.Clone(own.IPAddresses),
	}
	for _, host := range hosts {
		if address, err := netip.ParseAddr(host); err == nil {
			template.IPAddresses = append(template.IPAddresses, address.AsSlice())
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	ca, caKey := p.Cluster().shownCA()
	leaf, err := sign(template, ca, &p.key.PublicKey, caKey)
	if err != nil {
		return nil, fmt.Errorf("sign the API's certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{leaf.Raw, ca.Raw}, PrivateKey: p.key, Leaf: leaf}, nil
}
