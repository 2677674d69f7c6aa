package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSetupFailsUntilTheNetworkCheckPasses(t *testing.T) {
	s := newSite(t, "a", "b")
	s.write("b/network.json", `[{"outcome": "failed", "probes": [{"outcome": "failed", "problem": "pods cannot reach DNS", "fix": "open it"}]}]`)
	out, err := s.try("a b")
	if err == nil || strings.Contains(out, "Cluster of-a is ready") {
		t.Fatalf("%v:\n%s", err, out)
	}
	s.wants(out+err.Error(), "a: the pod network works", "b: pods cannot reach DNS. To fix: open it", "run the same command again")
	if sent := s.credentials(""); sent != "Bearer admin-of-a" {
		t.Errorf("the kubeconfig sends %q", sent)
	}

	s.must(os.Remove(filepath.Join(s.dir, "b/network.json")))
	s.write("a/old", "")
	s.wants(s.setup("a b"), "a: the pod network was not checked: the node runs an older version", "b: the pod network works", "Cluster of-a is ready")
}
