package protocol

import (
	"slices"
	"time"
)

// Extent is the number of a MiB of the image: the unit of versions, of the dirty list and of resync.
type Extent uint32

// State is what a replica keeps beside its image and the versions of its extents.
type State struct {
	Promised Epoch      // lower epochs are refused
	Has      Version    // every write up to this one is durable here
	Dirty    []Extent   // may hold what not all in sync have; never changed in place
	Resume   Checkpoint // of a resync that is not complete
}

// OpKind says what the disk is to do.
type OpKind uint8

// The operations.
const (
	OpWrite OpKind = iota + 1 // write Data, which may be empty, at Offset in Extent, and note Version as the extent's
	OpRead                    // read all of Extent
	OpSync                    // make all writes durable, those of the program's earlier runs too, and the versions of extents that are not dirty
	OpSave                    // make the versions of extents durable that are dirty no more; then replace State, atomically and durably
)

// Op is an operation of the disk. Operations take effect as if one after the other: none begins before the syncs and saves ahead of it have
// ended. Until a sync, a loss of power may leave each block as it was after any write or before all. A version that is not durable may be
// lost with the program.
type Op struct {
	Kind    OpKind
	Extent  Extent
	Offset  uint32
	Version Version
	Data    []byte
	State   State
	// Copied marks a write of a whole extent that another replica's disk has read, as opposed to a pod's write.
	Copied bool
	// Received marks a write whose Data came in a MsgWrite. Nothing else in the Volume refers to those bytes.
	Received bool
	// Lazy marks a save that only changes the dirty list. The disk need not make it durable, as long as the State that it returns after a crash
	// lists as dirty every extent that was dirty in that State or in any later one (rule 26).
	Lazy bool
}

// image is the replica as it will be when the disk has done all that it was given.
type image struct {
	state        State
	dirty        ExtentSet // those in state.Dirty
	versions     []Version
	issued, done uint64 // operations
	deferred     queue[continuation]
	outgoing     queue[Extent] // are being read for a follower

	hasLags  bool          // state.Has is that of the last durable save, and later flushes may have been answered
	recent   []RecentWrite // of the server's last run, while the image is as that run left it
	position Version       // the image is exactly that of the epoch's primary at this version; zero if that is not known
}

// continuation is what happens when the disk has done the operations ahead of it.
type continuation struct {
	after   uint64
	kind    continuationKind
	reply   Kind
	extent  Extent
	id      uint64 // of the attachment's request, or the session's serial
	version Version
	asked   time.Duration
	digest  []byte // to compare the extent with
}

type continuationKind uint8

const (
	nothing continuationKind = iota
	answerAttachment
	answerSession
	sendExtent
	sendDigest
	noteSynced
)

// Done takes in that the oldest operation has ended, with the bytes of a read, which the Volume keeps. There is no input for a failure, since a
// sync must not be repeated: the driver kills the attachment, drops the Volume, and never opens that replica again.
func (v *Volume) Done(now time.Duration, data []byte) {
	v.now = now
	v.done++
	for !v.deferred.empty() && v.deferred.first().after <= v.done {
		v.resume(v.deferred.pop(), data)
	}
}

// then has c happen when the disk has done all that it was given so far.
func (v *Volume) then(c continuation) {
	if c.after = v.issued; c.after == v.done {
		v.resume(c, nil)
		return
	}
	v.deferred.push(c)
}

func (v *Volume) resume(c continuation, data []byte) {
	switch c.kind {
	case answerAttachment:
		v.out.Answers = append(v.out.Answers, c.id)
		if c.version.Epoch == v.epoch {
			v.inImage = c.version.Written
		}
	case answerSession:
		v.answerDeferred(&c, data)
	case sendExtent, sendDigest:
		v.sendExtent(c.id, v.outgoing.pop(), data, c.kind == sendDigest)
	case noteSynced:
		v.synced = c.version
	}
}

// issue adds an operation to the work, for the caller to fill in before it issues another.
func (v *Volume) issue(kind OpKind, x Extent) *Op {
	v.issued++
	v.out.Ops = append(v.out.Ops, Op{})
	op := &v.out.Ops[len(v.out.Ops)-1]
	op.Kind, op.Extent = kind, x
	return op
}

// save makes the state durable.
func (v *Volume) save() { v.saveOp().Lazy = false }

// saveDirty records a change of the dirty list.
func (v *Volume) saveDirty() { v.saveOp() }

// saveOp merges consecutive saves into one operation, which is lazy only if all of them are.
func (v *Volume) saveOp() *Op {
	if n := len(v.out.Ops); n == 0 || v.out.Ops[n-1].Kind != OpSave {
		v.issue(OpSave, 0).Lazy = true
	}
	op := &v.out.Ops[len(v.out.Ops)-1]
	op.State = v.state
	op.State.Dirty = slices.Clip(v.state.Dirty) // later additions share its array
	return op
}

// sync makes the image durable, and only then says what it has. Unless it is firm, the disk learns that with the next save.
func (v *Volume) sync(has Version, firm bool) {
	v.issue(OpSync, 0)
	v.state.Has, v.state.Resume = has, Checkpoint{}
	v.hasLags = false
	if firm {
		v.save()
	}
}

func (v *Volume) isDirty(x Extent) bool { return v.dirty.Has(x) }

// write changes the image. What not all in sync are known to have is dirty, and listed as such before it is written (rule 12).
func (v *Volume) write(x Extent, offset uint32, data []byte, version Version, dirty bool) *Op {
	if dirty && !v.isDirty(x) {
		v.dirty.Add(x)
		v.state.Dirty = append(v.state.Dirty, x)
		v.saveDirty()
	}
	v.versions[x] = version
	v.position = Version{}
	if len(data) > 0 {
		v.recent = nil
	}
	op := v.issue(OpWrite, x)
	op.Offset, op.Data, op.Version = offset, data, version
	return op
}

// store takes over an extent from another replica. Without data, only the version changes.
func (v *Volume) store(m *Message, data []byte) {
	v.write(m.Extent, 0, data, m.Version, m.Dirty).Copied = true
}

// clean takes the extents off the dirty list whose versions are between from and upTo. A nil from sets no lower bound.
func (v *Volume) clean(from func(Extent) Version, upTo Version) {
	settled := func(x Extent) bool { return !upTo.Less(v.versions[x]) && (from == nil || !v.versions[x].Less(from(x))) }
	var remaining []Extent
	for _, x := range v.state.Dirty {
		if settled(x) {
			v.dirty.Remove(x)
		} else {
			remaining = append(remaining, x)
		}
	}
	if len(remaining) < len(v.state.Dirty) {
		v.state.Dirty = remaining
		v.saveDirty()
	}
}

// differences lists, in ascending order, where this replica may differ from one that has a version and a checkpoint, and that names extents
// of its own.
func (v *Volume) differences(has Version, resume Checkpoint, theirs []Extent) []Extent {
	list := slices.Concat(v.state.Dirty, theirs)
	for x, version := range v.versions {
		if resume.versionOf(Extent(x), has).Less(version) {
			list = append(list, Extent(x))
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}
