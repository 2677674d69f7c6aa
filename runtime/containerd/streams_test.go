//go:build linux

package containerd_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/transcript"
	"shoal/runtime/engine"
)

// safeBuffer can be waited for.
type safeBuffer struct{ transcript.Buffer }

func (s *safeBuffer) wait(t *testing.T, text string) {
	t.Helper()
	eventually(t, fmt.Sprintf("output %q", text), func() error {
		if have := s.String(); !strings.Contains(have, text) {
			return fmt.Errorf("have %q", have)
		}
		return nil
	})
}

func TestStreams(t *testing.T) {
	h := newHost(t, nil)
	uid := h.sandbox(nil)
	state := h.run(h.spec(uid, "sleep"))

	t.Run("exec gives code and both streams", func(t *testing.T) {
		var out, errs bytes.Buffer
		code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "exit", "42"}, engine.Stdio{Out: &out, Err: &errs})
		if err != nil || code != 42 || out.String() != "to stdout\n" || errs.String() != "to stderr\n" {
			t.Errorf("code %d, %v, %q, %q", code, err, out.String(), errs.String())
		}
	})
	t.Run("exec reads its input to the end", func(t *testing.T) {
		var out bytes.Buffer
		code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "echo"}, engine.Stdio{In: strings.NewReader("one\ntwo\n"), Out: &out})
		if err != nil || code != 0 || out.String() != "ONE\nTWO\nend of input\n" {
			t.Errorf("code %d, %v, %q", code, err, out.String())
		}
	})
	t.Run("exec with a terminal and a size", func(t *testing.T) {
		var out safeBuffer
		sizes := make(chan engine.Size, 1)
		sizes <- engine.Size{Width: 100, Height: 30}
		code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "show", "tty", "env"}, engine.Stdio{Out: &out, TTY: true, Resize: sizes})
		if err != nil || code != 0 || !strings.Contains(out.String(), "tty true") || !strings.Contains(out.String(), "TERM=xterm") {
			t.Errorf("code %d, %v, %q", code, err, out.String())
		}
	})
	t.Run("exec of what is not there", func(t *testing.T) {
		if _, err := h.engine.Exec(t.Context(), state.ID, []string{"/none"}, engine.Stdio{}); !errors.Is(err, engine.ErrStart) ||
			!strings.Contains(err.Error(), "/none") {
			t.Errorf("error %v", err)
		}
		if _, err := h.engine.Exec(t.Context(), "none", []string{"/probe"}, engine.Stdio{}); !errors.Is(err, engine.ErrNotFound) {
			t.Errorf("error %v", err)
		}
	})
	t.Run("exec ends with its context", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		begin := time.Now()
		if _, err := h.engine.Exec(ctx, state.ID, []string{"/probe", "stubborn"}, engine.Stdio{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("error %v", err)
		}
		if took := time.Since(begin); took > polling.Timeout() { // the process runs until it is killed
			t.Errorf("took %v", took)
		}
	})
	t.Run("many at once", func(t *testing.T) {
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				if code, err := h.engine.Exec(t.Context(), state.ID, []string{"/probe", "exit", fmt.Sprint(i)}, engine.Stdio{}); err != nil ||
					code != i {
					t.Errorf("exec %d: %d, %v", i, code, err)
				}
			})
		}
		all.Wait()
	})
}

func TestAttach(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	for _, tty := range []bool{false, true} {
		t.Run(fmt.Sprintf("tty %v", tty), func(t *testing.T) {
			uid := h.sandbox(nil)
			spec := h.spec(uid, "echo")
			spec.Stdin, spec.StdinOnce, spec.TTY = true, true, tty
			state := h.run(spec)
			input, writer := io.Pipe()
			var out safeBuffer
			attached := make(chan error, 1)
			go func() {
				attached <- h.engine.Attach(t.Context(), state.ID, engine.Stdio{In: input, Out: &out, TTY: tty})
			}()
			fmt.Fprintln(writer, "hello")
			out.wait(t, "HELLO")
			if tty {
				fmt.Fprint(writer, "\x04") // end of file, typed
			} else {
				writer.Close()
			}
			out.wait(t, "end of input")
			select {
			case err := <-attached:
				if err != nil {
					t.Errorf("attach: %v", err)
				}
			case <-time.After(polling.Timeout()):
				t.Error("attach does not end with the container")
			}
			if state := h.waitExit(state.ID); state.ExitCode != 0 {
				t.Errorf("state %+v", state)
			}
			writer.Close()
		})
	}
	t.Run("leaving does not end the input", func(t *testing.T) {
		uid := h.sandbox(nil)
		spec := h.spec(uid, "echo")
		spec.Stdin = true
		state := h.run(spec)
		for _, word := range []string{"first", "second"} {
			var out safeBuffer
			ctx, cancel := context.WithCancel(t.Context())
			left := make(chan error, 1)
			input, writer := io.Pipe()
			go func() { left <- h.engine.Attach(ctx, state.ID, engine.Stdio{In: input, Out: &out}) }()
			fmt.Fprintln(writer, word)
			out.wait(t, strings.ToUpper(word))
			cancel()
			if err := <-left; !errors.Is(err, context.Canceled) {
				t.Errorf("attach: %v", err)
			}
			writer.Close()
		}
	})
	t.Run("a client whose input ends is let go", func(t *testing.T) {
		spec := h.spec(h.sandbox(nil), "echo")
		spec.Stdin = true
		state := h.run(spec)
		ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
		defer cancel()
		if err := h.engine.Attach(ctx, state.ID, engine.Stdio{In: strings.NewReader("piped\n"), Out: io.Discard}); err != nil {
			t.Errorf("attach: %v", err)
		}
		waitOutput(h, state, "PIPED")
		if now := h.state(state.ID); now.Status != engine.StatusRunning {
			t.Errorf("the container is %+v", now)
		}
	})
}

func TestLogRotation(t *testing.T) {
	t.Parallel()
	h := newHost(t, nil)
	uid := h.sandbox(nil)
	spec := h.spec(uid, "count", "60")
	spec.LogMaxBytes, spec.LogMaxFiles = 1000, 3
	state := h.run(spec)
	var followed safeBuffer
	if err := h.engine.Attach(t.Context(), state.ID, engine.Stdio{Out: &followed}); err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(spec.LogPath + "*")
	if err != nil || len(files) != 3 {
		t.Errorf("files %v, %v", files, err)
	}
	for _, file := range files {
		if info, err := os.Stat(file); err != nil || info.Size() > 1100 {
			t.Errorf("%s: %v, %v", file, info, err)
		}
	}
	lines := strings.Split(strings.TrimSpace(followed.String()), "\n")
	for i := 1; i < len(lines); i++ {
		var a, b int
		if _, err := fmt.Sscanf(lines[i-1]+" "+lines[i], "line %d line %d", &a, &b); err != nil || b != a+1 {
			t.Errorf("followed lines are not whole at %q, %q", lines[i-1], lines[i])
		}
	}
	if last := lines[len(lines)-1]; last != "line 59" {
		t.Errorf("last line %q", last)
	}
}
