package bootstrap

import (
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/peer/liveness/clock"
)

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
