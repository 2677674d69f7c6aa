package images

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"

	"shoal/cli/client/connect"
	"shoal/internal/rules/protocol"
)

func TestPushRefusesAnOldPeer(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("the peer got %s %s", r.Method, r.URL)
		}
		fmt.Fprint(w, `{"gitVersion": "v1.37.2"}`)
	}))
	defer server.Close()
	config := &rest.Config{Host: server.URL}
	config.Wrap(connect.CheckLevel(config))
	_, err := must(New(config)).Push(t.Context(), read(t, tarOf(dockerSave("amd64", layerWith("refused")))), Target{Namespace: "shop", App: "web"})
	if want := protocol.RefuseApart(protocol.Current, 0); fmt.Sprint(err) != want.Error() {
		t.Errorf("got %v, want %v", err, want)
	}
}
