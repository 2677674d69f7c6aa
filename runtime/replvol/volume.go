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
	"shoal/runtime/replvol/conn"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

const (
	// backlog bounds what is written and not durable, and so how long a flush takes: a replica that takes a second is given up.
	backlog = 16 << 20
	// resyncPace is the pause after each MiB that a host sends to replicas that are not in sync: 100 MiB/s for all its volumes together.
	resyncPace = 10 * time.Millisecond
	probation  = time.Minute
	// maxCompare is how long a pod waits for a comparison of the replicas. With a lease that has to expire first, it fits one mount attempt.
	maxCompare = 3 * time.Second
	// maxMarkedDirty bounds the dirty extents at the moment of an export. Its head lists them, and must fit the 64 KiB of every version's reader.
	maxMarkedDirty = 2048
	// progressEvery is how often the peer is told how far a resync has come.
	progressEvery = 5 * time.Second
)

// hold is how far this replica has the volume, by the protocol's events.
type hold uint8

const (
	notHeld hold = iota
	taking
	frozen
	running
	handing
)

// volume is an open replica: the protocol's state machine, and all that carries out its work. Nothing waits for a disk under its lock.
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
	changed sync.Cond // the hold, or how much waits for the disk
	core    *protocol.Volume
	want    control.Want
	closed  bool
	timer   *time.Timer
	wake    time.Duration
	inputAt time.Duration // the clock as the present input has read it; 0 if it has not

	hold        hold
	attachment  *attachment
	lastRequest uint64
	marks       int // who waits to have the volume for a moment
	conns       conns
	status      control.Status // what is not known from the above
	told        control.Status
	toldAt      time.Duration

	ops, spare []protocol.Op
	queued     int // bytes in ops, and in those at the disk
	working    bool
	savedDirty int // length of the dirty list that the disk has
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

// inputTime reads the clock for a brief input, and lets the same step use that reading again: this clock takes a system call.
func (v *volume) inputTime() time.Duration {
	v.inputAt = now()
	return v.inputAt
}

// with gives the protocol an input, and carries out what follows from it. It is false if the replica is closed.
func (v *volume) with(input func()) bool {
	open, diskDue := v.step(input)
	if diskDue {
		go v.work()
	}
	return open
}

// step is [volume.with] but for the disk: if that is due, the caller sees to it that somebody works. Messages leave first, since the other
// replicas' disks are further away.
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
	v.tell()
	if diskDue = len(v.ops) > 0 && !v.working; diskDue {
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

// isHanding also covers an attempt that nobody waits for any more. The peer then leaves the record alone: a change would end the attempt.
func (v *volume) isHanding() bool { return v.hold == handing || v.hold == taking && !v.isWanted() }

// reconcile takes the volume or gives it up. An attempt that has begun to compare the replicas is completed first: after a power loss that may
// take longer than one mount waits, and every retry would start from the beginning.
func (v *volume) reconcile() {
	if v.attachment != nil {
		v.core.SetMaxCompare(maxCompare)
	} else {
		v.core.SetMaxCompare(0) // a repair or a backup is no reason to give a replica up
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

// drive carries out the work that there is, and reports whether the hold has changed.
func (v *volume) drive() bool {
	if v.closed {
		return false
	}
	t := v.inputAt
	if v.inputAt = 0; t == 0 {
		t = now()
	}
	r := v.core.Ready(t)
	for _, event := range r.Events {
		v.follow(event)
	}
	if err := v.disk.NoteRecent(r.Recent); err != nil {
		v.giveUp(err)
		return false
	}
	for i := range r.Messages {
		v.send(&r.Messages[i])
	}
	for _, id := range r.Answers {
		v.attachment.answer(id)
	}
	for i := range r.Ops {
		v.ops, v.queued = append(v.ops, r.Ops[i]), v.queued+len(r.Ops[i].Data)
	}
	for _, request := range r.Requests {
		v.s.report(control.Report{Volume: v.name, Ask: &control.Ask{Copy: v.id, Run: v.run, ID: request.ID, Swap: request.Swap}})
	}
	if r.Wake < v.wake { // one that comes too early finds nothing to do
		v.wake = r.Wake
		v.timer.Reset(r.Wake - t)
	}
	return len(r.Events) > 0
}

func (v *volume) follow(event protocol.Event) {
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
		if v.hold = running; event == protocol.Freeze {
			v.hold = frozen
		}
		if v.attachment != nil {
			v.s.pods.set(v.attachment.Pods, v.hold == frozen)
			v.s.Log.Info("volume lease changed", "volume", v.name, "frozen", v.hold == frozen)
		}
	}
	v.changed.Broadcast()
}

// observe takes in what the peer wants now. The disk learns of a new replica before anything is sent to that.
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
		default: // it looks again
		}
	}
}

func (v *volume) answer(a *control.Answer) {
	if a.Run == v.run {
		v.with(func() { v.core.Answer(now(), a.ID, a.Record) })
	}
}

// moment has the volume while mark is called: only then the image is sure to be as an attachment could have left it.
func (v *volume) moment(ctx context.Context, mark func()) error {
	v.with(func() { v.marks++ })
	defer v.with(func() { v.marks-- })
	if !v.await(ctx, func() bool { return v.hold == running && v.savedDirty <= maxMarkedDirty }) {
		return fmt.Errorf("volume %s cannot be attached on this node", v.name)
	}
	mark()
	return nil
}

// await waits for a condition, which it checks under the lock. It is false if ctx ends or the replica is closed first.
func (v *volume) await(ctx context.Context, holds func() bool) bool {
	defer context.AfterFunc(ctx, func() { v.with(v.changed.Broadcast) })()
	v.mu.Lock()
	defer v.mu.Unlock()
	for !holds() && !v.closed && ctx.Err() == nil {
		v.changed.Wait()
	}
	return holds() && !v.closed
}

// scrubIsDue also returns as of when one counts that begins now: not before it was asked for, by whichever clock.
func (v *volume) scrubIsDue() (begun int64, due bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return max(time.Now().Unix(), v.want.Scrub), !v.closed && v.status.Scrubbed < max(v.want.Scrub, time.Now().Add(-scrubEvery).Unix())
}

// refresh takes over what the disk has counted.
func (v *volume) refresh() {
	saved := v.disk.Saved()
	v.with(func() { v.status.Mended, v.status.Lost, v.status.Scrubbed = saved.Mended, saved.Lost, saved.Scrubbed })
}

// tell reports the status if it is another.
func (v *volume) tell() {
	status := v.status
	status.Copy, status.Open, status.Size, status.Handing = v.id, !v.closed, v.size.Load(), v.isHanding()
	if status.Stalled = v.stalled(); status.Stalled != v.told.Stalled && status.Stalled != "" {
		v.s.Log.Error("replica is stalled", "volume", v.name, "replica", v.id, "reason", status.Stalled)
	}
	v.markStalled(status.Stalled != "" && status.Stalled != control.FilesDeleted)
	if g := v.attachment; g != nil {
		status.Device, status.Running, status.Pods = g.Device, v.hold == running, g.Pods
	}
	if !v.closed {
		status.Lacking = v.core.Lacking()
	}
	switch sends, sent := status.Lacking > 0, v.told.Lacking > 0; {
	case sends && !sent:
		v.s.resyncing.Add(1)
	case sent && !sends:
		v.s.resyncing.Add(-1)
	case sends && now()-v.toldAt < progressEvery:
		status.Lacking = v.told.Lacking
	}
	if status.Lacking > 0 {
		v.core.SetPace(resyncPace * time.Duration(v.s.resyncing.Load()))
	}
	if !status.Equal(&v.told) {
		v.told, v.toldAt = status, now()
		v.s.report(control.Report{Volume: v.name, Status: new(status)})
	}
}

// fail gives the replica up for good: a sync that has failed must not be repeated, since the second says yes.
func (v *volume) fail(err error) { v.with(func() { v.giveUp(err) }) }

// giveUp is fail for a caller that holds the lock.
func (v *volume) giveUp(err error) {
	v.s.Log.Error("replica failed with a disk error", "volume", v.name, "replica", v.id, "error", err)
	v.status.Failed = err.Error()
	v.stall.killedPods = v.attachment != nil
	v.shut()
}

func (v *volume) shut() {
	v.kill()
	v.closed, v.hold = true, notHeld
	v.timer.Stop()
	v.conns.keep(nil)
	v.changed.Broadcast()
}

func (v *volume) isClosed() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.closed
}

// close ends the replica as a crash would, and returns the pods that it has cost.
func (v *volume) close() []control.Pod {
	v.with(v.shut)
	v.mu.Lock()
	defer v.mu.Unlock()
	for v.working {
		v.changed.Wait()
	}
	_ = v.disk.Close() // what counts was synced
	return v.status.Killed
}
