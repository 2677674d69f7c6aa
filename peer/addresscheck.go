package peer

import (
	"context"
	"time"

	"shoal/peer/network/dialback"
)

// A passed check of the advertised address is repeated this rarely, because each costs two TLS handshakes. Guests are many.
const checkPeerEvery, checkGuestEvery = 10 * time.Minute, time.Hour

// newAddressCheck returns nil for a peer behind NAT, which nobody dials, and on a simulated machine.
func (b *base) newAddressCheck(every time.Duration, dialers func() []string,
	post func(ctx context.Context, peerID, path string, body, answer any) error) *dialback.Checker {
	if b.Config.BehindNAT || b.Config.Machine.Simulated() {
		return nil
	}
	return &dialback.Checker{Name: b.Self.Name, Address: b.Endpoint(), Dialers: dialers, Post: post, Every: every, Log: b.log}
}

func (b *base) dialBack() dialback.Server {
	return dialback.Server{Name: b.Self.Name, Member: b.roster.Member, Dial: b.link.Dial, Mark: b.records.MarkUndialable}
}
