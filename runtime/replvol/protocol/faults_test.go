package protocol

import (
	"slices"
	"time"
)

// faultProfile sets the faults and latencies of a run. Each run disables some kinds of faults, so that they do not mask the others.
// A rate of n means one in n; zero means never.
type faultProfile struct {
	// breaksLeases violates the assumptions of leases: clocks run at any rate, and attachments do not freeze. Data must still be safe.
	breaksLeases bool

	latency, diskTime, watchLag, think time.Duration
	byteTime                           time.Duration // of a slow link
	lazyDisks                          bool          // use all the freedom that Op.Lazy gives
	intents                            IntentConfig  // if set, lazy disks use the real write-intent set instead
	loss, delay, stall, raftTrouble    int
	hints                              int // rate at which a lost message is reported through Unreachable
	flushEvery, faultEvery             int
	ambush                             int  // rate at which a step of an election or resync is followed by a fault
	rivals                             bool // all hosts want the volume all the time
	faults                             uint // a bit for each enabled element of faults
}

func (w *world) chooseFaultProfile() {
	d := &w.dice
	w.faultProfile = faultProfile{
		breaksLeases: w.oneIn(3),
		latency:      pick(d, ms, ms, 10*ms, 60*ms), diskTime: pick(d, ms/4, ms, 10*ms), watchLag: pick(d, 0, 0, 3000*ms),
		think: pick(d, ms, 10*ms, 300*ms),
		loss:  pick(d, 0, 0, 100, 25), delay: pick(d, 0, 200, 40), stall: pick(d, 0, 0, 100), raftTrouble: pick(d, 0, 12, 4),
		flushEvery: pick(d, 2, 3, 8), faultEvery: pick(d, 15, 40, 80), ambush: pick(d, 0, 3, 8), hints: pick(d, 0, 1, 3), rivals: w.oneIn(3),
	}
	w.byteTime, w.lazyDisks = pick(d, 0, 0, 0, 0, 0, 100*ms), !w.oneIn(3)
	if w.lazyDisks && w.oneIn(2) {
		w.intents = IntentConfig{
			Region: pick[Extent](d, 1, 1, 3), Few: pick(d, 1, 2), Group: 2, Many: pick(d, 2, 4), Backoff: pick(d, 50*ms, 5000*ms),
			Idle: pick(d, 10*ms, 300*ms, 5000*ms),
		}
	}
	w.config.MinDirty = 1 + w.below(w.config.MaxDirty)
	w.config.MaxCompare, w.notes = pick(d, 0, 1, 5*ms, 300*ms), pick(d, 1, 2, 64, 64)
	w.record().MinInSync = pick(d, 0, 0, 0, 2)
	for range 2 { // enables each fault with probability 3/4
		w.faults |= uint(w.below(1 << len(faults)))
	}
	w.faults |= 1 << w.below(len(faults))
	for i := range w.hosts {
		w.hosts[i].noNotes = w.oneIn(4)
		w.hosts[i].rate = pick[time.Duration](d, 90, 110)
		if w.breaksLeases {
			w.hosts[i].rate = pick[time.Duration](d, 30, 100, 400)
		}
	}
}

// faultDuration returns a random duration: shorter than any timeout, about as long as one, or longer than a lease.
func (w *world) faultDuration() time.Duration {
	return w.upTo(pick(&w.dice, 10*ms, 400*ms, 1500*ms, 4000*ms))
}

func (w *world) opTime() time.Duration {
	if w.oneIn(w.stall) {
		return w.faultDuration()
	}
	return w.upTo(w.diskTime)
}

func (w *world) raftTime() time.Duration {
	if w.oneIn(w.raftTrouble) {
		return w.faultDuration()
	}
	return w.upTo(2 * w.latency)
}

var faults = [...]struct {
	name        string
	injectFault func(*world, *host)
}{
	{"loses its power", func(w *world, h *host) { w.losePower(h, w.faultDuration()) }},
	{"loses its power briefly", func(w *world, h *host) { w.losePower(h, w.upTo(5*ms)) }},
	{"and all others lose their power", (*world).blackout},
	{"has its program killed briefly", func(w *world, h *host) { w.kill(h, w.upTo(5*ms)) }},
	{"has its program killed", func(w *world, h *host) { w.kill(h, w.faultDuration()) }},
	{"has its program and attachment killed", func(w *world, h *host) { w.endAttachment(h); w.kill(h, w.upTo(5*ms)) }},
	{"is cut off", func(w *world, h *host) { w.cutOff(h, 1000*ms+w.faultDuration(), false) }},
	{"is cut off from raft too", func(w *world, h *host) { w.cutOff(h, 2000*ms+w.faultDuration(), true) }},
	{"loses a line", (*world).cutLine},
	{"loses raft", func(w *world, h *host) { h.noRaft = w.now + w.faultDuration() }},
	{"wants the volume", (*world).take},
	{"and all others want the volume", (*world).allTake},
	{"gives the volume up", (*world).release},
	{"is to be replaced", (*world).replace},
	{"is given up for its disk", (*world).giveUp},
	{"loses or regains its notes", (*world).toggleNotes},
}

func (w *world) injectFault() {
	n, h := w.below(len(faults)), &w.hosts[w.below(len(w.hosts))]
	if w.newest != nil && w.oneIn(4) {
		h = &w.hosts[w.newest.host]
	}
	for w.faults&(1<<n) == 0 {
		n = w.below(len(faults))
	}
	if w.trace != nil {
		w.trace("%12s copy %d %s", w.now, h.id, faults[n].name)
	}
	w.counts.faults++
	faults[n].injectFault(w, h)
}

// kill crashes a host's volume server. The page cache survives, and so does an attachment, which the supervisor freezes.
func (w *world) kill(h *host, restartIn time.Duration) {
	if h.attachment != nil {
		w.stop(h)
		if h.attachment.released {
			h.attachment = nil
		}
	}
	h.life++
	h.disk.crashServer(w.lazyDisks && w.oneIn(2))
	h.volume, h.wake, h.wakeLocal, h.disk.ops = nil, Never, Never, queue[Op]{items: h.disk.ops.items[:0]}
	w.schedule(restartIn, starts, h, 0)
}

func (w *world) endAttachment(h *host) {
	if h.attachment != nil {
		h.attachment.stopsAt = min(h.attachment.stopsAt, w.now)
		h.attachment, h.wants = nil, w.oneIn(2)
	}
}

func (w *world) losePower(h *host, restartIn time.Duration) {
	w.endAttachment(h)
	w.kill(h, restartIn)
	h.disk.losePower()
}

func (w *world) blackout(*host) {
	for i := range w.hosts {
		w.losePower(&w.hosts[i], w.upTo(5*ms))
	}
}

func (w *world) cutOff(h *host, length time.Duration, fromRaft bool) {
	for i := range w.hosts {
		h.cutUntil[i], w.hosts[i].cutUntil[h.index] = w.now+length, w.now+length
	}
	if fromRaft {
		h.noRaft = w.now + length
	}
}

func (w *world) cutLine(h *host) {
	other := &w.hosts[(h.index+1+w.below(len(w.hosts)-1))%len(w.hosts)]
	h.cutUntil[other.index] = w.now + 2*w.faultDuration()
	if w.oneIn(2) {
		other.cutUntil[h.index] = h.cutUntil[other.index]
	}
}

func (w *world) allTake(*host) {
	for i := range w.hosts {
		w.take(&w.hosts[i])
	}
}

// replace removes an in-sync replica from Copies, and sometimes from InSync too. It replaces an out-of-sync replica by a new one on
// a wiped disk.
func (w *world) replace(h *host) {
	r := *w.record()
	r.Copies = slices.DeleteFunc(slices.Clone(r.Copies), func(id CopyID) bool { return id == h.id })
	if !r.inSync(h.id) {
		w.losePower(h, w.upTo(10*ms))
		h.id, h.disk = h.id+3, disk{ops: h.disk.ops}
		r.Copies = append(r.Copies, h.id)
		w.counts.replaced++
	} else if len(r.InSync) > 1 && r.Primary != 0 && r.Primary != h.id && h.attachment == nil && w.oneIn(2) {
		r.InSync = slices.DeleteFunc(slices.Clone(r.InSync), func(id CopyID) bool { return id == h.id })
	}
	w.writeRecord(r)
}

// giveUp removes a replica from the record, even a primary whose attachment runs, as its peer does for a full or hung disk. The
// server learns of that later.
func (w *world) giveUp(h *host) {
	r, isOwn := *w.record(), func(id CopyID) bool { return id == h.id }
	r.InSync, r.Copies = slices.DeleteFunc(slices.Clone(r.InSync), isOwn), slices.DeleteFunc(slices.Clone(r.Copies), isOwn)
	if len(r.InSync) == 0 {
		return
	}
	if r.Primary == h.id {
		r.Primary = 0
	}
	w.writeRecord(r)
	w.schedule(w.faultDuration(), givenUp, h, 0)
}

// closeAndRetry follows giveUp: the replica is closed, and is used again with the same ID once its disk has recovered.
func (w *world) closeAndRetry(h *host) {
	w.endAttachment(h)
	w.kill(h, w.upTo(10*ms))
	if r := *w.record(); !slices.Contains(r.Copies, h.id) {
		r.Copies = append(slices.Clip(r.Copies), h.id)
		w.writeRecord(r)
	}
}

// toggleNotes replaces a server that notes its writes by one that cannot, or the reverse.
func (w *world) toggleNotes(h *host) {
	w.kill(h, w.upTo(5*ms))
	h.noNotes = !h.noNotes
}

// operate stands in for Kubernetes: if no attachment runs, it schedules a pod on a host with a replica, usually an in-sync one.
func (w *world) operate() {
	if w.faultEvery == 0 {
		return
	}
	w.schedule(w.upTo(800*ms), operatorLooks, &w.hosts[0], 0)
	switch {
	case w.rivals:
		w.allTake(nil)
	case w.newest == nil || !w.newest.runs(w.now):
		h := w.hostOf(pick(&w.dice, w.record().InSync...))
		w.take(h)
	}
}
