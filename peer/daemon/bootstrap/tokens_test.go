package bootstrap

import (
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/peer/liveness/clock"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
)

// Tokens that an earlier release wrote still admit hosts after the upgrade, and their secrets are no longer stored.
func TestTokensFromBeforeLoseTheirSecrets(t *testing.T) {
	token, err := pki.NewToken("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa")
	if err != nil {
		t.Fatal(err)
	}
	ends := time.Now().Add(time.Hour)
	forAPI := token
	forAPI.ID = "forapi"
	untouched := kube.TokenSecret(forAPI, ends, "")
	untouched.Data["auth-extra-groups"] = []byte("system:bootstrappers:robots")
	client := fake.NewClientset(kube.TokenSecret(token, ends, "from before"), untouched)
	for range 2 {
		if err := hideTokens(t.Context(), client); err != nil {
			t.Fatal(err)
		}
	}
	secrets := client.CoreV1().Secrets(metav1.NamespaceSystem)
	now, err := secrets.Get(t.Context(), kube.SecretName(token.ID), metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	record, err := kube.ReadToken(now)
	if err != nil || record.Secret != "" || record.Description != "from before" || record.Expires.Unix() != ends.Unix() {
		t.Errorf("%+v, %v", record, err)
	}
	if err := record.Check(token.ID, token.Secret, time.Now()); err != nil {
		t.Error(err)
	}
	if same, err := secrets.Get(t.Context(), untouched.Name, metav1.GetOptions{}); err != nil ||
		!maps.EqualFunc(same.Data, untouched.Data, func(a, b []byte) bool { return string(a) == string(b) }) {
		t.Errorf("a token for the API has become %v, %v", same, err)
	}
}

// TestAFounderWritesNoSecretIntoALog: the first peer prints a join token only to a terminal.
func TestAFounderWritesNoSecretIntoALog(t *testing.T) {
	_, self := founded(t, "first")
	client := fake.NewClientset()
	joins := &JoinServer{Self: self, Endpoint: netip.MustParseAddrPort("192.0.2.1:7443"), Client: client, Clock: clock.New(nil),
		Log: slog.New(slog.DiscardHandler)}
	tokens := func() int {
		list, err := client.CoreV1().Secrets(metav1.NamespaceSystem).List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return len(list.Items)
	}
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var journal strings.Builder
	for _, out := range []io.Writer{&journal, file} {
		if err := joins.Invite(t.Context(), out); err != nil {
			t.Fatal(err)
		}
	}
	written, err := os.ReadFile(file.Name())
	if err != nil || string(written) != journal.String() || !strings.Contains(journal.String(), "peer token create") ||
		strings.Contains(journal.String(), self.Cluster().Pin()) || tokens() != 0 {
		t.Errorf("%v; written is %q, and there are %d tokens", err, written, tokens())
	}
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer terminal.Close()
	if err := joins.Invite(t.Context(), terminal); err != nil || tokens() != 1 {
		t.Errorf("%v; at a terminal there are %d tokens", err, tokens())
	}
}
