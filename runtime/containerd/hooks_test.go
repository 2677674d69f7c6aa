//go:build linux

package containerd_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tags.cncf.io/container-device-interface/pkg/cdi"

	"shoal/runtime/engine"
)

// hookDevice describes a CDI device that only adds hooks, by their names and command lines, and returns the device's name.
func hookDevice(t *testing.T, name string, commands map[string][]string) string {
	t.Helper()
	type object = map[string]any
	var hooks []object
	for hook, command := range commands {
		hooks = append(hooks, object{"hookName": hook, "path": command[0], "args": command})
	}
	devices := []object{{"name": name, "containerEdits": object{"hooks": hooks}}}
	text, err := json.Marshal(object{"cdiVersion": "0.6.0", "kind": "shoal.test/hooks", "devices": devices})
	if err = errors.Join(err, os.WriteFile(filepath.Join(cdi.DefaultSpecDirs[0], name+".json"), text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return "shoal.test/hooks=" + name
}

// TestOCIHooks: each hook of a device runs once, in the order of the runtime specification, and gets the container's state.
func TestOCIHooks(t *testing.T) {
	system := cdi.DefaultSpecDirs
	cdi.DefaultSpecDirs = []string{t.TempDir()} // so this test is not parallel
	t.Cleanup(func() { cdi.DefaultSpecDirs = system })
	h := newHost(t, nil)
	calls := filepath.Join(h.dataDir, "calls")
	commands := map[string][]string{"startContainer": {"/probe", "write", "/hooked"}} // the only one that runs in the container's root
	onHost := []string{"prestart", "createRuntime", "createContainer", "poststart", "poststop"}
	for _, hook := range onHost {
		commands[hook] = []string{"/bin/sh", "-c", `read -r state; echo "$0 $state" >>"$1"`, hook, calls}
	}
	spec := h.spec(h.sandbox(nil), "sleep")
	spec.CDI = []string{hookDevice(t, "all", commands)}
	state := h.run(spec)
	waitOutput(h, state, "sleeping")
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/root/hooked", state.PID)); err != nil {
		t.Errorf("startContainer: %v", err)
	}
	_, err := h.engine.Stop(t.Context(), state.ID, time.Minute)
	if err = errors.Join(err, h.engine.Remove(t.Context(), state.ID)); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(calls)
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if err != nil || len(lines) != len(onHost) {
		t.Fatalf("calls: %v\n%s", err, text)
	}
	for i, hook := range onHost {
		if !strings.HasPrefix(lines[i], hook+" ") || !strings.Contains(lines[i], `"id":"`+state.ID+`"`) {
			t.Errorf("call %d is %s, want %s with the container's state", i, lines[i], hook)
		}
	}

	for _, hook := range []string{"createRuntime", "poststart"} {
		spec := h.spec(h.sandbox(nil), "sleep")
		spec.CDI = []string{hookDevice(t, hook, map[string][]string{hook: {"/bin/sh", "-c", "echo no such GPU >&2; exit 1"}})}
		created, err := h.engine.Create(t.Context(), spec)
		if err != nil {
			t.Fatal(err)
		}
		state, err := h.engine.Start(t.Context(), created.ID)
		if !errors.Is(err, engine.ErrStart) || !strings.Contains(state.Message, "no such GPU") || reportedReason(t, state) != "StartError" {
			t.Errorf("a failing %s hook: %+v, %v", hook, state, err)
		}
		if details, err := h.engine.Details(spec.PodUID, ""); err != nil || len(details.PIDs) != 0 {
			t.Errorf("a failing %s hook leaves the processes %v, %v", hook, details.PIDs, err)
		}
	}
}
