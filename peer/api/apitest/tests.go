package apitest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/testkit/polling"
	"shoal/peer/api"
)

// Main runs a package's tests against one cluster, and exits. Before the first test, it passes the cluster and an administrator's client to known.
func Main(m *testing.M, change func(*api.Config), known func(*Cluster, kubernetes.Interface)) {
	ActAsKubectl()
	code, err := run(m, change, known)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func run(m *testing.M, change func(*api.Config), known func(*Cluster, kubernetes.Interface)) (code int, err error) {
	dir, err := os.MkdirTemp("", "shoal-api-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	cluster, err := Start(dir, change)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()
	config, err := cluster.Remote("admin", "system:masters")
	if err != nil {
		return 0, err
	}
	admin, err := kubernetes.NewForConfig(config)
	if err != nil {
		return 0, err
	}
	known(cluster, admin)
	return m.Run(), nil
}

// MustKubectl runs kubectl and fails the test if it fails.
func (c *Cluster) MustKubectl(t testing.TB, stdin string, arguments ...string) string {
	t.Helper()
	out, err := c.Kubectl(stdin, arguments...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Namespace creates a namespace for one test, with its default service account.
func (c *Cluster) Namespace(t testing.TB, name string) {
	t.Helper()
	c.MustKubectl(t, "", "create", "namespace", name)
	c.Account(t, name)
}

// Account creates a namespace's default service account, because the controller that would do so does not run here.
func (c *Cluster) Account(t testing.TB, namespace string) {
	t.Helper()
	accounts := Must(kubernetes.NewForConfig(c.Server.Loopback()))(t).CoreV1().ServiceAccounts(namespace)
	Eventually(t, func() error {
		_, err := accounts.Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
}

// WantTexts fails the test unless out contains each text.
func WantTexts(t testing.TB, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("no %q in:\n%s", text, out)
		}
	}
}

// Eventually polls until check returns nil.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	polling.Soon(t, "it becomes so", func(context.Context) error { return check() })
}

// Must passes a value on and fails the test on an error.
func Must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}
