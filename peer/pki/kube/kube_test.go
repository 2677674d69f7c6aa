package kube

import (
	"bytes"
	"crypto/tls"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/peer/pki"
)

const goodPin = "abcdefghijklmnopqrstuvwxyz234567"

var noon = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)

func TestTokenSecretRoundTrip(t *testing.T) {
	token := pki.Token{ID: "abcdef", Secret: "0123456789abcdef", Pin: goodPin}
	record, err := ReadToken(TokenSecret(token, noon, "for the lab"))
	if err != nil {
		t.Fatal(err)
	}
	if record != (pki.TokenRecord{ID: "abcdef", Secret: token.Secret, Expires: noon, Description: "for the lab", Usable: true}) {
		t.Errorf("%+v", record)
	}
	if secret := TokenSecret(token, noon, ""); secret.Namespace != "kube-system" || secret.Name != "bootstrap-token-abcdef" ||
		secret.Type != "bootstrap.kubernetes.io/token" {
		t.Errorf("upstream's token cleaner would not find %s/%s of type %s", secret.Namespace, secret.Name, secret.Type)
	}
	for name, damage := range map[string]func(*corev1.Secret){
		"type":       func(s *corev1.Secret) { s.Type = corev1.SecretTypeOpaque },
		"name":       func(s *corev1.Secret) { s.Name = "bootstrap-token-zzzzzz" },
		"secret":     func(s *corev1.Secret) { s.Data["token-secret"] = nil },
		"expiration": func(s *corev1.Secret) { s.Data["expiration"] = []byte("tomorrow") },
	} {
		secret := TokenSecret(token, noon, "")
		damage(secret)
		if _, err := ReadToken(secret); err == nil {
			t.Errorf("a secret with a wrong %s was read", name)
		}
	}
}

// Readers of the Secrets of kube-system cannot join by what stands there.
func TestWhatATokensSecretHoldsOpensNothing(t *testing.T) {
	token := pki.Token{ID: "abcdef", Secret: "0123456789abcdef", Pin: goodPin}
	stored := TokenSecret(token, noon.Add(time.Hour), "for the lab")
	if !Conceal(stored.Data) || Conceal(stored.Data) {
		t.Fatal("a secret is concealed once")
	}
	record, err := ReadToken(stored)
	if err != nil {
		t.Fatal(err)
	}
	if err := record.Check(token.ID, token.Secret, noon); err != nil {
		t.Errorf("the token itself: %v", err)
	}
	for key, value := range stored.Data {
		if strings.Contains(string(value), token.Secret) {
			t.Errorf("%s holds the secret", key)
		}
		for _, part := range []string{string(value), string(value[:min(16, len(value))])} {
			if err := record.Check(token.ID, part, noon); err == nil {
				t.Errorf("%s lets hosts in", key)
			}
		}
	}
	stored.Data["token-secret"] = []byte("fedcba9876543210")
	if _, err := ReadToken(stored); err == nil {
		t.Error("a Secret with a hash and another secret was read")
	}
	forAPI := TokenSecret(token, noon.Add(time.Hour), "")
	forAPI.Data["auth-extra-groups"] = []byte("system:bootstrappers:robots")
	if Conceal(forAPI.Data) {
		t.Error("the API could not read the secret of a token with groups")
	}
	if record, err := ReadToken(forAPI); err != nil || record.Check(token.ID, token.Secret, noon) == nil {
		t.Errorf("a token for the API lets hosts in: %v", err)
	}
}

func TestKubeconfig(t *testing.T) {
	cluster, err := pki.Found(time.Now(), netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := AdminConfig(cluster, time.Now(), []pki.Endpoint{{Name: "b", Address: "192.0.2.2:7443"}, {Name: "a", Address: "192.0.2.1:7443"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"current-context: b", "https://192.0.2.1:7443", "certificate-authority-data", "client-key-data"} {
		if !bytes.Contains(text, []byte(want)) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	config, err := clientcmd.Load(text)
	if err != nil {
		t.Fatal(err)
	}
	admin := config.AuthInfos[pki.Administrator().Name]
	if _, err := tls.X509KeyPair(admin.ClientCertificateData, admin.ClientKeyData); err != nil {
		t.Error(err)
	}
	if header, _, _ := strings.Cut(string(admin.ClientKeyData), "\n"); header != "-----BEGIN EC PRIVATE KEY-----" {
		t.Errorf("the key begins with %s, which fabric8 takes for RSA", header)
	}
	if _, err := Config(cluster, time.Now(), pki.User{Name: "system:node:a", Life: time.Hour}, nil); err == nil {
		t.Error("a part of the cluster got a kubeconfig")
	}
}

func TestGuestToken(t *testing.T) {
	token := pki.Token{ID: "abcdef", Secret: "0123456789abcdef"}
	secret := GuestTokenSecret(token, time.Time{}, "")
	Conceal(secret.Data)
	record, err := ReadToken(secret)
	if err != nil || !record.Guest || record.Check(token.ID, token.Secret, time.Now()) != nil || record.Check(token.ID, "x", time.Now()) == nil {
		t.Errorf("%+v, %v", record, err)
	}
	for _, key := range []string{"token-secret", tokenHashKey} { // these admit full peers
		if _, has := secret.Data[key]; has {
			t.Errorf("with %s, the token could admit the host as a full peer", key)
		}
	}
	secret.Data["token-secret"] = []byte(token.Secret)
	if _, err := ReadToken(secret); err == nil {
		t.Error("a token for both kinds of peer is accepted")
	}
}
