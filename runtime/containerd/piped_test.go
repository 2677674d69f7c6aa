//go:build linux

package containerd_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"shoal/internal/podexec"
	"shoal/runtime/engine"
)

// lateWriter takes nothing until wait has returned.
type lateWriter struct {
	taken bytes.Buffer
	wait  func()
}

func (w *lateWriter) Write(p []byte) (int, error) {
	if w.taken.Len() == 0 {
		w.wait()
	}
	return w.taken.Write(p)
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, errors.New("no space left") }

func burstOutput(lines int) string {
	var text strings.Builder
	for i := range lines {
		fmt.Fprintln(&text, "LINE", i)
	}
	return text.String()
}

func (h *host) runPiped(change func(*engine.ContainerSpec), command ...string) engine.ContainerState {
	spec := h.spec(h.sandbox(nil), command...)
	spec.Piped = true
	spec.Unlogged = true
	spec.LogMaxBytes = 1 << 10
	spec.LogMaxFiles = 2
	if change != nil {
		change(&spec)
	}
	return h.run(spec)
}

func TestPipedOutput(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	checkPipedOutput(t, h)

	state := h.runPiped(func(spec *engine.ContainerSpec) {
		spec.Stdin = true
		spec.StdinOnce = true
		spec.TTY = true
	}, "echo")
	input, keyboard := io.Pipe()
	var screen safeBuffer
	attached := make(chan error, 1)
	go func() {
		attached <- h.engine.AttachPiped(t.Context(), state.PodUID, state.Name, engine.Stdio{In: input, Out: &screen, TTY: true})
	}()
	fmt.Fprintln(keyboard, "typed")
	screen.wait(t, "TYPED")
	if err := errors.Join(keyboard.Close(), <-attached); err != nil {
		t.Error(err)
	}
	h.waitExit(state.ID) // the terminal has hung up

	state = h.runPiped(nil, "burst", "500000")
	h.reopen()
	if state = h.waitExit(state.ID); state.ExitCode != 0 {
		t.Errorf("after a restart of the peer, the container ends as %+v", state)
	}
	if err := h.engine.AttachPiped(t.Context(), state.PodUID, state.Name, engine.Stdio{}); err == nil {
		t.Error("a client that has missed output got no error")
	}
}

func TestPipedOutputOfSystemShim(t *testing.T) {
	h := newSystemHost(t)
	checkPipedOutput(t, h)

	// The command has long exited when the client begins to read.
	out := &lateWriter{wait: func() { time.Sleep(3 * time.Second) }} // wall time: a slow client
	state := h.run(h.spec(h.sandbox(nil), "sleep"))
	code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "burst", "6000"}, engine.Stdio{Out: out})
	if code != 0 || err != nil || out.taken.String() != burstOutput(6000) {
		t.Errorf("a slow client of exec got %d bytes, the code %d and %v", out.taken.Len(), code, err)
	}
}

func checkPipedOutput(t *testing.T, h *host) {
	attach := func(state engine.ContainerState, stdio engine.Stdio) error {
		return h.engine.AttachPiped(t.Context(), state.PodUID, state.Name, stdio)
	}
	state := h.runPiped(nil, "burst", "500000")
	slow := &lateWriter{wait: func() {
		time.Sleep(200 * time.Millisecond) // wall time: the container must not exit meanwhile
		if h.state(state.ID).Status != engine.StatusRunning {
			t.Error("the container has not waited for its client")
		}
	}}
	if err := attach(state, engine.Stdio{Out: slow}); err != nil || slow.taken.String() != burstOutput(500000) {
		t.Errorf("a slow client got %d bytes, and %v", slow.taken.Len(), err)
	}

	state = h.waitExit(h.runPiped(func(spec *engine.ContainerSpec) { spec.Unlogged = false }, "exit", "3").ID)
	waitOutput(h, state, "to stderr")
	if err := h.engine.Remove(t.Context(), state.ID); err != nil {
		t.Fatal(err)
	}
	var out, errs bytes.Buffer
	if err := attach(state, engine.Stdio{Out: &out, Err: &errs}); err != nil || out.String()+errs.String() != "to stdout\nto stderr\n" {
		t.Errorf("the client of a removed container got %q, %q and %v", &out, &errs, err)
	}

	state = h.runPiped(nil, "burst", "500000")
	if err := attach(state, engine.Stdio{Out: fullDisk{}}); err == nil {
		t.Error("a broken client got no error")
	}
	if state = h.waitExit(state.ID); state.ExitCode != 0 || len(h.output(state)) > 0 {
		t.Errorf("without its client, the container ends as %+v, and has logged %d streams", state, len(h.output(state)))
	}
}

func TestIdleContainer(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	spec := h.spec(h.sandbox(nil), "exit", "1")
	spec.Command = []string{podexec.Idle}
	spec.Security = engine.Security{ReadOnlyRoot: true, AddCaps: []string{"SYS_ADMIN"}}
	state := h.run(spec)
	var out bytes.Buffer
	code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "cat", "/proc/1/status"}, engine.Stdio{Out: &out})
	if code != 0 || err != nil || !strings.Contains(out.String(), "CapBnd:\t0000000000000000") {
		t.Errorf("the code %d, %v, and the status\n%s", code, err, &out)
	}
	if err := h.engine.Signal(t.Context(), state.ID, "nonsense"); err == nil {
		t.Error("an unknown signal was accepted")
	}
	if err := h.engine.Signal(t.Context(), state.ID, "TERM"); err != nil {
		t.Fatal(err)
	}
	if state = h.waitExit(state.ID); state.ExitCode != 0 {
		t.Errorf("it ends as %+v", state)
	}
}
