package replvol

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/internal/boottime"
	"shoal/internal/scheduled"
	"shoal/runtime/replvol/conn"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

const (
	// backlog limits the bytes that are written but not durable, and so the duration of a flush: a replica that takes a second is
	// removed from the in-sync set.
	backlog = 16 << 20
	// resyncPace is the pause after each MiB that a node sends to out-of-sync replicas: 100 MiB/s for all its volumes together.
	resyncPace = 10 * time.Millisecond
	probation  = time.Minute
	// maxCompare is how long a pod waits for a comparison of the replicas. With a lease that has to expire first, it fits one mount attempt.
	maxCompare = 3 * time.Second
	// maxMarkedDirty limits the dirty extents when an export starts. Its header lists them, and must fit the 64 KiB buffer of every
	// version's reader.
	maxMarkedDirty = 2048
	// progressEvery is how often the progress of a resync is reported to the peer.
	progressEvery = 5 * time.Second
)

// hold is this replica's state as the primary, derived from the protocol's events.
type hold uint8

const (
	notHeld hold = iota
	taking
	frozen
	running
	handing
)

// volume is an open replica: the protocol's state machine and its driver. No code waits for the disk while it holds mu.
type volume struct {
	s    *Server
	name string
	id   protocol.CopyID
	run  uint64
	disk *disk.Disk
	size atomic.Int64
	// writeGate holds new writes back while an exportGroup is marked.
	writeGate sync.RWMutex
	io        ioCounters

	mu      sync.Mutex
	changed sync.Cond // signals a change of hold, or of the work queued for the disk
	core    *protocol.Volume
	want    control.Want
	closed  bool
	timer   *time.Timer
	wake    time.Duration
	inputAt time.Duration // the clock reading of the current input; 0 if it took none

	hold        hold
	attachment  *attachment
	lastRequest uint64
	marks       int // exports and clones that need this replica to be the primary
	conns       conns
	status      control.Status // the fields that are not derived from the above
	lastReport  control.Status
	reportedAt  time.Duration

	ops, spare []protocol.Op
	queued     int // bytes in ops and in the operations being executed
	working    bool
	savedDirty int // length of the dirty list in the last completed save
	stall      stall
}

func newVolume(s *Server, d *disk.Disk, stored protocol.Stored, marked time.Time) (*volume, error) {
	core, err := protocol.Open(now(), protocol.Config{Backlog: backlog, Pace: resyncPace, Probation: probation}, stored)
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	saved := d.Saved()
	v := &volume{s: s, name: saved.Volume, id: saved.Copy, run: s.runs.Add(1), disk: d, core: core, wake: protocol.Never, conns: newConns()}
	v.changed.L = &v.mu
	v.size.Store(saved.Size)
	v.savedDirty = len(saved.Dirty)
	v.status = control.Status{Marked: marked, Mended: saved.Mended, Lost: saved.Lost, Scrubbed: saved.Scrubbed}
	if stored.Attachment {
		v.hold = frozen
	}
	v.timer = time.AfterFunc(protocol.Never, func() { v.with(func() { v.wake = protocol.Never }) })
	d.Fetch = v.fetch
	d.AwaitSpace = v.awaitSpace
	go v.recomputeChecksums()
	return v, nil
}

// recomputeChecksums completes the recovery from a crash, while the replica is in use.
func (v *volume) recomputeChecksums() {
	err := v.disk.Recompute(func() bool {
		time.Sleep(scrubPace)
		return !v.isClosed()
	})
	if err != nil {
		v.fail(err)
	}
}

func now() time.Duration {
	t, err := boottime.Now()
	if err != nil {
		panic(err) // every kernel with FUSE has that clock
	}
	return t
}

// inputTime reads the clock for a short input, and lets the same step reuse that reading, because CLOCK_BOOTTIME takes a system call.
func (v *volume) inputTime() time.Duration {
	v.inputAt = now()
	return v.inputAt
}

// with calls input under the lock, and performs the protocol's resulting work. It returns false, without calling input, if the
// replica is closed.
func (v *volume) with(input func()) bool {
	open, diskDue := v.step(input)
	if diskDue {
		go v.work()
	}
	return open
}

// step is like [volume.with], but starts no disk work: if diskDue is set, the caller must run work or workBriefly. Messages are
// sent first, because the other replicas' disks have the longer latency.
func (v *volume) step(input func()) (open, diskDue bool) {
	v.mu.Lock()
	if v.closed {
		v.mu.Unlock()
		return false, false
	}
	input()
	for again := true; again && !v.closed; {
		v.reconcile()
		again = v.drive()
	}
	v.reportStatus()
	diskDue = len(v.ops) > 0 && !v.working
	if diskDue {
		v.working = true
	}
	unpushed := append(make([]*conn.Conn, 0, 4), v.conns.unpushed...)
	v.conns.unpushed = slices.Delete(v.conns.unpushed, 0, len(unpushed))
	v.mu.Unlock()
	for _, l := range unpushed {
		l.Push()
	}
	return true, diskDue
}

func (v *volume) isWanted() bool { return v.attachment != nil || v.want.Repair || v.marks > 0 }

// isHanding reports whether a hand-over is in progress, or an election that is no longer wanted. The peer then leaves the record
// unchanged, because a change would abort the election.
func (v *volume) isHanding() bool { return v.hold == handing || v.hold == taking && !v.isWanted() }

// reconcile starts an election or releases the volume, as needed. An election that has started to compare the replicas is completed
// first: after a power loss that may take longer than one mount attempt, and every retry would start from the beginning.
func (v *volume) reconcile() {
	if v.attachment != nil {
		v.core.SetMaxCompare(maxCompare)
	} else {
		v.core.SetMaxCompare(0) // a repair or a backup is no reason to drop a replica from the in-sync set
	}
	switch wanted := v.isWanted(); {
	case wanted && v.hold == notHeld:
		v.hold = taking
		v.core.Take()
	case !wanted && v.hold == taking && !v.core.HasProgress():
		v.hold = notHeld
		v.core.Release()
	case !wanted && (v.hold == running || v.hold == frozen):
		v.hold = handing
		v.core.Release()
	case v.attachment != nil && v.hold == running && !v.attachment.Appeared:
		v.attachment.Appeared = true
		v.s.hold(v.attachment.held)
	}
}

// drive performs the work of one [protocol.Ready], and reports whether it had events, which change the hold.
func (v *volume) drive() bool {
	if v.closed {
		return false
	}
	t := v.inputAt
	v.inputAt = 0
	if t == 0 {
		t = now()
	}
	r := v.core.Ready(t)
	for _, event := range r.Events {
		v.handleEvent(event)
	}
	if err := v.disk.NoteRecent(r.Recent); err != nil {
		v.failLocked(err)
		return false
	}
	for i := range r.Messages {
		v.send(&r.Messages[i])
	}
	for _, id := range r.Answers {
		v.attachment.answer(id)
	}
	for i := range r.Ops {
		v.ops = append(v.ops, r.Ops[i])
		v.queued += len(r.Ops[i].Data)
	}
	for _, request := range r.Requests {
		v.s.report(control.Report{Volume: v.name, Ask: &control.Ask{Copy: v.id, Run: v.run, ID: request.ID, Swap: request.Swap}})
	}
	if r.Wake < v.wake { // a later wake-up needs no reset: an early timer is harmless
		v.wake = r.Wake
		v.timer.Reset(r.Wake - t)
	}
	return len(r.Events) > 0
}

func (v *volume) handleEvent(event protocol.Event) {
	switch event {
	case protocol.Kill:
		if v.hold != handing || v.attachment != nil && v.attachment.Appeared {
			v.kill()
		}
		v.hold = notHeld
	case protocol.Released:
		v.hold = notHeld
	case protocol.Appear:
		v.hold = running
	case protocol.Freeze, protocol.Thaw:
		if v.hold == handing {
			return
		}
		v.hold = running
		if event == protocol.Freeze {
			v.hold = frozen
		}
		if v.attachment != nil {
			v.s.pods.set(v.attachment.Pods, v.hold == frozen)
			v.s.Log.Info("volume lease changed", "volume", v.name, "frozen", v.hold == frozen)
		}
	}
	v.changed.Broadcast()
}

// observe applies a new desired state. A new replica is saved in the disk's sibling list before anything is sent to it.
func (v *volume) observe(w control.Want) {
	v.mu.Lock()
	outdated := w.Record.Revision < v.want.Record.Revision
	v.mu.Unlock()
	if outdated {
		return
	}
	if err := errors.Join(v.disk.Grow(w.Size), v.disk.Note(w.Record)); err != nil {
		v.fail(err)
		return
	}
	size := v.disk.Saved().Size
	v.with(func() {
		v.core.Grow(int(size / protocol.ExtentSize))
		v.size.Store(size)
		v.want = w
		v.core.Observe(now(), w.Record)
		if v.attachment != nil && !w.Used && w.Record.Revision > v.attachment.Revision {
			v.kill()
		}
		v.conns.keep(w.Record.Copies)
	})
	if _, due := v.scrubIsDue(); due {
		select {
		case v.s.scrubs <- struct{}{}:
		default: // a signal is already pending
		}
	}
}

func (v *volume) answer(a *control.Answer) {
	if a.Run == v.run {
		v.with(func() { v.core.Answer(now(), a.ID, a.Record) })
	}
}

// asPrimary makes this replica the primary while it calls mark. Only the primary's image is certain to be crash-consistent.
func (v *volume) asPrimary(ctx context.Context, mark func()) error {
	v.with(func() { v.marks++ })
	defer v.with(func() { v.marks-- })
	if !v.await(ctx, func() bool { return v.hold == running && v.savedDirty <= maxMarkedDirty }) {
		return fmt.Errorf("volume %s cannot be attached on this node", v.name)
	}
	mark()
	return nil
}

// await waits until holds, which it calls under the lock, returns true. It returns false if ctx is done or the replica is closed first.
func (v *volume) await(ctx context.Context, holds func() bool) bool {
	defer context.AfterFunc(ctx, func() { v.with(v.changed.Broadcast) })()
	v.mu.Lock()
	defer v.mu.Unlock()
	for !holds() && !v.closed && ctx.Err() == nil {
		v.changed.Wait()
	}
	return holds() && !v.closed
}

// scrubIsDue reports whether a scrub is due, and returns the start time to record for it. That time is never before the request, so
// that clock skew cannot make the scrub repeat.
func (v *volume) scrubIsDue() (begun int64, due bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	stale := scheduled.Enabled() && v.status.Scrubbed < time.Now().Add(-scrubEvery).Unix()
	return max(time.Now().Unix(), v.want.Scrub), !v.closed && (stale || v.status.Scrubbed < v.want.Scrub)
}

// refresh copies the disk's repair and scrub counters into the status.
func (v *volume) refresh() {
	saved := v.disk.Saved()
	v.with(func() {
		v.status.Mended = saved.Mended
		v.status.Lost = saved.Lost
		v.status.Scrubbed = saved.Scrubbed
	})
}

// reportStatus sends the status to the peer if it has changed.
func (v *volume) reportStatus() {
	status := v.status
	status.Copy = v.id
	status.Open = !v.closed
	status.Size = v.size.Load()
	status.Handing = v.isHanding()
	status.Stalled = v.stalled()
	if status.Stalled != v.lastReport.Stalled && status.Stalled != "" {
		v.s.Log.Error("replica is stalled", "volume", v.name, "replica", v.id, "reason", status.Stalled)
	}
	v.markStalled(status.Stalled != "" && status.Stalled != control.FilesDeleted)
	if g := v.attachment; g != nil {
		status.Device = g.Device
		status.Running = v.hold == running
		status.Pods = g.Pods
	}
	if !v.closed {
		status.Lacking = v.core.Lacking()
	}
	switch sends, sent := status.Lacking > 0, v.lastReport.Lacking > 0; {
	case sends && !sent:
		v.s.resyncing.Add(1)
	case sent && !sends:
		v.s.resyncing.Add(-1)
	case sends && now()-v.reportedAt < progressEvery:
		status.Lacking = v.lastReport.Lacking
	}
	if status.Lacking > 0 {
		v.core.SetPace(resyncPace * time.Duration(v.s.resyncing.Load()))
	}
	if !status.Equal(&v.lastReport) {
		v.lastReport, v.reportedAt = status, now()
		v.s.report(control.Report{Volume: v.name, Status: new(status)})
	}
}

// fail closes the replica permanently. A failed sync must not be retried, because the retry would report success although data were lost.
func (v *volume) fail(err error) { v.with(func() { v.failLocked(err) }) }

// failLocked is fail for a caller that holds the lock.
func (v *volume) failLocked(err error) {
	v.s.Log.Error("replica failed with a disk error", "volume", v.name, "replica", v.id, "error", err)
	v.status.Failed = err.Error()
	v.stall.killedPods = v.attachment != nil
	v.shut()
}

func (v *volume) shut() {
	v.kill()
	v.closed = true
	v.hold = notHeld
	v.timer.Stop()
	v.conns.keep(nil)
	v.changed.Broadcast()
}

func (v *volume) isClosed() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.closed
}

// close closes the replica without a hand-over, as a crash would, and returns the pods that were killed.
func (v *volume) close() []control.Pod {
	v.with(v.shut)
	v.mu.Lock()
	defer v.mu.Unlock()
	for v.working {
		v.changed.Wait()
	}
	_ = v.disk.Close() // all acknowledged flushes were synced
	return v.status.Killed
}
