package permissions

import (
	"io"
	"testing"

	"k8s.io/client-go/rest"

	"shoal/peer/ops/adminapi"
)

func TestLongAdminRequestsHaveNoTimeout(t *testing.T) {
	config := must(cluster.Remote("admin", "system:masters"))(t)
	peer := adminapi.NewRemoteClient(must(rest.HTTPClientFor(config))(t), serve(t))
	if err := peer.MakeBackup(t.Context(), func(string) {}); err != nil {
		t.Error(err)
	}
	if err := peer.Backup(t.Context(), "", func(io.Reader) error { return nil }); err != nil {
		t.Error(err)
	}
}
