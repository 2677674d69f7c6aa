//go:build linux

package containerd

import (
	"context"
	"encoding/json"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal/runtime/containerd/shimapi"
)

// TakeStock is what the engine does when it opens, a second later, and after
// every break of containerd's event stream.
func (e *Engine) TakeStock(ctx context.Context) error { return e.refresh(e.in(ctx)) }

// SetShimHangLimit replaces shimHangLimit.
func (e *Engine) SetShimHangLimit(limit time.Duration) { e.hangLimit = limit }

// AbandonExec starts a command, and closes the connection and the streams as a dying peer would.
func (e *Engine) AbandonExec(id string, command ...string) error {
	spec, err := json.Marshal(specs.Process{Args: command, Cwd: "/"})
	if err != nil {
		return err
	}
	_, fds, err := e.callShim(context.Background(), e.current, shimapi.Request{Op: shimapi.Exec, ID: id, Spec: spec})
	shimapi.CloseFDs(fds...)
	return err
}
