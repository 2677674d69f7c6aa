package volumes

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// signer answers requests for pods' certificates, each for an hour, unless it is away.
type signer struct {
	t        *testing.T
	requests map[string]*certificatesv1.PodCertificateRequest
	made     int
	away     bool
	deny     bool
}

func (s *signer) podCertificate(ctx context.Context, r *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	if r.Name == "" {
		s.made++
		r = r.DeepCopy()
		r.Name = "req-" + string(rune('0'+s.made))
		s.requests[r.Name] = r
	}
	r, have := s.requests[r.Name]
	switch {
	case !have:
		return nil, apierrors.NewNotFound(certificatesv1.Resource("podcertificaterequests"), "gone")
	case s.away:
		<-ctx.Done()
	case s.deny:
		r.Status.Conditions = []metav1.Condition{{Type: certificatesv1.PodCertificateRequestConditionTypeDenied, Reason: "Policy", Message: "not you"}}
	default:
		s.sign(r)
	}
	return r, nil
}

func (s *signer) sign(r *certificatesv1.PodCertificateRequest) {
	asked, err := x509.ParseCertificateRequest(r.Spec.StubPKCS10Request)
	if err != nil {
		s.t.Fatal(err)
	}
	text, _, err := newKey("ECDSAP256")
	if err != nil {
		s.t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		s.t.Fatal(err)
	}
	leaf := &x509.Certificate{SerialNumber: big.NewInt(int64(s.made)), NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, leaf, leaf, asked.PublicKey, key)
	if err != nil {
		s.t.Fatal(err)
	}
	from, to, renew := metav1.NewTime(leaf.NotBefore), metav1.NewTime(leaf.NotAfter), metav1.NewTime(leaf.NotBefore.Add(30*time.Minute))
	r.Status = certificatesv1.PodCertificateRequestStatus{
		Conditions:       []metav1.Condition{{Type: certificatesv1.PodCertificateRequestConditionTypeIssued}},
		CertificateChain: "a comment\n" + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		NotBefore:        &from, NotAfter: &to, BeginRefreshAt: &renew,
	}
}

func TestPodCertificates(t *testing.T) { synctest.Test(t, podCertificates) }

func podCertificates(t *testing.T) {
	s := &signer{t: t, requests: map[string]*certificatesv1.PodCertificateRequest{}, away: true}
	m := newManager(t, &world{})
	m.cfg.Objects.PodCertificate = s.podCertificate
	projection := &corev1.PodCertificateProjection{
		SignerName: "x/s", KeyType: "ED25519", MaxExpirationSeconds: new(int32(3600)), UserAnnotations: map[string]string{"x/role": "db"},
		CredentialBundlePath: "all.pem", KeyPath: "key.pem", CertificateChainPath: "chain.pem",
	}
	pod := newPod("p", volume("v", corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{PodCertificate: projection}}}}))
	pod.Spec.NodeName = "here"
	fails := func(want string) {
		t.Helper()
		if _, err := m.Prepare(t.Context(), pod); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, not %q", err, want)
		}
	}
	serial := func() int64 {
		t.Helper()
		dir := prepared(t, m, pod)["v"].HostPath
		if read(t, dir, "all.pem") != read(t, dir, "key.pem")+read(t, dir, "chain.pem") {
			t.Error("the bundle is not the key with its chain")
		}
		pair, err := tls.X509KeyPair([]byte(read(t, dir, "all.pem")), []byte(read(t, dir, "all.pem")))
		if err != nil {
			t.Fatal(err)
		}
		return pair.Leaf.SerialNumber.Int64()
	}
	fails(`signer "x/s" has not answered PodCertificateRequest default/req-1 yet`)
	asked := s.requests["req-1"].Spec
	if asked.PodUID != pod.UID || asked.ServiceAccountName != "robot" || asked.NodeName != "here" || *asked.MaxExpirationSeconds != 3600 || asked.UnverifiedUserAnnotations["x/role"] != "db" {
		t.Errorf("asked for %+v", asked)
	}
	s.away = false
	if n := serial(); n != 1 || s.made != 1 {
		t.Errorf("certificate %d of %d requests", n, s.made)
	}

	time.Sleep(36 * time.Minute) // past the time to renew
	s.away = true
	if n := serial(); n != 1 || s.made != 2 {
		t.Errorf("certificate %d while the second of %d requests is not answered", n, s.made)
	}
	delete(s.requests, "req-2") // as the cluster does with requests that are old
	s.away = false
	serial()
	if n := serial(); n != 3 {
		t.Errorf("certificate %d after a request was lost", n)
	}

	s.deny = true
	time.Sleep(36 * time.Minute)
	fails(`req-4 was Denied: reason="Policy" message="not you"`)
	fails("Denied") // for good
	if s.made != 4 {
		t.Errorf("%d requests", s.made)
	}
}

func TestKeyTypes(t *testing.T) {
	for _, kind := range []string{"RSA3072", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"} { // RSA4096 takes a second
		_, proof, err := newKey(kind)
		if err != nil {
			t.Fatal(err)
		}
		if r, err := x509.ParseCertificateRequest(proof); err != nil || r.CheckSignature() != nil {
			t.Errorf("%s: %v", kind, err)
		}
	}
	if _, _, err := newKey("DSA"); err == nil {
		t.Error("an unknown type was accepted")
	}
}
