package gateway

import (
	"context"

	"shoal/internal/sleep"
	"shoal/mesh/gateway/control"
)

// collectLogs passes the access logs of a gateway process to AccessLogs, until that process exits or ctx ends. It makes the first
// connection attempt before it returns, because a draining process accepts no more connections. A second call for the same process
// does nothing.
func (p *Process) collectLogs(ctx context.Context, socket string, pid int) {
	if _, running := p.collecting.LoadOrStore(pid, true); running {
		return
	}
	client := control.New(socket)
	stream, err := client.AccessLogs(ctx)
	go func() {
		defer p.collecting.Delete(pid)
		defer client.Close()
		for {
			if err == nil {
				err = p.copyLogs(stream)
			}
			if sleep.For(ctx, retryAfter) != nil || p.pid.Load() != int64(pid) {
				return
			}
			p.Log.Debug("reconnecting to the gateway's access logs", "error", err)
			stream, err = client.AccessLogs(ctx)
		}
	}()
}

func (p *Process) copyLogs(stream *control.LogStream) error {
	defer stream.Close()
	for {
		batch, err := stream.Next()
		if err != nil {
			return err
		}
		p.AccessLogs(batch)
	}
}
