package access_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/kubernetes"

	"shoal/peer/api"
	"shoal/peer/api/apitest"
	"shoal/peer/pki"
)

// shared is the one server of this package's tests; each test works in namespaces of its own.
var (
	shared *apitest.Cluster
	admin  kubernetes.Interface
	// condemned says that the cluster is rotating compromised keys.
	condemned atomic.Bool
	// removedPeers has the IDs of peers that have left.
	removedPeers sync.Map
)

func TestMain(m *testing.M) {
	apitest.Main(m, func(c *api.Config) {
		c.Access = fakeCluster{}
		c.Nodes = newStreamingNodes()
	}, func(c *apitest.Cluster, a kubernetes.Interface) { shared, admin = c, a })
}

// fakeCluster implements access.Cluster with the variables above.
type fakeCluster struct{}

func (fakeCluster) Condemned() bool { return condemned.Load() }
func (fakeCluster) Revoked()        {}

func (fakeCluster) RefusePeer(peer pki.PeerCertificate) error {
	if _, removed := removedPeers.Load(peer.PeerID); removed {
		return errors.New("it has left")
	}
	return nil
}

// Shorthands for the helpers that all API tests use.

func kubectl(t *testing.T, stdin string, arguments ...string) string {
	t.Helper()
	return shared.MustKubectl(t, stdin, arguments...)
}

func namespace(t *testing.T, name string) { t.Helper(); shared.Namespace(t, name) }

func wantTexts(t *testing.T, out string, texts ...string) {
	t.Helper()
	apitest.WantTexts(t, out, texts...)
}

func eventually(t *testing.T, check func() error) { t.Helper(); apitest.Eventually(t, check) }

func must[T any](value T, err error) func(testing.TB) T { return apitest.Must(value, err) }
