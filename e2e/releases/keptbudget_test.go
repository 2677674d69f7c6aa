package releases

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/api/apitest"
	"shoal/peer/state/feed"
	"shoal/peer/state/kept"
)

func TestKeptSecretsHaveABudget(t *testing.T) {
	churn := func(namespace, name string, size int) {
		secrets := admin.CoreV1().Secrets(namespace)
		secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string][]byte{"value": make([]byte, size)}}
		apitest.Must(secrets.Create(t.Context(), secret, metav1.CreateOptions{}))(t)
		if err := secrets.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"budget", "budget-other"} {
		apitest.Must(admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}},
			metav1.CreateOptions{}))(t)
	}
	churn("budget-other", "oldest", 10)
	const size, fit = 1_000_000, kept.Budget / 1_000_000
	for i := range fit + 3 {
		churn("budget", fmt.Sprint("s-", i), size)
	}
	isKept := func(name string) bool {
		return apitest.Must(cluster.Server.KeptSecret(t.Context(), feed.Secrets+name))(t).Value != nil
	}
	for i := range fit + 3 {
		if got := isKept(fmt.Sprint("budget/s-", i)); got != (i >= 3) {
			t.Errorf("Secret %d of %d is kept: %v", i+1, fit+3, got)
		}
	}
	if !isKept("budget-other/oldest") {
		t.Error("a Secret of another namespace was displaced")
	}
	if err := kept.Drop(t.Context(), cluster.Host, func(s kept.Secret) bool { return strings.HasPrefix(s.Key, feed.Secrets+"budget/") }); err != nil {
		t.Fatal(err)
	}
}
