package relay

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type probeConn struct {
	net.Conn
	cut *atomic.Bool
}

func (p probeConn) Stalled() bool { return p.cut.Load() }

func TestDirectPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const id = "69de3e06b0f37b0a"
		var cut, down atomic.Bool
		var stalls atomic.Int64
		d := &Direct{
			Self: netip.MustParseAddrPort("[fd73:686f:616c:1::1]:7443"), Log: slog.New(slog.DiscardHandler),
			Changed: func() {}, Opened: func(string) {}, Stalled: func(netip.Addr) { stalls.Add(1) },
			Neighbors: func() []Neighbor {
				return []Neighbor{{ID: id, Address: netip.MustParseAddrPort("10.0.0.3:7443"), Alive: !down.Load()}}
			},
			Probe: func(context.Context, string, netip.AddrPort) (Probe, error) {
				if cut.Load() {
					return nil, errors.New("no route, or another key")
				}
				here, there := net.Pipe()
				go func() {
					_, _ = readCall(there)
					_, _ = there.Write([]byte{leads})
					_, _ = io.Copy(io.Discard, there)
				}()
				return probeConn{here, &cut}, nil
			},
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		cut.Store(true)
		go func() { _ = d.Run(ctx) }()
		for _, step := range []struct {
			what              string
			cut, down         bool
			lasts             time.Duration
			verified, carries bool
		}{
			{"another network", true, false, time.Hour, false, false},
			{"a path appears", false, false, directRarely + time.Second, true, true},
			{"it fails for a moment", true, false, 2 * time.Second, true, false},
			{"it is back", false, false, time.Second, true, true},
			{"the neighbor's peer is down", true, true, time.Hour, true, false},
			{"the peer is back, but only through a relay", true, false, directGrace + 2*time.Second, false, false},
		} {
			cut.Store(step.cut)
			down.Store(step.down)
			time.Sleep(step.lasts)
			synctest.Wait()
			if verified, carries := len(d.Verified()) == 1, d.send(id, []byte{1}); verified != step.verified || carries != step.carries {
				t.Errorf("%s: verified: %t, carries gossip: %t", step.what, verified, carries)
			}
		}
		if stalls.Load() != 2 {
			t.Errorf("the connections were closed %d times", stalls.Load())
		}
	})
}
