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
		case "version": // it needs no shard
			fmt.Fprint(w, "{}")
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
	err := removeAnna(t, api.URL, io.Discard)
	if !revoked.Load() || !strings.Contains(fmt.Sprint(err), "the role bindings of anna remain") {
		t.Errorf("revoked: %v; the error is %v", revoked.Load(), err)
	}
}

func TestRemoveUnbindsWhileRevocationsCannotBeWritten(t *testing.T) {
	const binding = `{"metadata": {"namespace": "shop", "name": "anna"}, "roleRef": {"name": "edit"}, "subjects": [{"kind": "User", "name": "anna"}]}`
	const bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings"
	var deleted atomic.Bool
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case strings.Contains(r.URL.Path, "/selfsubject"):
			fmt.Fprint(w, `{"status": {"allowed": true, "userInfo": {"username": "owner"}}}`)
		case r.URL.Path == "/version": // it needs no shard
			fmt.Fprint(w, "{}")
		case r.URL.Path == "/api/v1/namespaces":
			fmt.Fprint(w, `{"items": [{"metadata": {"name": "kube-system"}}, {"metadata": {"name": "shop"}}]}`)
		case r.URL.Path == bindings:
			fmt.Fprintf(w, `{"items": [%s]}`, binding)
		case r.URL.Path == bindings+"/anna" && r.Method == http.MethodDelete:
			deleted.Store(true)
			fmt.Fprint(w, `{"kind": "Status", "apiVersion": "v1", "status": "Success"}`)
		case r.URL.Path == bindings+"/anna":
			fmt.Fprint(w, binding)
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer api.Close()
	err := removeAnna(t, api.URL, io.Discard)
	if !deleted.Load() || !strings.Contains(fmt.Sprint(err), "revoke the credentials of anna") {
		t.Errorf("the binding is deleted: %v; the error is %v", deleted.Load(), err)
	}
}

func TestRemoveRevokesAndUnbinds(t *testing.T) {
	var unbound atomic.Bool
	const binding = `{"metadata": {"name": "anna"}, "subjects": [{"kind": "User", "name": "anna"}]}`
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch path.Base(r.URL.Path) {
		case "selfsubjectaccessreviews", "selfsubjectreviews":
			fmt.Fprint(w, `{"status": {"allowed": true, "userInfo": {"username": "owner"}}}`)
		case "clusterrolebindings":
			fmt.Fprintf(w, `{"items": [%s]}`, binding)
		case "anna":
			unbound.Store(r.Method == http.MethodDelete)
			fmt.Fprint(w, binding)
		default:
			fmt.Fprintf(w, `{"metadata": {"name": %q}}`, path.Base(r.URL.Path))
		}
	}))
	defer api.Close()
	var out bytes.Buffer
	err := removeAnna(t, api.URL, &out)
	if err != nil || !strings.Contains(out.String(), "OIDC tokens of anna from before") || !unbound.Load() {
		t.Errorf("unbound: %v; the error is %v, after:\n%s", unbound.Load(), err, &out)
	}
}

func removeAnna(t *testing.T, api string, out io.Writer) error {
	c := removeCommand{Name: "anna", Consent: stdio.Consent{Yes: true}, Flags: connect.Flags{Kubeconfig: filepath.Join(t.TempDir(), "config")}}
	config := newKubeconfig([]server{{"a", &clientcmdapi.Cluster{Server: api}}}, "c", "owner", clientcmdapi.NewAuthInfo())
	if err := clientcmd.WriteToFile(*config, c.Kubeconfig); err != nil {
		t.Fatal(err)
	}
	return c.Run(t.Context(), &connect.Source{}, stdio.Streams{Out: out, Err: io.Discard})
}
