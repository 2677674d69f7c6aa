package protocol

import "time"

// progress is how far a session has come.
type progress uint8

const (
	broken    progress = iota // there is none
	invited                   // a promise is asked for
	promised                  // and given
	resyncing                 // it gets the extents that differ, and the attachment's writes
	sealed                    // it was sent all of them, and a flush; from now on it gets every flush
	equal                     // and has answered that
)

// follower is another replica, as a candidate or primary knows it.
type follower struct {
	id       CopyID
	progress progress
	inSync   bool // by the record
	proposed bool // as in sync, in a swap that may still take effect

	session        uint64
	extended       bool
	sent, received uint64
	inviteAt       time.Duration // when the next session begins
	heard          time.Duration // when it last answered, or the session began
	owed           int           // answers that wait for its disk
	owedBy         time.Duration // when the next of them is late
	arrived        uint64        // frames that it has received, by its last pong without disk work
	arrivedAt      time.Duration // when that number last grew
	giveUpAt       time.Duration // unless it is equal again by then
	lateAt         time.Duration // when its disk was last found late
	trustAt        time.Duration // until then it is on probation

	has     Version // by its promise
	unclear bool    // has is no evidence of a write that the candidate lacks, see [Message.Dirty]
	transfer

	acked  Version // durable there
	pingAt time.Duration
	lease  time.Duration // the attachment may run until then
}

// Unreachable takes in that a message for a replica could not be sent, which spares a candidate the wait for its promise. It is a hint, and may be
// wrong.
func (v *Volume) Unreachable(now time.Duration, id CopyID) {
	if f := v.follower(id); f != nil && f.progress != broken {
		pause := pingEvery
		if v.now = now; f.progress > invited {
			pause = 0 // it was there just now, and its program may only have been replaced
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
	m.Version, m.Extended = v.state.Has, true
}

// disconnect ends a session. Nothing is sent twice: the next one finds out what differs.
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

// expect notes that a follower owes one more answer.
func (v *Volume) expect(f *follower) {
	if f.owed++; f.owed == 1 {
		f.owedBy = v.after(f.patience())
	}
}

// patience is how long an answer of its disk may take. A replica that nobody waits for is given more time.
func (f *follower) patience() time.Duration {
	if !f.counts() && (f.progress == resyncing || f.progress == sealed) {
		return leisure
	}
	return timeout
}

// silence is how long a follower may send nothing at all. On a slow link a ping waits for the extent that is being sent.
func (f *follower) silence() time.Duration { return min(f.patience(), 3*timeout) }

// late notes that a follower's disk has taken too long, and puts it on probation if that is not the first time.
func (v *Volume) late(f *follower) {
	if f.lateAt != 0 && v.now-f.lateAt < v.config.Probation {
		f.trustAt = v.now + v.config.Probation
	}
	f.lateAt = v.now
}

// watch ends a session that is late with an answer.
func (v *Volume) watch(f *follower) {
	if f.progress != broken && (f.owed > 0 && v.due(f.owedBy) || v.stage == serving && v.due(f.heard+f.silence())) {
		if f.progress == equal && v.now-f.heard < timeout/2 { // it answers pings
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
	if f.received++; m.Kind == MsgReset || m.Seq != f.received || (m.Kind == MsgPromise) != (f.progress == invited) {
		v.disconnect(f, retry)
		return
	}
	f.heard = v.now
	switch m.Kind {
	case MsgPromise:
		f.progress, f.has, f.todo = promised, m.Version, m.Extents
		f.extended, f.resume = m.Extended, checkpointOf(m)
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
		f.owed, f.owedBy = f.owed-1, v.now+f.patience()
	}
	if grantsLease(m) {
		f.lease = max(f.lease, m.Asked+freezeAfter) // rule 14
	}
}

// noteFlushed begins to wait for a follower that has all, unless it would hold the attachment up.
func (v *Volume) noteFlushed(f *follower, m *Message) {
	f.acked = m.Version
	switch {
	case f.counts() || f.progress == equal:
		f.progress = equal
	case v.now-max(m.Asked, f.arrivedAt) < timeout:
		if v.now >= f.trustAt {
			f.progress = equal
		}
	case m.Asked >= f.lateAt || v.now < f.trustAt: // or it has waited behind one that was counted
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
