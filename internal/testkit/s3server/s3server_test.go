package s3server

import (
	"os/exec"
	"strings"
	"testing"
)

func TestBuild(t *testing.T) {
	server, err := build()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), server, "--help").CombinedOutput(); err != nil || !strings.Contains(string(out), "posix") {
		t.Errorf("the server has no posix backend: %v\n%s", err, out)
	}
}
