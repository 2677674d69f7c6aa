package model

import (
	"time"

	"shoal/runtime/containerd/fence"
)

// This file models a peer whose process is down while its host is alive. A stand-in process asks the other peers to wait (peer/liveness/vouch), and
// extends the watchdog's deadline accordingly.

// Timings of peer/liveness/vouch.
const (
	vouchPause   = 4 * time.Second
	vouchRetry   = 250 * time.Millisecond
	vouchTimeout = 3 * time.Second
)

// voucher vouches for one host.
type voucher struct {
	node  *node
	until time.Duration // the end of the restart grace period
}

// goAway kills the peer's process and starts a voucher. An existing voucher keeps its deadline, because a peer that failed to start has renewed no
// lease.
func (n *node) goAway(limit time.Duration) {
	if !n.up || n.dead {
		return
	}
	n.kill()
	if n.voucher == nil {
		n.voucher = &voucher{n, n.model.now + limit}
		n.voucher.vouch()
	}
}

// vouch repeatedly asks another peer to record that the host is alive.
func (v *voucher) vouch() {
	n, m := v.node, v.node.model
	if n.voucher != v {
		return
	}
	if m.now > v.until {
		if m.cfg.bug == bugVouchPastGrace {
			n.heartbeat = m.now
			m.after(vouchPause, "vouch", v.vouch)
			return
		}
		m.tracef("%s is waited for no more", n.name)
		return
	}
	asked, answered := m.now, false
	next := func(pause time.Duration) {
		if !answered {
			answered = true
			m.after(pause, "vouch", v.vouch)
		}
	}
	other := v.pickPeer()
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
			n.graceUntil = m.now + restartGrace
			if !m.passes(other, n) {
				return
			}
			m.after(m.oneWay(), "vouched", func() { // no peer process receives this, so it bypasses Model.send
				if n.voucher == v && !answered && m.now-n.heartbeat <= fence.Kept { // otherwise the node may already have been marked lost
					n.heartbeat = asked + restartGrace - fence.KillAfter
				}
				next(vouchPause)
			})
		})
	})
}

// pickPeer returns a reachable peer that can write to the meta shard, or nil.
func (v *voucher) pickPeer() *node {
	m := v.node.model
	for _, other := range m.nodes {
		if other != v.node && other.active() && m.passes(v.node, other) && m.passes(other, v.node) && m.shards[0].leaderFor(other) != nil {
			return other
		}
	}
	return nil
}
