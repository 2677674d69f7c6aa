package apitest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net/netip"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"shoal/peer/pki"
	"shoal/peer/state/records"
)

// Guest registers a guest, without a Node, and configures a client with the guest's certificate.
func (c *Cluster) Guest(t testing.TB, name string, address netip.Addr) (pki.PeerRecord, *rest.Config) {
	t.Helper()
	key := Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	request := Must(x509.ParseCertificateRequest(Must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))(t)))(t)
	leaf := Must(c.Identity.SignGuest(time.Now(), request, name))(t)
	record := pki.PeerRecord{PeerID: Must(pki.PeerID(key.Public()))(t), Name: name, Guest: true, Addresses: []netip.Addr{address}, Port: 7443}
	record = Must(records.New(c.Host, time.Now).RegisterGuest(t.Context(), record, c.Identity.ClusterCIDR))(t)
	config := Must(c.Remote(""))(t)
	config.CertData = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw})
	config.KeyData = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: Must(x509.MarshalPKCS8PrivateKey(key))(t)})
	return record, config
}
