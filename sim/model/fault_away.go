package model

import (
	"time"

	"shoal/runtime/containerd/fence"
)

// A peer whose process is away while its host lives: what stands in for it has the others wait (peer/liveness/vouch), and the watchdog with them.

// Times of peer/liveness/vouch.
const (
	vouchPause   = 4 * time.Second
	vouchRetry   = 250 * time.Millisecond
	vouchTimeout = 3 * time.Second
)

// voucher speaks for one host.
type voucher struct {
	node  *node
	until time.Duration // as long as the others wait at most
}

// goAway ends the peer's process, with somebody beside it who stands in. One that speaks already goes on: a peer that did not come up has renewed
// nothing.
func (n *node) goAway(limit time.Duration) {
	if !n.up || n.dead {
		return
	}
	n.kill()
	if n.voucher == nil {
		n.voucher = &voucher{n, n.model.now + limit}
		n.voucher.speak()
	}
}

// speak asks a peer to write down that the host lives, again and again.
func (v *voucher) speak() {
	n, m := v.node, v.node.model
	if n.voucher != v {
		return
	}
	if m.now > v.until {
		if m.cfg.bug == bugVouchUnheard {
			n.heartbeat = m.now
			m.after(vouchPause, "vouch", v.speak)
			return
		}
		m.note("%s is waited for no more", n.name)
		return
	}
	asked, answered := m.now, false
	next := func(pause time.Duration) {
		if !answered {
			answered = true
			m.after(pause, "vouch", v.speak)
		}
	}
	other := v.listener()
	if other == nil || n.paused {
		next(vouchRetry)
		return
	}
	m.after(vouchTimeout, "vouch timeout", func() { next(0) })
	m.send(n, other, "vouch", func() {
		other.do(m.commitDelay(), "write that a peer is away", func() {
			if m.shards[0].leaderFor(other) == nil {
				return
			}
			n.timeout = m.now + announced
			if !m.passes(other, n) {
				return
			}
			m.after(m.oneWay(), "vouched", func() { // to no peer's process, so it is no message of the model
				if n.voucher == v && !answered && m.now-n.heartbeat <= fence.Kept { // else it may have been judged lost before
					n.heartbeat = asked + announced - fence.KillAfter
				}
				next(vouchPause)
			})
		})
	})
}

// listener is a peer that can be asked, and can write.
func (v *voucher) listener() *node {
	m := v.node.model
	for _, other := range m.nodes {
		if other != v.node && other.active() && m.passes(v.node, other) && m.passes(other, v.node) && m.shards[0].leaderFor(other) != nil {
			return other
		}
	}
	return nil
}
