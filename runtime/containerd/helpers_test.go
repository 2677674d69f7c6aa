//go:build linux

package containerd_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd"
)

// wantHelpers expects CheckHelpers to name exactly that and to ask for a reboot, or to pass if want is empty.
func wantHelpers(t *testing.T, stateDir, when, want string) {
	t.Helper()
	wantRefusal(t, stateDir, when, want, "`peer node reboot HOST`")
}

func wantRefusal(t *testing.T, stateDir, when, want, way string) {
	t.Helper()
	err := containerd.CheckHelpers(stateDir)
	if want == "" && err == nil {
		return
	}
	shown := fmt.Sprintf("%.200s", "peer: "+fmt.Sprint(err)) // by the peer that stages the binary
	if want == "" || !strings.HasSuffix(fmt.Sprint(err), " started "+want) ||
		!strings.Contains(shown, way) || !strings.Contains(shown, "nothing was changed") {
		t.Errorf("%s: %v; want %q", when, err, want)
	}
}

// startHelper runs a copy of sh under a helper's name, with text appended to the binary. The helper runs until stop is called or the test ends.
func startHelper(t *testing.T, name, text string, args ...string) (pid int, stop func()) {
	t.Helper()
	shell, err := os.ReadFile("/bin/sh")
	check(t, err)
	binary := filepath.Join(t.TempDir(), name)
	check(t, os.WriteFile(binary, append(shell, text...), 0o700))
	command := exec.Command(binary, append([]string{"-c", "echo; read line", name}, args...)...)
	in, noInput := command.StdinPipe()
	out, noOutput := command.StdoutPipe()
	check(t, errors.Join(noInput, noOutput, command.Start()))
	stop = func() {
		_ = in.Close()
		_ = command.Wait() // read fails
	}
	t.Cleanup(stop)
	_, err = out.Read(make([]byte, 1)) // the command line is visible now
	check(t, errors.Join(err, os.Remove(binary)))
	return command.Process.Pid, stop
}

func TestHelpersOldDaemonIsRefused(t *testing.T) {
	const help = "age of its last renewal at which they are "
	shell, err := os.Stat("/bin/sh")
	check(t, err)
	toBoundary := strings.Repeat(" ", 1<<20-int(shell.Size())%(1<<16)-len(help))
	for _, text := range []string{help + "killed", help + "frozen or killed", toBoundary + help + "frozen or killed" + toBoundary} {
		dir := t.TempDir()
		wantHelpers(t, dir, "after a boot", "")
		pid, stop := startHelper(t, "peer-containerd", text, "--address", filepath.Join(dir, "containerd.sock"))
		check(t, os.WriteFile(filepath.Join(dir, "containerd.pid"), []byte(strconv.Itoa(pid)), 0o600))
		want := fmt.Sprintf("peer-containerd (process %d)", pid)
		if strings.Contains(text, "frozen") {
			want = ""
		}
		wantHelpers(t, dir, "while it runs", want)
		stop()
		wantHelpers(t, dir, "after its exit", "")
	}
}

func TestHelpersInThePeersUnitAreRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), newUID())
	heartbeat := filepath.Join(dir, "heartbeat")
	check(t, errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(heartbeat, []byte("+123"), 0o600)))
	pid, stop := startHelper(t, "peer-gateway", "", filepath.Join(dir, "gateway.sock"))
	startHelper(t, "peer-gateway", "", filepath.Join(t.TempDir(), "gateway.sock")) // of another peer
	wantHelpers(t, dir, "with a signed heartbeat", "")
	check(t, os.WriteFile(heartbeat, []byte("123"), 0o600))
	wantRefusal(t, dir, "with an unsigned heartbeat", fmt.Sprintf("peer-gateway (process %d)", pid), "upgrade to "+protocol.Oldest.String()+" first")
	stop()
	wantHelpers(t, dir, "after its exit", "")
}

// editRecord sets fields of a JSON file, or deletes those that are nil. It returns the level that the file had.
func editRecord(t *testing.T, path string, fields map[string]any) (level any) {
	t.Helper()
	text, err := os.ReadFile(path)
	var record map[string]any
	check(t, errors.Join(err, json.Unmarshal(text, &record)))
	level = record["Level"]
	for name, value := range fields {
		record[name] = value
		if value == nil {
			delete(record, name)
		}
	}
	text, err = json.Marshal(record)
	check(t, errors.Join(err, os.WriteFile(path, text, 0o600)))
	return level
}

// TestHelpersOldPodsAreRefused gives a real pod the traits of older releases, one at a time.
func TestHelpersOldPodsAreRefused(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	state := h.run(h.spec(h.sandbox(nil), "sleep"))
	sandbox := filepath.Join(h.stateDir, "p", state.PodUID, "sandbox.json")
	container := filepath.Join(h.stateDir, "k", state.ID, "container.json")
	const pod = "the pod shop/web"
	wantHelpers(t, h.stateDir, "of this build", "")

	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", h.daemon.PID()))
	if want := fmt.Sprintf("SHOAL_HELPER_LEVEL=%d", protocol.Current); !slices.Contains(strings.Split(string(environment), "\x00"), want) {
		t.Errorf("the daemon lacks %s: %v", want, err)
	}
	socket := filepath.Join(h.stateDir, "own-shim")
	for _, level := range []any{
		editRecord(t, sandbox, map[string]any{"Level": nil, "ShimAddress": "unix://" + socket, "Namespace": "shop", "Name": "web"}),
		editRecord(t, container, map[string]any{"Level": nil}),
	} {
		if level != float64(protocol.Current) {
			t.Errorf("a record has the level %v", level)
		}
	}
	wantHelpers(t, h.stateDir, "without levels", "")

	shim, err := net.Listen("unix", socket)
	check(t, err)
	wantHelpers(t, h.stateDir, "with its own shim", pod)
	check(t, shim.Close())

	editRecord(t, sandbox, map[string]any{"Limits": nil})
	wantHelpers(t, h.stateDir, "without limits", pod)
}
