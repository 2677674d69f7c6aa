// Package s3server runs a real server of S3-compatible storage for tests: Versity's gateway over a directory.
package s3server

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/testport"
)

const (
	// AccessKey opens every bucket, with SecretKey.
	AccessKey = "shoal-test"
	// SecretKey belongs to AccessKey.
	SecretKey = "shoal-test-secret"
)

// Server serves the directories in Dir as buckets.
type Server struct {
	// Dir has a directory for each bucket. Address is 127.0.0.1:PORT.
	Dir, Address string

	program, metadata string
	process           *exec.Cmd
}

// Start runs a server with a bucket until the test ends.
func Start(t testing.TB, bucket string) *Server {
	t.Helper()
	program, err := build()
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Dir: t.TempDir(), Address: testport.Reserve(t), program: program, metadata: t.TempDir()}
	if err := os.Mkdir(filepath.Join(s.Dir, bucket), 0o755); err != nil {
		t.Fatal(err)
	}
	s.Boot(t)
	t.Cleanup(s.Kill)
	return s
}

// Boot starts the server again.
func (s *Server) Boot(t testing.TB) {
	t.Helper()
	s.process = exec.Command(s.program, "--port", s.Address, "--access", AccessKey, "--secret", SecretKey, "--quiet", "posix", "--sidecar", s.metadata, s.Dir)
	var said strings.Builder
	s.process.Stdout, s.process.Stderr = &said, &said
	if err := s.process.Start(); err != nil {
		t.Fatal(err)
	}
	polling.Soon(t, "the S3 server answers", func(ctx context.Context) error {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", s.Address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// Kill ends the server at once.
func (s *Server) Kill() {
	_ = s.process.Process.Kill() // it may have ended
	_ = s.process.Wait()         // it was killed
}

// build has the server built once for all tests.
var build = sync.OnceValues(func() (string, error) {
	mod, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the repository: %w", err)
	}
	script := filepath.Join(filepath.Dir(strings.TrimSpace(string(mod))), "hack/tools/s3server.sh")
	var complaint bytes.Buffer
	tool := exec.Command("bash", script)
	tool.Stderr = &complaint
	program, err := tool.Output()
	if err != nil {
		return "", fmt.Errorf("build the S3 server: %w: %s", err, &complaint)
	}
	return strings.TrimSpace(string(program)), nil
})
