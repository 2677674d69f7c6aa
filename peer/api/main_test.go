package api_test

import (
	"net/netip"
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes"

	"shoal/peer/api"
	"shoal/peer/api/apitest"
)

// shared is the one server of this package's tests; each test works in namespaces of its own.
var (
	shared   *apitest.Cluster
	admin    kubernetes.Interface
	podRange = netip.MustParsePrefix("10.32.0.0/12")
)

func TestMain(m *testing.M) {
	apitest.Main(m, func(c *api.Config) {
		c.Nodes, c.Profiling = fakeNodes{}, true
		c.PodCIDRs = []netip.Prefix{podRange}
	}, func(c *apitest.Cluster, a kubernetes.Interface) { shared, admin = c, a })
}

// Shorthands for the helpers that all API tests use.

func kubectl(t *testing.T, stdin string, arguments ...string) string {
	t.Helper()
	return shared.MustKubectl(t, stdin, arguments...)
}

// kubectlFails runs kubectl, which must fail with each text in its message.
func kubectlFails(t *testing.T, stdin string, texts []string, arguments ...string) {
	t.Helper()
	out, err := shared.Kubectl(stdin, arguments...)
	if err == nil {
		t.Fatalf("kubectl %s succeeded: %s", strings.Join(arguments, " "), out)
	}
	wantTexts(t, err.Error(), texts...)
}

func namespace(t *testing.T, name string) { t.Helper(); shared.Namespace(t, name) }

func wantTexts(t *testing.T, out string, texts ...string) {
	t.Helper()
	apitest.WantTexts(t, out, texts...)
}

func eventually(t *testing.T, check func() error) { t.Helper(); apitest.Eventually(t, check) }

func must[T any](value T, err error) func(testing.TB) T { return apitest.Must(value, err) }
