package protocol

import (
	"bytes"
	"cmp"
)

// session is the receiving end of the message stream from a candidate or primary.
type session struct {
	serial         uint64 // zero once it has ended
	epoch          Epoch
	from           CopyID
	number         uint64 // the sender's Message.Session
	received, sent uint64
	equal          bool   // a flush has arrived, so the resync is complete
	below          Extent // of the checkpoint that was saved in this session
	deferred       int    // responses that wait for the disk
}

func (v *Volume) stepPrepare(m *Message) {
	switch {
	case m.Epoch == v.session.epoch && m.Session <= v.session.number:
		return // a newer MsgPrepare has already arrived
	case m.Epoch > v.state.Promised:
		if v.attachment == running || m.From != v.state.Promised.Owner() && v.now < v.granted { // rule 13
			v.refuse(m, MsgReset)
			return
		}
		v.depose() // rule 5
		v.promise(m.Epoch)
		v.takeAt = v.now + timeout // back off, or two candidates could outbid each other forever
	}
	v.serial++
	v.session = session{serial: v.serial, epoch: m.Epoch, from: m.From, number: m.Session}
	v.answerLater(MsgPromise, m)
}

// promise makes the replica reject lower epochs from now on (rule 5).
func (v *Volume) promise(e Epoch) {
	v.state.Promised, v.session.serial = e, 0
	v.save()
}

func (v *Volume) stepFrame(m *Message) {
	s := &v.session
	if s.serial == 0 || m.Epoch != s.epoch || m.Session != s.number {
		v.refuse(m, MsgReset)
		return
	}
	if m.IsUrgent() {
		v.pong(m)
		return
	}
	s.received++
	if m.Seq != s.received { // rule 17
		s.serial = 0
		v.refuse(m, MsgReset)
		return
	}
	switch m.Kind {
	case MsgFetch:
		v.issue(OpRead, m.Extent)
		v.answerLater(MsgFetched, m)
	case MsgExtent:
		v.store(m, m.Data)
		v.answerLater(MsgStored, m)
	case MsgCompare:
		v.store(m, nil)
		v.issue(OpRead, m.Extent)
		v.answerLater(MsgDiffers, m)
	case MsgCheckpoint:
		v.saveCheckpoint(Checkpoint{Below: m.Extent, Version: m.Version})
	case MsgWrite:
		v.write(m.Extent, m.Offset, m.Data, m.Version, true).Received = true
		v.advancePosition(m)
	case MsgFlush:
		if grantsLease(m) {
			v.grant()
		}
		s.equal = true
		v.advancePosition(m)
		v.sync(m.Version, m.Firm) // rule 1
		v.answerLater(MsgFlushed, m)
	case MsgClean:
		v.clean(v.cleanFrom, m.Version)
	case MsgRelease:
		v.granted, v.takeAt = 0, 0
	}
}

// pong grants a lease at once, so that a slow disk costs no lease. It also tells the primary whether a late response is due to the network.
func (v *Volume) pong(ping *Message) {
	v.grant()
	m := v.answer(MsgPong)
	m.Asked = ping.Asked
	if v.session.deferred == 0 {
		m.Version.Written = v.session.received
	}
}

// saveCheckpoint makes the progress of a resync durable (rule 24). It keeps an earlier checkpoint that covers more extents.
func (v *Volume) saveCheckpoint(c Checkpoint) {
	if c.Below < v.state.Resume.Below {
		return
	}
	v.issue(OpSync, 0)
	v.state.Resume, v.session.below = c, c.Below
	v.save()
}

// cleanFrom returns the lowest version at which extent x may be marked clean. During a resync, only the dirty list records where
// this replica has diverged (rule 19). Writes of the current primary beyond Has are the exception: their version alone makes any
// later source send them.
func (v *Volume) cleanFrom(x Extent) Version {
	switch has := v.state.Resume.versionOf(x, v.state.Has); {
	case v.session.equal, x < v.session.below:
		return Version{}
	case has.Epoch == v.session.epoch:
		return Version{has.Epoch, has.Written + 1}
	default:
		return Version{Epoch: v.session.epoch}
	}
}

func (v *Volume) refuse(m *Message, kind Kind) {
	v.post(kind, m.From, m.Epoch, m.Session, 0).Version.Epoch = v.state.Promised
}

func (v *Volume) answer(kind Kind) *Message {
	s := &v.session
	s.sent++
	return v.post(kind, s.from, s.epoch, s.number, s.sent)
}

// answerLater responds to m once the disk has completed all issued operations, unless the session has ended by then.
func (v *Volume) answerLater(kind Kind, m *Message) {
	c := continuation{kind: answerSession, reply: kind, id: v.session.serial, extent: m.Extent, version: m.Version, asked: m.Asked}
	if m.Kind == MsgCompare || m.Kind == MsgFetch {
		c.digest = m.Data
	}
	v.session.deferred++
	v.then(c)
}

func (v *Volume) answerDeferred(c *continuation, data []byte) {
	if c.id != v.session.serial {
		return
	}
	v.session.deferred--
	if len(c.digest) > 0 && bytes.Equal(c.digest, digest(data)) { // rule 25
		v.fillExtent(v.answer(MsgMatched), c.extent, nil)
		return
	}
	switch m := v.answer(c.reply); c.reply {
	case MsgPromise:
		m.Version, m.Extents = v.state.Has, v.differences(c.version, Checkpoint{}, nil) // rule 12
		cmp.Or(v.state.Resume, Checkpoint{Version: v.position}).encode(m)
		m.Dirty = v.hasLags && !v.hasCleanBeyond(c.version)
	case MsgDiffers:
		m.Extent = c.extent
	case MsgFetched:
		v.fillExtent(m, c.extent, data)
	case MsgFlushed:
		m.Version, m.Asked = c.version, c.asked
	}
}

// hasCleanBeyond reports whether an extent is clean at a version above has.
func (v *Volume) hasCleanBeyond(has Version) bool {
	for x, version := range v.versions {
		if has.Less(version) && !v.isDirty(Extent(x)) {
			return true
		}
	}
	return false
}

func (v *Volume) fillExtent(m *Message, x Extent, data []byte) {
	m.Extent, m.Version, m.Dirty, m.Data = x, v.versions[x], v.isDirty(x), data
}
