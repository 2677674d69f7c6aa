// Package detached keeps the processes that outlive the peer out of its systemd unit or login session: containerd with the socket holder and
// the userspace tunnel, the shims, log writers, peer-gateway, peer-volumes, and the process that replaces the peer's binary. Inside the unit,
// `systemctl kill` would reach them, and a session would take them along when it closes. Outside, systemd stops them last at shutdown, after
// the peer has terminated its pods.
package detached

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"shoal/internal/osthread"
)

const cgroupMount = "/sys/fs/cgroup"

// Cgroup is the cgroup of a peer's detached processes, as a path below the hierarchies' mount points. The empty Cgroup leaves processes in
// the caller's.
type Cgroup string

// Below returns the Cgroup of a peer with that --cgroup-parent. It is named after its first process.
func Below(cgroupParent string) Cgroup { return Cgroup(path.Join("/", cgroupParent, "containerd")) }

// hierarchy is one of those by which systemd tracks the processes of units.
type hierarchy struct {
	mount string
	named bool // it is systemd's hierarchy of cgroup v1
}

// hierarchies returns cgroup v2 and the named hierarchy of cgroup v1, as far as they are mounted.
func (c Cgroup) hierarchies() (found []hierarchy) {
	if c == "" {
		return nil
	}
	for _, mount := range []string{cgroupMount, cgroupMount + "/unified"} {
		var info unix.Statfs_t
		if err := unix.Statfs(mount, &info); err == nil && info.Type == unix.CGROUP2_SUPER_MAGIC {
			found = append(found, hierarchy{mount: mount})
			break
		}
	}
	if _, err := os.Stat(cgroupMount + "/systemd/tasks"); err == nil {
		found = append(found, hierarchy{mount: cgroupMount + "/systemd", named: true})
	}
	return found
}

// Dirs returns the cgroup's directories, whether they exist or not.
func (c Cgroup) Dirs() (dirs []string) {
	for _, h := range c.hierarchies() {
		dirs = append(dirs, filepath.Join(h.mount, string(c)))
	}
	return dirs
}

// create makes the cgroup's directory at every use, because it may have been removed while it was empty.
func (c Cgroup) create(h hierarchy) (dir string, err error) {
	dir = filepath.Join(h.mount, string(c))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("create cgroup %s: %w", c, err)
	}
	return dir, nil
}

// Start starts a command in the cgroup, and in a new session, which the peer's Ctrl-C does not reach. It replaces command.SysProcAttr.
// The process is born there: a later move would miss its first children, and delay every fork on the host by some milliseconds.
func (c Cgroup) Start(command *exec.Cmd) error {
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var tasks string
	for _, h := range c.hierarchies() {
		dir, err := c.create(h)
		if err != nil {
			return err
		}
		if h.named {
			tasks = filepath.Join(dir, "tasks")
			continue
		}
		opened, err := os.Open(dir)
		if err != nil {
			return err
		}
		defer opened.Close()
		command.SysProcAttr.UseCgroupFD = true
		command.SysProcAttr.CgroupFD = int(opened.Fd())
	}
	if tasks == "" {
		return command.Start()
	}
	// In cgroup v1, a process inherits the cgroup of the thread that forks it.
	return osthread.Disposable(func() error {
		if err := os.WriteFile(tasks, []byte("0"), 0); err != nil {
			return fmt.Errorf("enter cgroup %s: %w", c, err)
		}
		return command.Start()
	})
}

// Move moves a running process into the cgroup. A process that has exited is no error.
func (c Cgroup) Move(pid int) error {
	for _, h := range c.hierarchies() {
		dir, err := c.create(h)
		if err != nil {
			return err
		}
		err = os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0)
		if err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("move process %d to cgroup %s: %w", pid, c, err)
		}
	}
	return nil
}

// Find returns a process in the cgroup whose arguments begin with args, or 0. It needs no response from that process.
func (c Cgroup) Find(args ...string) int {
	for _, dir := range c.Dirs() {
		procs, _ := os.ReadFile(filepath.Join(dir, "cgroup.procs")) // an empty cgroup may have been removed
		for word := range strings.FieldsSeq(string(procs)) {
			line, _ := os.ReadFile("/proc/" + word + "/cmdline") // the process may have exited
			if _, rest, _ := strings.Cut(string(line), "\x00"); strings.HasPrefix(rest, strings.Join(args, "\x00")+"\x00") {
				pid, _ := strconv.Atoi(word)
				return pid
			}
		}
	}
	return 0
}
