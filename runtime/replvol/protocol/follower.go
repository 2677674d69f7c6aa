package protocol

import "time"

// progress is the state of a follower's session.
type progress uint8

const (
	broken    progress = iota // no session
	invited                   // MsgPrepare was sent
	promised                  // MsgPromise has arrived
	resyncing                 // the follower receives the extents that differ, and the attachment's writes
	sealed                    // all those extents and a flush were sent; the follower now receives every flush
	equal                     // the follower has acknowledged that flush
)

// follower is a candidate's or primary's view of another replica.
type follower struct {
	id       CopyID
	progress progress
	inSync   bool // according to the record
	proposed bool // as in sync, in a swap that may still take effect

	session        uint64
	sent, received uint64
	inviteAt       time.Duration // when the next session begins
	heard          time.Duration // time of the last response, or of the session's start
	owed           int           // pending responses that depend on its disk
	owedBy         time.Duration // deadline for the next of those responses
	arrived        uint64        // frames that it had received at its last pong with an idle disk
	arrivedAt      time.Duration // when that number last grew
	giveUpAt       time.Duration // when it is removed from InSync, unless it is equal again
	lateAt         time.Duration // when its disk was last found late
	trustAt        time.Duration // until then it is on probation

	has     Version // as reported in its promise
	unclear bool    // has is no evidence of a write that the candidate lacks, see [Message.Dirty]
	transfer

	acked  Version // durable on the follower
	pingAt time.Duration
	lease  time.Duration // the attachment may run until then
}

// Unreachable reports that a message to a replica could not be sent, so that a candidate need not wait for that replica's promise.
// It is only a hint, and may be wrong.
func (v *Volume) Unreachable(now time.Duration, id CopyID) {
	if f := v.follower(id); f != nil && f.progress != broken {
		pause := pingEvery
		v.now = now
		if f.progress > invited {
			pause = 0 // it was connected just now, so its volume server may only have restarted
		}
		v.disconnect(f, pause)
	}
}

func (v *Volume) follower(id CopyID) *follower {
	for i := range v.followers {
		if v.followers[i].id == id {
			return &v.followers[i]
		}
	}
	return nil
}

// invite begins a session.
func (v *Volume) invite(f *follower) {
	v.serial++
	f.progress, f.session, f.sent, f.received = invited, v.serial, 0, 0
	f.heard, f.owed, f.arrived, f.pingAt, f.transfer = v.now, 0, 0, 0, transfer{readAt: f.readAt}
	v.expect(f)
	m := v.post(MsgPrepare, f.id, v.epoch, f.session, 0)
	m.Version = v.state.Has
}

// disconnect ends a session, and schedules the next one after pause. Nothing is retransmitted: the next session starts with a resync.
func (v *Volume) disconnect(f *follower, pause time.Duration) {
	if f.progress == equal {
		f.giveUpAt = f.heard + timeout
		if f.owed > 0 {
			f.giveUpAt = min(f.giveUpAt, f.owedBy)
		}
	}
	f.progress, f.session, f.todo, f.inviteAt = broken, 0, nil, v.after(pause)
}

func (v *Volume) send(f *follower, kind Kind) *Message {
	f.sent++
	return v.post(kind, f.id, v.epoch, f.session, f.sent)
}

// expect records one more pending response from a follower.
func (v *Volume) expect(f *follower) {
	f.owed++
	if f.owed == 1 {
		f.owedBy = v.after(f.diskTimeout())
	}
}

// diskTimeout returns how long a response that depends on the follower's disk may take. A replica that no commit waits for gets more time.
func (f *follower) diskTimeout() time.Duration {
	if !f.counts() && (f.progress == resyncing || f.progress == sealed) {
		return resyncTimeout
	}
	return timeout
}

// silenceTimeout returns how long a follower may send nothing at all. On a slow link a ping waits behind the extent that is being sent.
func (f *follower) silenceTimeout() time.Duration { return min(f.diskTimeout(), 3*timeout) }

// late records that a follower's disk missed a deadline. The second miss within [Config.Probation] puts the follower on probation.
func (v *Volume) late(f *follower) {
	if f.lateAt != 0 && v.now-f.lateAt < v.config.Probation {
		f.trustAt = v.now + v.config.Probation
	}
	f.lateAt = v.now
}

// watch disconnects a follower whose response is overdue.
func (v *Volume) watch(f *follower) {
	if f.progress != broken && (f.owed > 0 && v.due(f.owedBy) || v.stage == serving && v.due(f.heard+f.silenceTimeout())) {
		if f.progress == equal && v.now-f.heard < timeout/2 { // it responds to pings, so its disk is the cause
			v.late(f)
		}
		v.disconnect(f, 0)
	}
}

func (v *Volume) stepAnswer(m *Message) {
	f := v.follower(m.From)
	if f == nil || f.progress == broken || m.Epoch != v.epoch || m.Session != f.session {
		return
	}
	if m.Kind == MsgOutbid {
		v.outbid(m.Version.Epoch)
		v.disconnect(f, timeout)
		return
	}
	f.received++
	if m.Kind == MsgReset || m.Seq != f.received || (m.Kind == MsgPromise) != (f.progress == invited) {
		v.disconnect(f, retry)
		return
	}
	f.heard = v.now
	switch m.Kind {
	case MsgPromise:
		f.progress, f.has, f.todo = promised, m.Version, m.Extents
		f.resume = checkpointOf(m)
		f.unclear = m.Dirty
	case MsgFetched, MsgMatched, MsgDiffers:
		v.noteExtent(f, m)
	case MsgPong:
		if m.Version.Written > f.arrived { // its disk is idle and data keep arriving, so the link is slow and the replica is healthy
			f.arrived, f.arrivedAt, f.owedBy = m.Version.Written, v.now, max(f.owedBy, v.now+timeout)
		}
	case MsgFlushed:
		v.noteFlushed(f, m)
	}
	if m.Kind != MsgPong {
		f.owed, f.owedBy = f.owed-1, v.now+f.diskTimeout()
	}
	if grantsLease(m) {
		f.lease = max(f.lease, m.Asked+freezeAfter) // rule 14
	}
}

// noteFlushed handles MsgFlushed. A fully resynced follower becomes equal, so that commits wait for it, unless it is slow enough to
// delay the attachment.
func (v *Volume) noteFlushed(f *follower, m *Message) {
	f.acked = m.Version
	switch {
	case f.counts() || f.progress == equal:
		f.progress = equal
	case v.now-max(m.Asked, f.arrivedAt) < timeout:
		if v.now >= f.trustAt {
			f.progress = equal
		}
	case m.Asked >= f.lateAt || v.now < f.trustAt: // otherwise this flush was queued behind one that already counted as late
		v.late(f)
	}
}

func (v *Volume) sendFlush(f *follower, version Version, firm bool) {
	if !f.inSync {
		v.exposed = version
	}
	v.expect(f)
	m := v.send(f, MsgFlush)
	m.Version, m.Firm, m.Asked = version, firm, v.now
}
