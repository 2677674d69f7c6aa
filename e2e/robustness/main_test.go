package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// peerBinary is the peer under test, the same as that of e2e.
var peerBinary string

func TestMain(m *testing.M) {
	status, err := testMain(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

func testMain(m *testing.M) (int, error) {
	if os.Geteuid() != 0 {
		return 1, fmt.Errorf("these tests make network namespaces, disks and containers: run them as root")
	}
	root, err := filepath.Abs("../..")
	if err != nil {
		return 1, err
	}
	build := exec.Command("bash", "hack/test/build-peer.sh") // it does nothing when nothing has changed
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		return 1, fmt.Errorf("building the peer: %w\n%s", err, out)
	}
	peerBinary = filepath.Join(root, ".tools", "e2e", "peer")
	return m.Run(), nil
}
