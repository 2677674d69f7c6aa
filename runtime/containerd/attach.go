//go:build linux

package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"golang.org/x/sys/unix"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/shimapi"
	"shoal/runtime/engine"
)

// Attach implements engine.Streams. Output comes from the log, which the shim
// writes at once and which any number of readers may follow; there is no second
// way out of the container that a slow reader could block.
func (st *streams) Attach(ctx context.Context, id string, stdio engine.Stdio) error {
	c, err := st.table.find(id)
	if err != nil {
		return err
	}
	if !c.is(engine.StatusRunning) {
		return fmt.Errorf("container %s: %w", c.Name, engine.ErrNotRunning)
	}
	tail, err := openTail(c.LogPath)
	if err != nil {
		return fmt.Errorf("output of container %s: %w", c.Name, err)
	}
	return st.attach(ctx, c, tail, stdio)
}

// AttachFromStart is Attach with all output of the container, which may have exited. It fails rather than skip output that the log has lost.
func (st *streams) AttachFromStart(ctx context.Context, id string, stdio engine.Stdio) error {
	c, err := st.table.find(id)
	if err != nil {
		return err
	}
	tail, err := openTailFromStart(c.LogPath, c.LogMaxFiles)
	if err != nil {
		return fmt.Errorf("output of container %s: %w", c.Name, err)
	}
	if !c.is(engine.StatusRunning) {
		stdio.In = nil
	}
	return st.attach(ctx, c, tail, stdio)
}

// Replay copies the output of a container that was removed from its log, which has at most so many files.
func (*streams) Replay(logPath string, files int, stdio engine.Stdio) error {
	tail, err := openTailFromStart(logPath, files)
	if err != nil {
		return err
	}
	defer tail.close()
	return tail.read(stdio)
}

func (st *streams) attach(ctx context.Context, c *container, tail *tail, stdio engine.Stdio) error {
	defer tail.close()
	ctx, cancel := context.WithCancel(st.in(ctx))
	defer cancel()
	var released chan struct{}
	if stdio.In != nil && c.Stdin {
		released = make(chan struct{})
		go func() {
			if st.attachStdin(ctx, c, stdio.In); !c.StdinOnce {
				time.AfterFunc(lastAnswer, func() { close(released) })
			}
		}()
	}
	if stdio.Resize != nil {
		go st.attachSizes(ctx, c, stdio.Resize)
	}
	return tail.copy(ctx, c.exited, released, stdio)
}

// lastAnswer is how long a client whose input has ended still gets output, where the container's input goes on. Then it is let go, as by containerd.
const lastAnswer = time.Second

// attachStdin copies until input ends. The shim keeps the container's
// input open, so the container notices nothing of us coming and going, unless it
// asked for its input to end with ours.
func (st *streams) attachStdin(ctx context.Context, c *container, input io.Reader) {
	stdin, err := st.openStdin(ctx, c)
	if err != nil {
		st.logger.Warn("stdin of container cannot be attached", "container", c.ID, "error", err)
		return
	}
	defer stdin.Close()
	stop := context.AfterFunc(ctx, func() { stdin.Close() })
	defer stop()
	if _, err := io.Copy(stdin, input); err != nil && ctx.Err() == nil {
		st.logger.Debug("stdin of container", "container", c.ID, "error", err)
	}
	if !c.StdinOnce {
		return
	}
	if err := st.closeStdin(context.WithoutCancel(ctx), c); err != nil && !errors.Is(err, engine.ErrNotFound) {
		st.logger.Warn("stdin of container not closed", "container", c.ID, "error", err)
	}
}

func (st *streams) openStdin(ctx context.Context, c *container) (*os.File, error) {
	if c.Shim == "" {
		return os.OpenFile(c.file(stdinFile), os.O_WRONLY|unix.O_NONBLOCK, 0)
	}
	_, fds, err := st.shims.callShim(ctx, c.Shim, shimapi.Request{Op: shimapi.Input, ID: c.ID})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fds[0]), "stdin"), nil
}

func (st *streams) closeStdin(ctx context.Context, c *container) error {
	if c.Shim != "" {
		st.shims.keeper.forgetInput(c.ID)
		return st.shims.tellShim(ctx, c, shimapi.Request{Op: shimapi.CloseInput})
	}
	_, err := st.tasks.CloseIO(ctx, &tasksapi.CloseIORequest{ContainerID: c.ID, Stdin: true})
	return failure.Engine(errgrpc.ToNative(err))
}

func (st *streams) attachSizes(ctx context.Context, c *container, sizes <-chan engine.Size) {
	for {
		select {
		case <-ctx.Done():
			return
		case size, open := <-sizes:
			if !open {
				return
			}
			if err := st.resize(ctx, c, "", size); err != nil {
				st.logger.Debug("terminal not resized", "container", c.ID, "error", err)
			}
		}
	}
}
