package permissions

import (
	"bytes"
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
	if err := peer.VolumeData().Export(t.Context(), "shop/db", io.Discard); err != nil {
		t.Error(err)
	}
	if err := peer.VolumeData().Import(t.Context(), adminapi.VolumeImport{}, bytes.NewReader(make([]byte, 8<<20)), func(string) {}); err != nil {
		t.Error(err)
	}
	if err := peer.Backup(t.Context(), "", func(io.Reader) error { return nil }); err != nil {
		t.Error(err)
	}
}
