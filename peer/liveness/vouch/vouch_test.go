package vouch

import (
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"shoal/peer/host/datadir"
	"shoal/peer/pki"
)

func TestVoucherDialsFewPeersIfNoneResponds(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v := &Voucher{Data: datadir.Dir(t.TempDir()), Log: slog.New(slog.DiscardHandler)}
	cluster, err := pki.Found(time.Now(), netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16"))
	check(err)
	pending, err := pki.Prepare(string(v.Data))
	check(err)
	_, err = pending.Found(time.Now(), cluster, "stalled", []netip.Addr{netip.MustParseAddr("127.0.0.1")})
	check(err)

	const peers = 12
	var accepted atomic.Int32
	var seeds []string
	for range peers {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		check(err)
		defer listener.Close()
		seeds = append(seeds, listener.Addr().String())
		go func() {
			if conn, err := listener.Accept(); err == nil {
				defer conn.Close()
				accepted.Add(1)
				<-t.Context().Done()
			}
		}()
	}
	check(v.Data.SaveSeeds(seeds))
	check(v.open())
	defer v.link.Close()

	if _, err := v.ask(t.Context(), Request{}); err == nil {
		t.Error("silent peers have granted a grace period")
	}
	// Dials that are under way do not count yet, so a paused process can exceed maxReached.
	if n := accepted.Load(); n < maxReached || n == peers {
		t.Errorf("%d of %d peers were dialed, want about %d", n, peers, maxReached)
	}
}
