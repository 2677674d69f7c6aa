package protocol

import (
	"slices"
	"testing"
	"time"
)

// busy makes a world in which all extents are dirty on a and b. Each operation of a disk takes up to 10 ms, and candidates wait for 1 ms.
func (w *world) busy(minInSync int) (a, b *host) {
	a, b, _ = w.calm(2, 0)
	r := *w.record()
	r.MinInSync = minInSync
	w.writeRecord(r)
	w.commit(a, 0, 2, 4, 6)
	w.config.MinDirty, w.config.MaxCompare, w.config.Window, w.config.Pace = 1, ms, 1, time.Second
	w.diskTime = 10 * ms
	return a, b
}

// tornBlackout leaves on each replica a write that the other lacks. If further is set, b has saved a higher Has.
func (w *world) tornBlackout(a, b *host, further bool) {
	w.write(a, 1)
	w.write(a, 7)
	w.sleep(100 * ms)
	if further {
		b.disk.durableState.Has = b.volume.state.Has
	} else {
		b.disk.durableState.Has = a.disk.durableState.Has
	}
	a.disk.durable[1], b.disk.durable[1] = a.disk.image[1], 0
	a.disk.durable[7], b.disk.durable[7] = 0, b.disk.image[7]
	w.blackout(nil)
	a.wants = false
	w.sleep(3 * time.Second)
}

func TestVolumeServesWhileItsReplicasAreCompared(t *testing.T) {
	for name, second := range map[string]func(w *world, a, b *host){
		"no second failure":    func(*world, *host, *host) {},
		"network cut":          func(w *world, _, b *host) { w.cutOff(b, 5*time.Second, false) },
		"other replica's node": func(w *world, _, b *host) { w.losePower(b, time.Second) },
		"primary's server":     func(w *world, a, _ *host) { w.kill(a, ms); w.sleep(2 * ms) },
		"second blackout": func(w *world, a, _ *host) {
			w.blackout(nil)
			w.move(a)
		},
		"primary's node": func(w *world, a, b *host) {
			w.losePower(a, 30*time.Second)
			w.take(b)
			w.sleep(20 * time.Second)
			w.expect(b.attachment == nil, "a partly compared replica has taken over")
			w.release(b)
			w.move(a)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, further := range []bool{false, true} {
				tell(t, func(w *world) {
					a, b := w.busy(0)
					w.tornBlackout(a, b, further)
					w.move(a)
					w.commit(a, 2)
					w.expect(slices.Equal(w.record().InSync, []CopyID{a.id}) && a.volume.Lacking() > 0, "the first commit came at %+v", w.record())
					second(w, a, b)
					w.commit(a, 4)
					w.finish(a)
				})
			}
		})
	}
}

func TestCandidateWaitsForTheComparison(t *testing.T) {
	for name, prepare := range map[string]func(w *world) (a, b *host){
		"minCopies needs the replica": func(w *world) (a, b *host) { return w.busy(2) },
		"it is nearly complete": func(w *world) (a, b *host) {
			a, b = w.busy(0)
			w.config.MinDirty = extents
			return a, b
		},
		"no pod waits": func(w *world) (a, b *host) {
			a, b = w.busy(0)
			w.config.MaxCompare = 0
			return a, b
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, further := range []bool{false, true} {
				tell(t, func(w *world) {
					a, b := prepare(w)
					w.tornBlackout(a, b, further)
					w.move(a)
					w.expect(w.counts.drops == 0 && w.counts.leftOut == 0 && a.disk.image == b.disk.image, "%+v", w.record())
				})
			}
		})
	}
}

// The disk of a has acknowledged a sync that it did not make.
func diskLiesBesideASurvivor(w *world) {
	a, b := w.busy(0)
	w.losePower(a, ms)
	a.wants = false
	a.disk.image[6], a.disk.durable[6] = 0, 0
	w.sleep(3 * time.Second)
	w.move(a)
	w.expect(a.disk.image == b.disk.image, "the write stays lost")
}

// The disk of a returns from a snapshot of its machine, and b has cleaned an extent since.
func oldDiskMeetsABlackout(w *world) {
	a, b := w.busy(0)
	old := a.disk
	w.commit(a, 7)
	w.sleep(6 * time.Second)
	w.blackout(nil)
	old.ops = a.disk.ops
	old.losePower()
	a.disk, a.wants = old, false
	w.sleep(3 * time.Second)
	w.move(a)
	w.expect(a.disk.image == b.disk.image, "the write stays lost")
}

// While b is down, a runs a server that notes no writes for a while.
func serverWithoutNotesRunsBetween(w *world) {
	a, b, _ := w.calm(2, 0)
	w.commit(a, 0)
	w.cutOff(b, hour, false)
	a.noNotes = true
	w.kill(a, ms)
	w.sleep(2 * ms)
	w.commit(a, 6)
	a.noNotes = false
	w.kill(a, ms)
	w.connect(a, b)
	w.sleep(2 * ms)
	w.finish(a)
}

// While the server of a is down, c reverts a write on b that only c lacks, and then fails.
func failedCandidateRunsBetween(w *world) {
	a, b, c := w.calm(3, 0)
	w.commit(a, 0)
	a.cutUntil[c.index] = w.now + 100*ms
	for _, block := range []int{2, 4} {
		w.write(a, block)
		w.sleep(10 * ms)
	}
	w.kill(a, 5*time.Second)
	w.take(c)
	w.await("c has read the record", func() bool { return c.volume.stage == promising })
	c.noRaft = hour
	w.await("c has changed b", func() bool { return c.volume.stage == claiming && b.disk.image[2] == 0 })
	w.losePower(c, hour)
	w.await("the attachment is thawed", func() bool { return a.attachment != nil && a.attachment.runs(w.now) })
	w.commit(a)
}

func TestRestartedPrimaryComparesOnlyRecentWrites(t *testing.T) {
	for name, c := range map[string]struct {
		prepare  func(w *world, a, b *host)
		compared int
	}{
		"both have every write": {func(*world, *host, *host) {}, 1},
		"the other replica lacks two": {func(w *world, a, b *host) {
			w.cutOff(b, 20*ms, false)
			w.hints = 0
			w.write(a, 1)
			w.write(a, 3)
			w.sleep(20 * ms)
		}, 2},
		"the other server has restarted too": {func(w *world, _, b *host) { w.kill(b, 1) }, extents},
		"the notes are lost":                 {func(_ *world, a, _ *host) { a.disk.recent = nil }, extents},
	} {
		t.Run(name, func(t *testing.T) {
			tell(t, func(w *world) {
				a, b, _ := w.calm(2, 0)
				for _, block := range []int{0, 2, 4, 6} {
					w.commit(a, block)
				}
				c.prepare(w, a, b)
				w.kill(a, ms)
				compared := w.countSent(MsgCompare)
				w.sleep(2 * ms)
				w.commit(a, 5)
				w.expect(*compared == c.compared && len(w.record().InSync) == 2, "%d extents are compared; %+v", *compared, w.record())
				w.finish(a)
			})
		})
	}
}
