package transport

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// stallingConn accepts every write, as a socket's buffer does.
type stallingConn struct {
	*gatedConn
	stalled atomic.Bool
}

func (c *stallingConn) Stalled() bool { return c.stalled.Load() }

func (c *stallingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return len(b), nil
}

func TestStalledConnectionIsRedialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var conns []*stallingConn
		tr := dialTransport(func(context.Context) (net.Conn, error) {
			conns = append(conns, &stallingConn{gatedConn: newGated(0)})
			return conns[len(conns)-1], nil
		})
		conn := mustConnect(t, tr, "b")
		defer conn.Close()
		send := func() {
			for range 3 {
				time.Sleep(probeEvery)
				if err := conn.SendMessageBatch(raftpb.MessageBatch{Requests: []raftpb.Message{{Type: raftpb.Heartbeat}}}); err != nil {
					t.Error(err)
				}
			}
			synctest.Wait()
		}
		send()
		conns[0].stalled.Store(true)
		send()
		if len(conns) != 2 || conns[0].closed.Load() == 0 || conns[0].writes.Load() != 3 || conns[1].writes.Load() != 3 {
			t.Errorf("%d connections; the stalled one got %d of 6 messages", len(conns), conns[0].writes.Load())
		}
	})
}
