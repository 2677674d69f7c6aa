package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/runtime/containerd/fence"
)

func TestStagedBinaryRefusesOldPods(t *testing.T) {
	stateDir := t.TempDir()
	heartbeat := fence.Heartbeat{Dir: fence.Dir(stateDir)} // this process acts as the peer
	defer heartbeat.Close()
	if err := heartbeat.Renewed(time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := checkStaged("/usr/bin/peer.next", os.Getpid()); err != nil {
		t.Errorf("without pods: %v", err)
	}
	dir := filepath.Join(stateDir, "p", "uid")
	record := `{"PodUID":"uid","Namespace":"shop","Name":"web","HostNetwork":true,"HostIPC":true}`
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "sandbox.json"), []byte(record), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := checkStaged("/usr/bin/peer.next", os.Getpid()); err == nil || !strings.Contains(err.Error(), "the pod shop/web") {
		t.Errorf("staged by the peer: %v", err)
	}
	if err := errors.Join(checkStaged("/usr/bin/peer", os.Getpid()), checkStaged("/usr/bin/peer.next", os.Getppid())); err != nil {
		t.Errorf("installed, or run by another process: %v", err)
	}
}
