package membership

import (
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// For members whose packets arrive, streams are tried so often: enough to ride out the moment at which a firewall begins to drop them.
const (
	fallbackEvery = 10 * time.Second
	fallbackBurst = 3
)

// fallback decides whether a probe that is late is repeated over a stream. That helps where packets do not pass. Where they are only late, because
// hosts are far apart or overloaded, it would cost a TLS handshake five times a second, and keep them overloaded.
type fallback struct {
	spare *rate.Limiter

	mu     sync.Mutex
	silent map[netip.AddrPort]bool // were late, and no packet has come from them since
	deaf   bool                    // nor from anybody since the last of them
}

func newFallback() *fallback {
	return &fallback{spare: rate.NewLimiter(rate.Every(fallbackEvery), fallbackBurst), silent: map[netip.AddrPort]bool{}}
}

func (f *fallback) heard(from net.Addr) {
	if udp, ok := from.(*net.UDPAddr); ok {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.deaf = false
		delete(f.silent, unmapped(udp.AddrPort()))
	}
}

// worthTrying is asked when a member's answer is late.
func (f *fallback) worthTrying(member netip.AddrPort) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	again := f.deaf || f.silent[unmapped(member)]
	f.deaf, f.silent[unmapped(member)] = true, true
	return again || f.spare.Allow()
}

func unmapped(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }
