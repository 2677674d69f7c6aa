//go:build linux

package containerd_test

import (
	"bytes"
	_ "embed"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"shoal/internal/testkit/usernstest"
	"shoal/runtime/engine"
)

//go:embed testdata/userns/init.sh
var containerInit string

// TestInUnprivilegedContainer runs containers on a host like Proxmox's default LXC container.
func TestInUnprivilegedContainer(t *testing.T) {
	t.Parallel()
	if !usernstest.Inside() {
		runInUnprivilegedContainer(t)
		return
	}
	h := newHost(t, nil)
	for name, test := range map[string]func(*testing.T, *host){
		"a run gives exit code, both streams and an event": runAndExit,
		"the kernel's kill for memory is told":             oomKill,
		"limits are in the cgroup, and change":             limits,
		"a shared pid namespace":                           sharedPID,
		"usage is measured":                                usage,
		"ulimits apply, also to exec":                      ulimits,
		"settings are adapted":                             adaptedSettings,
		"a device under another name":                      renamedDevice,
		"what cannot work is refused":                      refusedWithoutPrivileges,
	} {
		t.Run(name, func(t *testing.T) {
			outer := h.t
			h.t = t
			defer func() { h.t = outer }()
			test(t, h)
		})
	}
}

func adaptedSettings(t *testing.T, h *host) {
	own, err := os.ReadFile("/proc/self/oom_score_adj")
	if err != nil {
		t.Fatal(err)
	}
	score, err := strconv.Atoi(string(bytes.TrimSpace(own)))
	if err != nil {
		t.Fatal(err)
	}
	spec := h.spec(h.sandbox(nil), "cat", "/proc/sys/net/ipv4/ping_group_range", "/proc/self/oom_score_adj")
	spec.Resources.OOMScoreAdj = -997 // of a Guaranteed pod
	spec.Security.Privileged = true
	want := "0\t65535\n" + strconv.Itoa(max(score, -997)) + "\n"
	if _, out := h.finished(spec); out != want {
		t.Errorf("the groups that may ping, and the OOM score: %q, want %q", out, want)
	}
}

func renamedDevice(t *testing.T, h *host) { renamedDeviceIn(t, h, h.sandbox(nil)) }

// renamedDeviceIn gives the container of a pod /dev/full under a new name, and then in place of /dev/null.
func renamedDeviceIn(t *testing.T, h *host, podUID string) {
	spec := h.spec(podUID, "write", "/dev/serial/full")
	spec.Devices = []engine.Device{{HostPath: "/dev/full", ContainerPath: "/dev/serial/full", Permissions: "rwm"}}
	if _, out := h.finished(spec); !strings.Contains(out, "write /dev/serial/full: no space left") {
		t.Errorf("the renamed device: %q", out)
	}
	spec.Attempt++
	spec.Devices[0].ContainerPath = "/dev/null"
	state, err := h.engine.Create(t.Context(), spec)
	if err != nil || state.IgnoredDevices != "/dev/null" {
		t.Fatalf("in place of a standard device: %q are ignored, %v", state.IgnoredDevices, err)
	}
	if _, err := h.engine.Start(t.Context(), state.ID); err != nil {
		t.Errorf("with an ignored device: %v", err)
	}
}

func refusedWithoutPrivileges(t *testing.T, h *host) {
	check := func(err error, want string) {
		t.Helper()
		if !errors.Is(err, engine.ErrConfig) || !strings.Contains(err.Error(), want+": this host is an unprivileged container") {
			t.Errorf("%s: %v", want, err)
		}
	}
	_, err := h.engine.CreateSandbox(t.Context(), engine.SandboxSpec{PodUID: newUID(), UserNamespace: true})
	check(err, "`spec.hostUsers: false`")
	for want, security := range map[string]engine.Security{
		"user ID 65536":   {User: new(int64(65536))},
		"group ID 100000": {User: new(int64(65535)), SupplementalGroups: []int64{65535, 100000}},
	} {
		spec := h.spec(h.sandbox(nil), "sleep")
		spec.Security = security
		_, err := h.engine.Create(t.Context(), spec)
		check(err, want)
	}
}

// runInUnprivilegedContainer runs the calling test again, in a container with its own cgroups.
func runInUnprivilegedContainer(t *testing.T) {
	dir := usernstest.Dir(t, programs.shim, programs.runtime, programs.daemon, programs.probe)
	cgroups := delegateCgroups(t, filepath.Base(dir))
	// The shell waits until it is in the cgroups, which then become the root of its cgroup namespace.
	command := usernstest.Command(t, dir, "sh", "-c", `read -r _ && exec unshare --cgroup "$@"`, "sh",
		"bash", "-c", containerInit, "init", "./test", "-test.v", "-test.timeout=10m", "-test.run=^"+t.Name()+"$")
	command.Env = append(command.Env, binariesVariable+"="+dir)
	var output bytes.Buffer
	command.Stdout = &output
	command.Stderr = &output
	proceed, err := command.StdinPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, cgroup := range cgroups {
		err = errors.Join(err, os.WriteFile(filepath.Join(cgroup, "cgroup.procs"), []byte(strconv.Itoa(command.Process.Pid)), 0))
	}
	if err == nil {
		_, err = proceed.Write([]byte("\n"))
	}
	err = errors.Join(err, proceed.Close(), command.Wait())
	if err != nil || !strings.Contains(output.String(), "--- PASS: "+t.Name()+" (") {
		t.Errorf("in the container: %v\n%s", err, &output)
	}
}

// delegateCgroups creates a cgroup for the container's root in each hierarchy.
func delegateCgroups(t *testing.T, name string) (dirs []string) {
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mounts {
		if !strings.HasPrefix(m.Mountpoint, "/sys/fs/cgroup") {
			continue
		}
		dir := filepath.Join(m.Mountpoint, name)
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { eventually(t, "the cgroup is removed", func() error { return removeCgroups(dir) }) })
		dirs = append(dirs, dir)
		if m.Mountpoint == "/sys/fs/cgroup" {
			err = os.WriteFile("/sys/fs/cgroup/cgroup.subtree_control", []byte("+cpu +memory +pids"), 0)
		}
		if m.FSType == "cgroup" && slices.Contains(strings.Split(m.VFSOptions, ","), "cpuset") { // cgroup v1 creates these empty
			for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
				inherited, readErr := os.ReadFile(filepath.Join(m.Mountpoint, file))
				err = errors.Join(err, readErr, os.WriteFile(filepath.Join(dir, file), inherited, 0))
			}
		}
		err = errors.Join(err, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			return errors.Join(err, os.Chown(path, usernstest.HostID, usernstest.HostID))
		}))
		if err != nil {
			t.Fatal(err)
		}
	}
	return dirs
}

func removeCgroups(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if entry.IsDir() {
			err = errors.Join(err, removeCgroups(filepath.Join(dir, entry.Name())))
		}
	}
	return errors.Join(err, os.Remove(dir))
}
