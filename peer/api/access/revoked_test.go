package access_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/keyutil"

	"shoal/peer/pki"
)

// peerCredentials returns a client with a real peer certificate, and the peer's ID.
func peerCredentials(t *testing.T, name string) (*rest.Config, string) {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	request := must(x509.ParseCertificateRequest(must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))(t)))(t)
	leaf := must(shared.Identity.SignPeer(time.Now(), request, name, nil))(t)
	config := must(shared.Remote(""))(t)
	config.CertData = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw})
	config.KeyData = must(keyutil.MarshalPrivateKeyToPEM(key))(t)
	return config, must(pki.ParsePeer(leaf))(t).PeerID
}

func TestRemovedPeerIsRefused(t *testing.T) {
	gone, id := peerCredentials(t, "node-7")
	successor, _ := peerCredentials(t, "node-7")
	watch := must(must(kubernetes.NewForConfig(gone))(t).CoreV1().Services("").Watch(t.Context(),
		metav1.ListOptions{FieldSelector: "metadata.name=none"}))(t)
	defer watch.Stop()
	removedPeers.Store(id, true)
	shared.Server.Access().EndRefused()
	wantRefused(t, gone, "it has left")
	select {
	case <-watch.ResultChan():
	case <-time.After(10 * time.Second): // wall time: well below the interval of the periodic check
		t.Error("its watch is still open")
	}
	if who, err := whoAmI(t, successor); err != nil || who.Username != "system:node:node-7" {
		t.Errorf("a new peer with the same name: %v, %v", who, err)
	}
}
