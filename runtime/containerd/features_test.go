//go:build linux

package containerd_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/containerd"
	"shoal/runtime/engine"
)

func TestPodFeatures(t *testing.T) {
	h := newHost(t, nil)
	for name, test := range map[string]func(*testing.T, *host){
		"a user namespace":                           userNamespace,
		"an image as a volume":                       imageVolume,
		"a mount does not hide a deeper one":         mountOrder,
		"mounts go both ways":                        propagation,
		"any user may listen on port 80":             openPorts,
		"volumes that the image declares are filled": declaredVolumes,
		"real-time signals stop":                     realTimeSignals,
		"ulimits apply, also to exec":                ulimits,
	} {
		t.Run(name, func(t *testing.T) {
			outer := h.t
			h.t = t
			defer func() { h.t = outer }()
			test(t, h)
		})
	}
}

// userNamespace: the pod's root is nobody on the host, and its files are whose they should be on both sides.
func userNamespace(t *testing.T, h *host) {
	mapped := func(change func(*engine.SandboxSpec)) string {
		return h.sandbox(func(s *engine.SandboxSpec) {
			s.UserNamespace = true
			if change != nil {
				change(s)
			}
		})
	}
	uid := mapped(nil)
	volume := filepath.Join(h.dataDir, "volume")
	if err := errors.Join(os.Mkdir(volume, 0o777), os.Chmod(volume, 0o777), os.WriteFile(filepath.Join(volume, "file"), nil, 0o600),
		os.Chown(filepath.Join(volume, "file"), 7, 8)); err != nil {
		t.Fatal(err)
	}
	number := 0
	run := func(uid string, args ...string) (engine.ContainerState, string) {
		t.Helper()
		number++
		spec := h.spec(uid, args...)
		spec.Attempt, spec.LogPath = number, fmt.Sprintf("%s.%d", spec.LogPath, number)
		spec.Mounts = []engine.Mount{{HostPath: volume, ContainerPath: "/data"}}
		return h.finished(spec)
	}
	if _, out := run(uid, "cat", "/proc/self/uid_map", "/proc/self/gid_map"); strings.Count(out, "65536") != 2 ||
		strings.Contains(out, "4294967295") {
		t.Errorf("IDs are mapped as %q", out)
	}
	if state, out := run(uid, "show", "ids", "owner", "hostname"); state.ExitCode != 0 || !strings.Contains(out, "ids 0 0 ") ||
		!strings.Contains(out, "owner 7 8 ") || !strings.Contains(out, "hostname pod") {
		t.Errorf("seen inside: %d %q", state.ExitCode, out)
	}
	for _, path := range []string{"/data/new", "/new", "/dev/shm/new"} {
		if state, out := run(uid, "write", path); state.ExitCode != 0 {
			t.Errorf("write %s: %s", path, out)
		}
	}
	var info unix.Stat_t
	if err := unix.Stat(filepath.Join(volume, "new"), &info); err != nil || info.Uid != 0 {
		t.Errorf("on the host a file of the pod's root belongs to %d, %v", info.Uid, err)
	}

	renamedDeviceIn(t, h, mapped(nil))

	unmappable := h.spec(mapped(nil), "sleep")
	unmappable.Mounts = []engine.Mount{{HostPath: "/proc/sys", ContainerPath: "/settings"}}
	if _, err := h.engine.Create(t.Context(), unmappable); !errors.Is(err, engine.ErrConfig) ||
		!strings.Contains(err.Error(), "mounted at /settings") {
		t.Errorf("a file system whose IDs cannot be mapped: %v", err)
	}

	// Another pod's IDs are others, with a shared pid namespace too, and the next peer knows them.
	other := mapped(func(s *engine.SandboxSpec) { s.ShareProcessNamespace = true })
	long := h.spec(other, "sleep")
	long.SharePID = true
	running := h.run(long)
	h.reopen()
	third := h.run(h.spec(mapped(nil), "sleep"))
	waitOutput(h, running, "sleeping") // until then it may be runc's process, whose directory is root's
	waitOutput(h, third, "sleeping")
	owners := map[uint32]bool{}
	for _, pid := range []int{running.PID, third.PID} {
		if err := unix.Stat(fmt.Sprintf("/proc/%d", pid), &info); err != nil || info.Uid < 1<<16 {
			t.Errorf("process %d belongs to %d, %v", pid, info.Uid, err)
		}
		owners[info.Uid] = true
	}
	if len(owners) != 2 {
		t.Error("two pods have the same IDs")
	}
}

func imageVolume(t *testing.T, h *host) {
	for _, mapped := range []bool{false, true} {
		uid := h.sandbox(func(s *engine.SandboxSpec) { s.UserNamespace = mapped })
		dir, err := h.engine.MountImage(t.Context(), uid, "model", imageName)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := h.engine.MountImage(t.Context(), uid, "model", imageName); again != dir || err != nil {
			t.Errorf("again: %s, %v", again, err)
		}
		spec := h.spec(uid, "cat", "/model/etc/group")
		spec.Mounts = []engine.Mount{{HostPath: dir, ContainerPath: "/model", ReadOnly: true}}
		if state, out := h.finished(spec); state.ExitCode != 0 || !strings.Contains(out, "extra:x:3000:app") {
			t.Errorf("mapped %v: %d %q", mapped, state.ExitCode, out)
		}
		if err := h.engine.RemoveSandbox(t.Context(), uid); err != nil {
			t.Error(err)
		}
	}
}

func mountOrder(t *testing.T, h *host) {
	var mounts []engine.Mount
	for _, at := range []string{"/data/certs", "/data"} {
		dir := filepath.Join(h.dataDir, "order", filepath.Base(at))
		if err := errors.Join(os.MkdirAll(filepath.Join(dir, "certs"), 0o755), os.WriteFile(filepath.Join(dir, "file"), []byte(at), 0o644)); err !=
			nil {
			t.Fatal(err)
		}
		mounts = append(mounts, engine.Mount{HostPath: dir, ContainerPath: at})
	}
	spec := h.spec(h.sandbox(nil), "cat", "/data/certs/file", "/data/file")
	spec.Mounts = mounts
	if _, out := h.finished(spec); out != "/data/certs/data" {
		t.Errorf("output %q", out)
	}
}

// propagation: what is mounted later on one side is seen on the other, also when another mount asks for less.
func propagation(t *testing.T, h *host) {
	shared := filepath.Join(h.dataDir, "shared")
	if err := errors.Join(os.MkdirAll(filepath.Join(shared, "later"), 0o755), unix.Mount(shared, shared, "", unix.MS_BIND, ""),
		unix.Mount("", shared, "", unix.MS_SHARED, "")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(unix.Unmount(filepath.Join(shared, "later"), 0), unix.Unmount(shared, unix.MNT_DETACH)); err != nil {
			t.Error(err)
		}
	})
	spec := h.spec(h.sandbox(nil), "sleep")
	spec.Mounts = []engine.Mount{{HostPath: shared, ContainerPath: "/a", Propagation: "rshared"},
		{HostPath: shared, ContainerPath: "/b", Propagation: "rslave"}}
	state := h.run(spec)
	if err := unix.Mount("later", filepath.Join(shared, "later"), "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", state.PID))
	if err != nil || !strings.Contains(string(mounts), " /a/later ") || !strings.Contains(string(mounts), " /b/later ") {
		t.Errorf("mounts, %v:\n%s", err, mounts)
	}
	if _, err := h.engine.Kill(t.Context(), state.ID); err != nil {
		t.Error(err)
	}
}

func openPorts(t *testing.T, h *host) {
	user := int64(1000)
	uid := h.sandbox(nil)
	spec := h.spec(uid, "serve", "127.0.0.1:80")
	spec.Security.User = &user
	h.run(spec)
	eventually(t, "it listens", func() error {
		conn, err := h.engine.DialPod(t.Context(), uid, "tcp", "127.0.0.1:80")
		if err != nil {
			return err
		}
		return conn.Close()
	})
	ping := h.spec(uid, "cat", "/proc/sys/net/ipv4/ping_group_range")
	ping.Name = "ping"
	if _, out := h.finished(ping); strings.Join(strings.Fields(out), " ") != "0 2147483647" {
		t.Errorf("groups that may ping: %q", out)
	}
}

func declaredVolumes(t *testing.T, h *host) {
	image, err := h.engine.Image(t.Context(), imageName)
	if err != nil || fmt.Sprint(image.Volumes) != "[/etc]" {
		t.Errorf("declared %q, %v", image.Volumes, err)
	}
	dir := filepath.Join(h.dataDir, "declared")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	spec := h.spec(h.sandbox(nil), "write", "/etc/new")
	spec.Security.ReadOnlyRoot = true
	spec.Mounts = []engine.Mount{{HostPath: dir, ContainerPath: "/etc", Seed: true}}
	if state, out := h.finished(spec); state.ExitCode != 0 {
		t.Errorf("exit code %d: %s", state.ExitCode, out)
	}
	if text, err := os.ReadFile(filepath.Join(dir, "passwd")); err != nil || !strings.HasPrefix(string(text), "root:") {
		t.Errorf("the image's own file: %q, %v", text, err)
	}
}

func realTimeSignals(t *testing.T, h *host) {
	spec := h.spec(h.sandbox(nil), "sleep")
	spec.StopSignal = "SIGRTMIN+3"
	state := h.run(spec)
	waitOutput(h, state, "sleeping")
	if stopped, err := h.engine.Stop(t.Context(), state.ID, 20*time.Second); err != nil || stopped.ExitCode != 0 {
		t.Errorf("%+v, %v", stopped, err)
	}
	waitOutput(h, state, "stopped by signal 37")
}

// Exec once lacked them: https://github.com/docker-archive/libcontainer/pull/289
func ulimits(t *testing.T, h *host) {
	spec := h.spec(h.sandbox(nil), "sleep")
	spec.Ulimits = []engine.Ulimit{{Name: "nofile", Soft: 500, Hard: 500}, {Name: "memlock", Soft: 4096, Hard: 8192}, {Name: "core"}}
	state := h.run(spec)
	waitOutput(h, state, "sleeping")
	for _, path := range []string{"/proc/1/limits", "/proc/self/limits"} {
		var out safeBuffer
		code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "cat", path}, engine.Stdio{Out: &out})
		limits := strings.Join(strings.Fields(out.String()), " ")
		for _, want := range []string{"open files 500 500 ", "locked memory 4096 8192 ", "core file size 0 0 "} {
			if err != nil || code != 0 || !strings.Contains(limits, want) {
				t.Errorf("%s lacks %q: %d, %v: %s", path, want, code, err, limits)
			}
		}
	}
}

// TestRuntimeHandlers: a runtime class's handler is a shim on the host, here containerd's own under another name.
func TestRuntimeHandlers(t *testing.T) {
	dir := t.TempDir()
	shim := filepath.Join(dir, "containerd-shim-other-v2")
	copyProgram(t, programs.runcShim, shim)
	copyProgram(t, programs.runtime, filepath.Join(dir, "runc")) // which that shim executes
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	h := newHost(t, nil)
	spec := engine.SandboxSpec{PodUID: newUID(), Handler: "gvisor"}
	if _, err := h.engine.CreateSandbox(t.Context(), spec); !errors.Is(err, engine.ErrConfig) ||
		!strings.Contains(err.Error(), `no runtime for "gvisor" is configured`) {
		t.Errorf("a handler that the host does not have: %v", err)
	}
	uid := h.sandbox(func(s *engine.SandboxSpec) { s.Handler = "other" })
	running := h.run(h.spec(uid, "sleep"))
	if program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", parent(t, running.PID))); err != nil || program != shim {
		t.Errorf("the container is a child of %s, %v", program, err)
	}
	short := h.spec(uid, "exit", "7")
	short.Name, short.LogPath = "short", short.LogPath+".short"
	state := h.waitExit(h.run(short).ID)
	waitOutput(h, state, "to stderr")
	if out := h.output(state); state.ExitCode != 7 || out["stdout"] != "to stdout\n" || out["stderr"] != "to stderr\n" {
		t.Errorf("exit code %d, output %q", state.ExitCode, out)
	}
	// Streams take another path than on the shared shim.
	var out safeBuffer
	code, err := h.engine.Exec(t.Context(), running.ID, []string{"/probe", "echo"}, engine.Stdio{In: strings.NewReader("one\n"), Out: &out})
	if err != nil || code != 0 || out.String() != "ONE\nend of input\n" {
		t.Errorf("exec: %d, %v, %q", code, err, out.String())
	}
	echo := h.spec(uid, "echo")
	echo.Name, echo.LogPath, echo.Stdin, echo.StdinOnce = "echo", echo.LogPath+".echo", true, true
	state = h.run(echo)
	if err := h.engine.Attach(t.Context(), state.ID, engine.Stdio{In: strings.NewReader("two\n"), Out: io.Discard}); err != nil {
		t.Errorf("attach: %v", err)
	}
	waitOutput(h, state, "TWO")
	if err := h.engine.RemoveSandbox(t.Context(), uid); err != nil {
		t.Error(err)
	}
}

// TestNvidiasRuntime has a script do what that one does: it changes the spec of a container that is made, and executes the runc that it finds.
func TestNvidiasRuntime(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	h := newHost(t, func(c *containerd.Config) { c.PodPids = 77 })
	_, err := h.engine.CreateSandbox(t.Context(), engine.SandboxSpec{PodUID: newUID(), Handler: "nvidia-cdi"})
	if !errors.Is(err, engine.ErrConfig) || !strings.Contains(err.Error(), "this host has no nvidia-container-runtime.cdi") {
		t.Errorf("without the toolkit: %v", err)
	}
	script := `#!/bin/sh
echo "$*" >>"$0.calls"
for word; do
    [ "$last" != --bundle ] || sed -i 's/"env":\[/&"GPU=mock",/' "$word/config.json"
    last=$word
done
PATH=${PATH##*:} exec runc "$@"
`
	program := filepath.Join(dir, "nvidia-container-runtime")
	if err := os.WriteFile(program, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	uid := h.sandbox(func(s *engine.SandboxSpec) { s.Handler = "nvidia" })
	running := h.run(h.spec(uid, "sleep"))
	waitOutput(h, running, "sleeping") // a start returns a moment before runc's process becomes the container's program
	if env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", running.PID)); err != nil || !strings.Contains(string(env), "GPU=mock") {
		t.Errorf("the container's variables are %q, %v", env, err)
	}
	if details, err := h.engine.Details(uid, ""); err != nil || details.ThreadsMax != 77 || len(details.PIDs) != 1 || details.Threads == 0 {
		t.Errorf("the pod's cgroup: %+v, %v", details, err)
	}
	h.reopen()
	if err := h.engine.RemoveSandbox(t.Context(), uid); err != nil {
		t.Error(err)
	}
	calls, err := os.ReadFile(program + ".calls")
	for _, verb := range []string{" create ", " start ", " delete "} {
		if !strings.Contains(string(calls), verb) {
			t.Errorf("it was not asked to%s: %s, %v", verb, calls, err)
		}
	}
}

func copyProgram(t *testing.T, from, to string) {
	t.Helper()
	source, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(target, source); err != nil {
		t.Fatal(err)
	}
	if err := target.Close(); err != nil {
		t.Fatal(err)
	}
}
