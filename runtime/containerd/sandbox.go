//go:build linux

package containerd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"shoal/internal/atomicfile"
	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/engine"
)

// sandbox is a created pod sandbox. Its exported fields are stored in sandbox.json, which is written last: a directory without that
// file is left over from a failed attempt.
type sandbox struct {
	engine.Sandbox
	HostNetwork bool
	HostIPC     bool
	SharedPID   bool
	Identity    bool   // listed for the watchdog
	Cgroup      string // absolute, below the cgroup mounts
	PauseID     string // container that holds the shared pid namespace
	FirstID     uint32 `json:",omitempty"` // the host ID of the pod's root user; 0 without a user namespace
	Runtime     string `json:",omitempty"` // containerd's name of a foreign handler's shim; empty for our own
	Program     string `json:",omitempty"` // the OCI runtime of its handler; empty for our own
	// Limits are those of the pod's cgroup, kept to re-create the cgroup if it was removed.
	Limits engine.Resources
	// Level is that of the peer that created the sandbox; see CheckHelpers.
	Level protocol.Level `json:",omitempty"`
	dir   string
}

const sandboxFile = "sandbox.json"

// pins are the files at which the sandbox's own namespaces are mounted.
func (s *sandbox) pins() (paths []string) {
	for name, own := range map[string]bool{pinNet: !s.HostNetwork, pinUTS: !s.HostNetwork, pinIPC: !s.HostIPC, pinUser: s.FirstID != 0} {
		if own {
			paths = append(paths, filepath.Join(s.dir, name))
		}
	}
	return paths
}

// intact reports whether all namespaces are still pinned.
func (s *sandbox) intact() bool {
	return !slices.ContainsFunc(s.pins(), func(path string) bool { return !pinned(path) })
}

// mounts returns the pinned namespaces and the pod's /dev/shm.
func (s *sandbox) mounts() []string {
	if s.HostIPC {
		return s.pins()
	}
	return append(s.pins(), filepath.Join(s.dir, shmDir))
}

// writeJSON replaces a file atomically.
func writeJSON(path string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return failure.Disk(atomicfile.Write(path, data, atomicfile.Volatile))
}

// readJSON returns fs.ErrNotExist when there is no file.
func readJSON(path string, value any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, value); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
