package protocol

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// Checkpoint is the progress of a resync that may be interrupted: the extents below Below are durable up to Version, as all extents are up to
// [State.Has].
type Checkpoint struct {
	Below   Extent
	Version Version
}

const (
	// DigestSize is the length of the digest by which two replicas compare an extent.
	DigestSize     = sha256.Size
	checkpointSize = 16
)

// versionOf is the version up to which an extent is durable on a replica with this checkpoint.
func (c Checkpoint) versionOf(x Extent, has Version) Version {
	if x < c.Below {
		return c.Version
	}
	return has
}

// position returns a follower's position. A promise carries it as a checkpoint that covers no extents.
func (c Checkpoint) position() Version {
	if c.Below > 0 {
		return Version{}
	}
	return c.Version
}

func (c Checkpoint) encode(promise *Message) {
	if le := binary.LittleEndian; c != (Checkpoint{}) {
		promise.Extent, promise.Data = c.Below, le.AppendUint64(le.AppendUint64(nil, uint64(c.Version.Epoch)), c.Version.Written)
	}
}

func checkpointOf(promise *Message) Checkpoint {
	if len(promise.Data) == 0 {
		return Checkpoint{}
	}
	le := binary.LittleEndian
	return Checkpoint{promise.Extent, Version{Epoch(le.Uint64(promise.Data)), le.Uint64(promise.Data[8:])}}
}

// digest is cryptographic, since pods choose the data: a collision would leave two replicas different.
func digest(data []byte) []byte {
	sum := sha256.Sum256(data)
	return sum[:]
}

// transfer is the state of the resync, or of the pull, in one session.
type transfer struct {
	resume    Checkpoint // from the follower's promise
	todo      []Extent   // still to send or fetch, in ascending order
	doubtful  []Extent   // dirty on either side, so often equal: these are compared first
	differing []Extent   // were compared, and must be sent
	reading   int        // extents that the local disk is reading for the follower
	comparing int        // digests without a response
	readAt    time.Duration

	advanced     bool // an extent was taken from todo since the last checkpoint
	checkpointAt time.Duration
}

// underWay is how many extents have left todo, and are neither sent nor found equal.
func (t *transfer) underWay() int { return t.reading + t.comparing + len(t.differing) }

// remaining is how many extents are neither sent nor found equal.
func (t *transfer) remaining() int { return len(t.todo) + t.underWay() }

// resync advances the resync of a follower that has promised. has is the version of this replica's content.
func (v *Volume) resync(f *follower, has Version) {
	if f.progress == promised {
		f.doubtful = slices.Concat(f.todo, v.state.Dirty)
		slices.Sort(f.doubtful)
		f.progress, f.todo = resyncing, v.differences(f.has, f.resume, f.todo)
		if list, known := v.recentDifferences(f.resume.position()); known { // rule 29
			f.todo = list
		}
		f.checkpointAt = v.now + v.config.CheckpointEvery
	}
	if len(v.record.InSync) < v.record.MinInSync {
		f.trustAt = 0 // probation shields writes from a slow replica, but paused writes need this one
	}
	if f.progress == sealed && f.owed == 0 && v.due(f.trustAt) {
		v.sendFlush(f, has, true) // retry: the last flush was acknowledged too late
	}
	if f.progress != resyncing {
		return
	}
	for f.reading+f.owed < v.config.Window && v.readNext(f) {
	}
	if len(f.todo) == 0 && f.underWay() == 0 {
		f.progress, f.todo, f.doubtful = sealed, nil, nil
		v.sendFlush(f, has, true)
		if v.cleaned != (Version{}) {
			v.send(f, MsgClean).Version = v.cleaned
		}
	}
}

// readNext starts to read the next extent for a follower, and reports whether there was one that may be read now.
func (v *Volume) readNext(f *follower) bool {
	if len(f.differing) > 0 {
		v.readFor(f, f.differing[0], false)
		f.differing = f.differing[1:]
		return true
	}
	if len(f.todo) == 0 || !v.checkpoint(f) || !f.inSync && !v.due(f.readAt) {
		return false
	}
	_, compare := slices.BinarySearch(f.doubtful, f.todo[0])
	v.readFor(f, f.todo[0], compare)
	f.todo, f.advanced, f.readAt = f.todo[1:], true, v.now+v.config.Pace
	return true
}

// checkpoint makes the follower save its progress when a checkpoint is due (rule 24). It returns false while extents in flight must
// be sent first.
func (v *Volume) checkpoint(f *follower) bool {
	if f.counts() || !f.advanced || v.now < f.checkpointAt {
		return true
	}
	if f.underWay() > 0 {
		return false
	}
	m := v.send(f, MsgCheckpoint)
	m.Extent, m.Version = f.todo[0], v.version
	f.advanced, f.checkpointAt = false, v.now+v.config.CheckpointEvery
	if v.cleaned != (Version{}) {
		v.send(f, MsgClean).Version = v.cleaned // otherwise the next session would compare the follower's dirty extents again
	}
	return true
}

func (v *Volume) readFor(f *follower, x Extent, compare bool) {
	kind := sendExtent
	if compare {
		kind = sendDigest
	}
	f.reading++
	v.issue(OpRead, x)
	v.outgoing.push(x)
	v.then(continuation{kind: kind, id: f.session})
}

// sendExtent continues readFor, unless the session has ended. A hole costs nothing to send, so it is never compared, and the
// next extent need not wait for the pace.
func (v *Volume) sendExtent(session uint64, x Extent, data []byte, compare bool) {
	for i := range v.followers {
		f := &v.followers[i]
		if f.session != session {
			continue
		}
		f.reading--
		if IsHole(data) {
			f.readAt = 0
		}
		v.expect(f)
		switch {
		case f == v.source:
			m := v.send(f, MsgFetch)
			m.Extent = x
			if !IsHole(data) {
				m.Data = digest(data)
			}
		case compare && !IsHole(data):
			f.comparing++
			v.fillExtent(v.send(f, MsgCompare), x, digest(data))
		default:
			v.fillExtent(v.send(f, MsgExtent), x, data)
		}
	}
}

// noteExtent handles the response to a fetch or a comparison.
func (v *Volume) noteExtent(f *follower, m *Message) {
	switch {
	case m.Kind == MsgDiffers:
		f.comparing--
		f.differing = append(f.differing, m.Extent) // rule 25
	case f == v.source:
		v.store(m, m.Data)
	case m.Kind == MsgMatched:
		f.comparing--
	}
}
