package fleet

import (
	"bytes"
	"net/netip"
	"sync/atomic"
	"time"
)

// LateCall is a fault that delivers one request long after its caller has given up, as TCP does after retransmissions. The rest of that connection
// is as late, so the server handles the request before it sees the close. Other connections overtake the request.
type LateCall struct {
	From    netip.Addr
	Service string
	// Number selects the request, counted from 1 over the connections that the machine opens to the service.
	Number int64
	By     time.Duration

	sent atomic.Int64
}

// Delay applies a LateCall to the connections that are opened from now on, in place of the previous one. call may be nil.
func (n *Network) Delay(call *LateCall) { n.late.Store(call) }

// Fired reports whether the request was sent.
func (c *LateCall) Fired() bool { return c.sent.Load() >= c.Number }

// follow returns nil unless a connection's first record is the machine's ClientHello for the service.
func (c *LateCall) follow(from netip.Addr, record []byte) *callStream {
	if c == nil || from != c.From || !isClientHello(record) || !bytes.Contains(record, []byte(c.Service)) {
		return nil
	}
	return &callStream{fault: c}
}

// callStream finds the requests in what a TLS client writes. The records of one instant are one request.
type callStream struct {
	fault       *LateCall
	writes      int
	lastRequest time.Time
	late        time.Duration
}

// delay returns the additional delay of the next write.
func (s *callStream) delay(record []byte) time.Duration {
	const handshakeWrites, alertSize = 2, 24 // of TLS 1.3
	if s == nil {
		return 0
	}
	s.writes++
	if s.writes > handshakeWrites && len(record) != alertSize && time.Now().After(s.lastRequest) {
		s.lastRequest = time.Now()
		if s.fault.sent.Add(1) == s.fault.Number {
			s.late = s.fault.By
		}
	}
	return s.late
}
