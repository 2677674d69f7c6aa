package meta

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// endpointsAPI reports each write of the endpoints.
type endpointsAPI struct {
	API
	written chan []netip.AddrPort
}

func (a endpointsAPI) SetKubernetesEndpoints(_ context.Context, peers []netip.AddrPort) error {
	a.written <- peers
	return nil
}

func TestPeersAreAdvertisedTogetherAndWithdrawnAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := endpointsAPI{written: make(chan []netip.AddrPort, 1)}
		e := endpoints{api: api, latest: make(chan []netip.AddrPort, 1), log: slog.New(slog.DiscardHandler)}
		go func() { _ = e.Run(t.Context()) }()
		var peers []netip.AddrPort
		for port := range uint16(1000) {
			peers = append(peers, netip.AddrPortFrom(netip.IPv6Loopback(), port))
		}
		for _, step := range []struct {
			what    string
			after   time.Duration
			serve   []netip.AddrPort
			written int
		}{
			{"the first", 0, peers[:10], 10},
			{"one more", 9 * restEach, peers[:11], 0},
			{"two more after the rest", restEach, peers[:12], 12},
			{"one is lost while many join", 0, peers[1:], 999},
			{"it is back", 0, peers, 0},
			{"the longest rest", restMax, peers, 1000},
			{"no change", verifyEvery - time.Second, peers, 0},
			{"a deposed leader may have written meanwhile", time.Second, peers, 1000},
			{"just verified", time.Second, peers, 0},
		} {
			<-time.After(step.after)
			e.offer(step.serve)
			synctest.Wait()
			written := 0
			if len(api.written) > 0 {
				written = len(<-api.written)
			}
			if written != step.written {
				t.Errorf("%s: %d endpoints were written, want %d", step.what, written, step.written)
			}
		}
	})
}
