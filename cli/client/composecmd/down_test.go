package composecmd

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
)

// Without its files, a project has no profiles. The advice must not lead to deleting the volumes of an inactive one unawares.
func TestDownRefusesVolumesOfUnreadableFiles(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.Method != http.MethodGet:
			t.Errorf("the command sent %s %s", r.Method, r.URL)
		case r.URL.Query().Has("labelSelector"), r.URL.Query().Has("clusterName"):
			_, _ = io.WriteString(w, "{}")
		case strings.HasSuffix(r.URL.Path, "/releases/shop"):
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 404, "details": {"name": "shop"}}`)
		default:
			http.NotFound(w, r)
		}
	}))
	defer api.Close()
	dir := t.TempDir()
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	flags := &Selection{Namespace: "staging"}
	flags.Kubeconfig = write("kubeconfig", `{apiVersion: v1, kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a}}],
  clusters: [{name: a, cluster: {server: "`+api.URL+`"}}]}`)
	for file, selection := range map[string]string{
		"{name: shop, services: {web: {image: a, depends_on: [missing]}}}": "-p shop -n staging",
		"services: [": "-p PROJECT -n staging",
	} {
		flags.File = []string{write("compose.yaml", file)}
		err := (&downCommand{Volumes: true}).Run(t.Context(), flags, &connect.Source{}, stdio.Streams{Out: io.Discard, Err: io.Discard})
		if err == nil || strings.Contains(err.Error(), "do without its files") {
			t.Fatalf("%s: the error is %v", file, err)
		}
		for _, want := range []string{"Correct the files", "`peer compose " + selection + " down -v SERVICE...`", "of all other profiles"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: no %q in:\n%v", file, want, err)
			}
		}
	}
}
