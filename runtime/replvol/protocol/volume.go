package protocol

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"
)

const (
	timeout = time.Second            // after which a replica or raft counts as silent
	retry   = 100 * time.Millisecond // before what was refused is tried again
	leisure = 10 * time.Second       // for the disk of a replica that nobody waits for

	// Never is the [Ready.Wake] of a volume that waits for nothing.
	Never = time.Duration(math.MaxInt64)
	// DefaultMinDirty is the default of [Config.MinDirty].
	DefaultMinDirty = 64
)

// Config has the numbers of a volume. Zero means the default.
type Config struct {
	ExtentSize int           // bytes, the same on all replicas; 1 MiB
	MinDirty   int           // a dirty list of this length is cleaned of what all in sync have; 64, or MaxDirty if that is less
	MaxDirty   int           // a write to a clean extent waits while so many are dirty, or as few as MinDirty if flushes are slow; 1024
	Backlog    int           // writes wait while so many bytes are not durable on all in sync, or fewer if flushes are slow; 64 MiB
	Window     int           // extents that are on their way to or from one replica; 4
	Pace       time.Duration // between two extents for a replica that is not in sync; none
	CleanAfter time.Duration // without a write, before all extents are cleaned; 5 s. Of many, each is after a tenth of it
	Probation  time.Duration // a replica whose disk was late twice within it must keep up for so long before it is waited for again; none

	CheckpointEvery time.Duration // how often a resync saves its progress; 1 s
	MaxCompare      time.Duration // a candidate stops waiting for a long comparison after this time (rule 28); never
}

// Stored is what a replica begins with.
type Stored struct {
	ID       CopyID
	State    State     // as last saved; zero for a new replica
	Versions []Version // of each extent; Open keeps the slice
	// Attachment says that the program's last run had an attachment, which is still there and frozen. It is thawed or killed. The driver repeats the
	// attachment's requests that were not answered.
	Attachment bool
	// Exact says that State includes the lazy saves. After a power loss it does not.
	Exact bool
	// Recent are the last elements of [Ready.Recent] without a gap, in any order. They must be left out if unsynced writes may have been lost.
	Recent []RecentWrite
}

// Ready is work for the driver. Events and Recent come first; the rest may be done in any order, or at the same time.
type Ready struct {
	Events   []Event
	Recent   []RecentWrite // to keep for [Stored.Recent], which is optional
	Answers  []uint64      // the attachment's writes and flushes that are done
	Ops      []Op          // for the disk, after those of earlier calls
	Messages []Message
	Requests []Request
	Wake     time.Duration // when to call Ready again if nothing happens before
}

// stage is how far a replica is on its way to being the primary.
type stage uint8

const (
	passive   stage = iota
	reading         // the record
	promising       // its own promise is on the way to the disk
	preparing       // it collects the others'
	pulling         // from the furthest
	pushing         // to the others
	claiming        // the record
	serving
)

// Volume is one replica's part in a volume. It is not for concurrent use. Times are those of one clock that never stops or goes back, such as
// CLOCK_BOOTTIME, read after the input has arrived.
type Volume struct {
	id     CopyID
	config Config
	now    time.Duration
	out    *Ready // is being filled
	handed *Ready // is the driver's

	record          Record // the newest that is known
	asked, answered uint64 // IDs of requests
	askAgain        time.Duration

	image
	session session       // in which it follows another replica
	granted time.Duration // until when the owner of the promised epoch has a lease

	wanted  bool
	takeAt  time.Duration // no attempt begins earlier
	highest Epoch         // that another replica has said it promised
	serial  uint64        // of the last session, in either role
	attempt

	attachment attachmentState
	releasing  bool
	restarting bool   // see ExpectRestart
	thawMark   uint64 // the last request that is too early to thaw the attachment by
	waiting    queue[attachmentRequest]
	flushes    queue[pendingFlush]
}

// attempt is what a candidate, and the primary that it becomes, knows in one epoch.
type attempt struct {
	stage     stage
	epoch     Epoch
	mark      uint64 // the last request that is too early to begin an attempt by
	deadline  time.Duration
	followers []follower
	source    *follower // the furthest, while pulling
	claim     []CopyID  // who was made equal

	comparingSince time.Duration

	version   Version // of the last write
	inImage   uint64  // Version.Written of the last write that the disk has done
	flushed   Version // of the last flush that was begun
	synced    Version // durable here
	commit    Version // durable on all in sync
	cleaned   Version
	aging     Version // is cleaned at ageAt
	ageAt     time.Duration
	firm      Version // of the last flush that had all replicas save what they have
	exposed   Version // the most that a replica which is not in sync may say that it has
	barrier   Version // nothing below it is committed any more
	lastWrite time.Duration
	throttle  throttle
}

// Open returns a replica's state machine, after every start of the program.
func Open(now time.Duration, c Config, s Stored) (*Volume, error) {
	if s.ID == 0 || len(s.Versions) == 0 {
		return nil, errors.New("a replica needs an ID and an extent")
	}
	if min(c.ExtentSize, c.MinDirty, c.MaxDirty, c.Backlog, c.Window) < 0 ||
		min(c.Pace, c.CleanAfter, c.Probation, c.CheckpointEvery, c.MaxCompare) < 0 {
		return nil, errors.New("a number of the configuration is negative")
	}
	c.ExtentSize, c.MaxDirty, c.Backlog = cmp.Or(c.ExtentSize, ExtentSize), cmp.Or(c.MaxDirty, 1024), cmp.Or(c.Backlog, 64<<20)
	c.MinDirty = min(cmp.Or(c.MinDirty, DefaultMinDirty), c.MaxDirty)
	c.Window, c.CleanAfter = cmp.Or(c.Window, 4), cmp.Or(c.CleanAfter, 5*time.Second)
	c.CheckpointEvery = cmp.Or(c.CheckpointEvery, time.Second)
	v := &Volume{id: s.ID, config: c, now: now, out: &Ready{}, handed: &Ready{}, image: image{state: s.State, versions: s.Versions}}
	for _, x := range s.State.Dirty {
		if err := v.within(x, 0, nil); err != nil {
			return nil, err
		}
	}
	if err := v.within(s.State.Resume.Below, 0, nil); err != nil {
		return nil, err
	}
	v.recent = recentOf(s.Recent, s.State.Promised)
	for _, w := range v.recent {
		if err := v.within(w.Extent, 0, nil); err != nil {
			return nil, err
		}
	}
	v.hasLags = !s.Exact
	v.state.Dirty = slices.Clip(s.State.Dirty) // the caller may share it
	v.dirty = NewExtentSet(s.State.Dirty)
	if s.State.Promised != 0 {
		v.grant() // rule 15
	}
	if s.Attachment {
		v.attachment, v.wanted = frozen, true
	}
	return v, nil
}

// Ready returns the work that the inputs since its last call, and the time, have made. The driver calls it after any number of inputs, and at
// [Ready.Wake]. The result is valid until the next call; the bytes and lists that its elements point to stay so.
func (v *Volume) Ready(now time.Duration) *Ready {
	v.now, v.out.Wake = now, Never
	if v.stage == serving {
		v.advancePrimary()
	}
	if v.stage != serving {
		v.advanceCandidate()
	}
	v.out, v.handed = v.handed, v.out
	r := v.out
	r.Events, r.Answers, r.Ops, r.Messages, r.Requests = r.Events[:0], r.Answers[:0], emptied(r.Ops), emptied(r.Messages), r.Requests[:0]
	r.Recent = r.Recent[:0]
	return v.handed
}

// Grow gives the volume so many extents, if it has fewer. The image must have them already, empty.
func (v *Volume) Grow(extents int) {
	if more := extents - len(v.versions); more > 0 {
		v.versions = append(v.versions, make([]Version, more)...)
	}
}

// SetPace replaces [Config.Pace].
func (v *Volume) SetPace(pace time.Duration) { v.config.Pace = pace }

// SetMaxCompare replaces [Config.MaxCompare].
func (v *Volume) SetMaxCompare(d time.Duration) { v.config.MaxCompare = d }

// ExpectRestart has a primary cut its dirty list to [Config.MinDirty] and keep it there, until it is called with false. After a restart the
// attachment stays frozen until every dirty extent is compared.
func (v *Volume) ExpectRestart(expected bool) { v.restarting = expected }

// Lacking is how many extents are still to be sent to replicas that are not in sync.
func (v *Volume) Lacking() (extents int) {
	for i := range v.followers {
		if f := &v.followers[i]; !f.inSync && f.progress == resyncing {
			extents += f.remaining()
		}
	}
	return extents
}

// due reports whether t has come, and has the driver come back then if not.
func (v *Volume) due(t time.Duration) bool {
	if v.now >= t {
		return true
	}
	v.out.Wake = min(v.out.Wake, t)
	return false
}

// after returns the time that is d from now, and has the driver come back then.
func (v *Volume) after(d time.Duration) time.Duration {
	v.due(v.now + d)
	return v.now + d
}
