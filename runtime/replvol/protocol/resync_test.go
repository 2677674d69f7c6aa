package protocol

import (
	"testing"
	"time"
)

func tell(t *testing.T, story func(*world)) {
	t.Helper()
	w := &world{counts: &counts{}}
	if *runs == 1 {
		w.trace = t.Logf
	}
	story(w)
	if w.failure != "" {
		t.Error(w.failure)
	}
}

// rebuild starts to rebuild b from a, which has written all extents, at one extent a second.
func (w *world) rebuild() (a, b *host) {
	a, b, _ = w.calm(2, 0)
	a.volume.config.Pace, a.volume.config.CheckpointEvery = time.Second, 500*ms
	w.commit(a, 0, 2, 4, 6)
	w.sleep(6 * time.Second)
	w.replace(b)
	w.awaitInSync(1)
	w.replace(b)
	return a, b
}

func (w *world) finish(primary *host) {
	w.awaitInSync(2)
	w.handOver(primary)
	w.sleep(time.Second)
	w.checkEqual()
}

func TestRebuildResumes(t *testing.T) {
	for name, interrupt := range map[string]func(w *world, a, b *host){
		"network cut":        func(w *world, _, b *host) { w.cutOff(b, 5*time.Second, false) },
		"target loses power": func(w *world, _, b *host) { w.losePower(b, time.Second) },
		"source restarts":    func(w *world, a, _ *host) { w.kill(a, ms) },
	} {
		t.Run(name, func(t *testing.T) {
			tell(t, func(w *world) {
				a, b := w.rebuild()
				w.await("three extents are saved", func() bool { return b.disk.durableState.Resume.Below == 3 })
				interrupt(w, a, b)
				w.sleep(10 * ms)
				sent := w.countSent(MsgExtent)
				w.commit(a, 1) // below the checkpoint
				w.finish(a)
				w.expect(*sent <= 2, "%d extents are sent again", *sent)
			})
		})
	}
}

// The outdated replica has, below its checkpoint, a write that the next primary lacks. The write's version is lost, so the extent looks committed.
func resyncResumesPastATornExtent(w *world) {
	a, b, c := w.calm(3, 0)
	a.volume.config.Pace, a.volume.config.CheckpointEvery, a.volume.config.CleanAfter = time.Second, 500*ms, 20*ms
	w.cutOff(b, 3*time.Second, false)
	w.commit(a, 0, 2, 4, 6)
	w.await("two extents are saved", func() bool { return b.disk.durableState.Resume.Below == 2 })
	committed := b.disk.versions[1]
	a.cutUntil[c.index], a.noRaft, a.volume.follower(b.id).readAt = hour, hour, hour
	w.write(a, 3)
	w.sleep(10 * ms)
	w.kill(b, ms)
	b.disk.versions[1] = committed
	w.await("the next session has begun", func() bool { return b.volume != nil && b.volume.session.serial != 0 })
	w.sleep(10 * ms)
	a.volume.settle(a.volume.commit)
	w.drive(a)
	w.sleep(10 * ms)
	w.losePower(a, hour)
	w.move(c)
	w.awaitInSync(2)
	w.handOver(c)
	w.move(b)
}

func TestResyncSendsOnlyDirtyExtentsThatDiffer(t *testing.T) {
	tell(t, func(w *world) {
		a, b, _ := w.calm(2, 0)
		a.noNotes = true // otherwise only the last writes would be compared
		w.commit(a, 0, 2, 4, 6)
		w.cutOff(b, 100*ms, false)
		w.write(a, 1)
		w.sleep(10 * ms)
		w.kill(a, 200*ms)
		sent := w.countSent(MsgExtent, MsgFetched)
		w.sleep(time.Second)
		w.finish(a)
		w.expect(*sent <= 1 && w.counts.sent[MsgMatched] >= 3, "%d extents are sent, and %d found equal", *sent, w.counts.sent[MsgMatched])
	})
}

// The backlog takes eight times the timeout to send.
func TestSlowLinkSlowsWritesAndKeepsLeaseAndReplica(t *testing.T) {
	tell(t, func(w *world) {
		a, _, _ := w.calm(2, 0)
		a.volume.config.Backlog, w.byteTime = 64, 125*ms
		revision := w.record().Revision
		for range 25 {
			for b := range blocks {
				w.write(a, b)
			}
			w.await("writes are answered", func() bool { return !a.attachment.busy() })
		}
		took := w.commit(a)
		w.expect(w.counts.events[Freeze] == 0 && w.record().Revision == revision, "%+v, %+v", w.counts, w.record())
		w.expect(took < time.Second, "a commit waits %s behind bulk writes", took)
		w.byteTime = 0
		for range 3 {
			w.commit(a, 0, 1, 2, 3, 4, 5, 6, 7)
		}
		w.expect(a.volume.backlog() >= 32, "the backlog stays at %d", a.volume.backlog())
	})
}

func TestMinInSyncPausesWrites(t *testing.T) {
	tell(t, func(w *world) {
		a, b, _ := w.calm(2, 0)
		r := *w.record()
		r.MinInSync = 2
		w.writeRecord(r)
		w.commit(a, 0)
		w.cutOff(b, 10*time.Second, false)
		took := w.commit(a, 1)
		w.expect(took > 10*time.Second && len(w.attachments) == 1, "a commit took %s", took)

		w.cutOff(b, hour, false)
		w.awaitInSync(1)
		w.sleep(10 * ms)
		w.write(a, 2)
		w.sleep(time.Minute)
		w.expect(a.attachment.busy() && a.disk.image[2] == 0, "a write is applied on one replica")
		r = *w.record()
		r.MinInSync = 1
		w.writeRecord(r)
		w.commit(a)
	})
}

func TestMinInSyncEndsProbation(t *testing.T) {
	tell(t, func(w *world) {
		a, b, _ := w.calm(2, 0)
		a.volume.config.Probation, b.disk.syncTime = time.Minute, 5*time.Second
		for range 30 {
			w.commit(a, 0)
			w.sleep(time.Second)
		}
		b.disk.syncTime = 0
		w.sleep(15 * time.Second)
		w.expect(len(w.record().InSync) == 1, "no probation")
		r := *w.record()
		r.MinInSync = 2
		w.writeRecord(r)
		w.sleep(time.Second)
		took := w.commit(a, 1)
		w.expect(took < 5*time.Second && len(w.record().InSync) == 2, "a commit took %s with %+v", took, w.record())
	})
}
