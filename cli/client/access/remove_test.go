package access

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/pki"
)

// TestRemoveRevokesWhileBindingsCannotBeRead: a list of all RoleBindings needs every shard, but the revocation needs only one.
func TestRemoveRevokesWhileBindingsCannotBeRead(t *testing.T) {
	var revoked atomic.Bool
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch path.Base(r.URL.Path) {
		case "selfsubjectaccessreviews", "selfsubjectreviews":
			fmt.Fprint(w, `{"status": {"allowed": true, "userInfo": {"username": "owner"}}}`)
		case pki.RevocationsName:
			if body, _ := io.ReadAll(r.Body); bytes.Contains(body, []byte("anna")) {
				revoked.Store(true)
			}
			fmt.Fprintf(w, `{"metadata": {"name": %q}}`, pki.RevocationsName)
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer api.Close()
	c := removeCommand{Name: "anna", Consent: stdio.Consent{Yes: true}, Flags: connect.Flags{Kubeconfig: filepath.Join(t.TempDir(), "config")}}
	config := newKubeconfig([]server{{"a", &clientcmdapi.Cluster{Server: api.URL}}}, "c", "owner", clientcmdapi.NewAuthInfo())
	if err := clientcmd.WriteToFile(*config, c.Kubeconfig); err != nil {
		t.Fatal(err)
	}
	err := c.Run(t.Context(), &connect.Source{}, stdio.Streams{Out: io.Discard, Err: io.Discard})
	if !revoked.Load() || !strings.Contains(fmt.Sprint(err), "the role bindings of anna remain") {
		t.Errorf("revoked: %v; the error is %v", revoked.Load(), err)
	}
}
