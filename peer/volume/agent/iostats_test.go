package agent

import (
	"context"
	"errors"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/control"
)

// connected returns a host, and the volume server's end of its connection.
func connected(t *testing.T) (*Host, *control.Conn) {
	a, b, err := control.Pair(unix.SOCK_SEQPACKET)
	if err != nil {
		t.Fatal(err)
	}
	ours, err := control.FileConn(a)
	server, failed := control.FileConn(b)
	if err := errors.Join(err, failed); err != nil {
		t.Fatal(err)
	}
	h := &Host{server: ours, ioQueries: map[uint64]*ioQuery{}}
	var listening sync.WaitGroup
	listening.Go(func() { h.listen(t.Context(), ours) })
	t.Cleanup(func() {
		listening.Wait()
		_ = server.Close() // nothing is owed
	})
	return h, server
}

func TestIOStatsFollowTheAttachedVolumes(t *testing.T) {
	h, server := connected(t)
	go func() {
		for attached := []string{"a", "b"}; ; attached = attached[:1] {
			var order control.Order
			if _, err := server.Receive(&order); err != nil {
				return
			}
			for _, name := range attached {
				_ = server.Send(control.Report{Volume: name, IO: &control.IOStats{Flushes: 3}}) // then the query fails
			}
			_ = server.Send(control.Report{IOReported: order.QueryIO}) // then the query fails
		}
	}()
	for _, want := range []int{2, 1} {
		if stats, err := h.IOStats(t.Context()); err != nil || len(stats) != want || stats["a"].Flushes != 3 {
			t.Errorf("%v, %v; want %d volumes", stats, err, want)
		}
	}
}

func TestIOStatsOfAServerThatDoesNotAnswer(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	h, _ := connected(t)
	if stats, err := h.IOStats(ctx); len(stats) > 0 || err == nil || len(h.ioQueries) > 0 {
		t.Errorf("%v, %v", stats, err)
	}
}
