//go:build operators

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestComposeProjectsPassADryRun is the second half of `just compose DIR`: it gives a cluster what TestProjects has converted.
func TestComposeProjectsPassADryRun(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(os.Getenv("SHOAL_CONVERTED"), "*.json"))
	if err != nil || len(files) == 0 {
		t.Fatalf("$SHOAL_CONVERTED has no converted project (%v): run `just compose DIR`", err)
	}
	c := openCluster(t, 1)
	namespace := c.namespace(t, "compose")
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".json"), func(t *testing.T) {
			out, err := c.Peers[0].Command(t.Context(), "up", "--dry-run", "-f", file, "-n", namespace)
			must(t, err)
			wants(t, out, "create  deployment/")
		})
	}
}
