//go:build linux

package fence

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// freezers are the files that stop a cgroup with all below it, in cgroup v2 and v1.
// https://docs.kernel.org/admin-guide/cgroup-v2.html#core-interface-files, https://docs.kernel.org/admin-guide/cgroup-v1/freezer-subsystem.html
var freezers = []struct{ file, frozen, thawed string }{{"cgroup.freeze", "1", "0"}, {"freezer.state", "FROZEN", "THAWED"}}

// SetFrozen freezes or thaws the pod's processes, regardless of holds; see Dir.Freeze. It does not wait: no process runs another instruction of its
// own.
func (p Pod) SetFrozen(frozen bool) error {
	var failed []error
	for _, top := range p.Cgroups {
		for _, f := range freezers {
			file, err := os.OpenFile(filepath.Join(top, f.file), os.O_WRONLY, 0)
			if err == nil {
				word := f.thawed
				if frozen {
					word = f.frozen
				}
				_, err = file.WriteString(word)
				err = errors.Join(err, file.Close())
			}
			if !gone(err) {
				failed = append(failed, err)
			}
		}
	}
	return errors.Join(failed...)
}

// ThawAll thaws the pod's cgroups and all below them, which a container may have frozen itself. It is for processes that were sent SIGKILL.
func (p Pod) ThawAll() error {
	var all Pod
	for _, top := range p.Cgroups {
		_ = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() { // a cgroup may vanish meanwhile
				all.Cgroups = append(all.Cgroups, path)
			}
			return nil
		})
	}
	return all.SetFrozen(false)
}

// CanFreeze reports whether the host has a freezer for pods.
func CanFreeze() bool {
	for _, path := range []string{"/sys/fs/cgroup/cgroup.controllers", "/sys/fs/cgroup/freezer/cgroup.procs"} {
		if _, err := os.Stat(path); err == nil {
			return true
		}
	}
	return false
}
