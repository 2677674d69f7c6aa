package protocol

import (
	"slices"
	"time"
)

// disk holds a replica. What was written since the last sync may be lost, each block and each version by itself.
type disk struct {
	ops      queue[Op]
	syncTime time.Duration // on top of the weather's
	state    State
	image    [blocks]byte
	versions [extents]Version

	// What a loss of power would leave: each of the values since the last sync is as likely as any other.
	durableState    State
	durable         [blocks]byte
	durableVersions [extents]Version
	unsynced        [blocks]uint8 // writes
	unsyncedStamps  [extents]uint8
	lowest          [blocks]byte // of all those values

	// What a lazy save leaves in the page cache, which survives the program: the versions of the extents that it has marked clean.
	cached   [extents]Version
	isCached [extents]bool

	// What survives the program with its cache. A server of version 0.5 leaves the recent writes as they are.
	exact  bool
	recent []RecentWrite

	intents *IntentSet // nil unless the run uses the real one
}

// finishOp carries out the oldest operation, and returns what it has read.
func (w *world) finishOp(h *host) (data []byte) {
	d := &h.disk
	switch op := d.ops.first(); op.Kind {
	case OpWrite:
		for i, value := range op.Data {
			b := int(op.Extent)*extentSize + int(op.Offset) + i
			d.image[b], d.lowest[b] = value, min(d.lowest[b], value)
			if d.unsynced[b]++; w.oneIn(int(d.unsynced[b]) + 1) {
				d.durable[b] = value
			}
			if value < w.acknowledged[b] {
				w.checkAcknowledged()
			}
		}
		d.versions[op.Extent] = op.Version
		if d.unsyncedStamps[op.Extent]++; w.oneIn(int(d.unsyncedStamps[op.Extent]) + 1) {
			d.durableVersions[op.Extent] = op.Version
		}
	case OpRead:
		data = append(data, d.image[op.Extent*extentSize:][:extentSize]...)
	case OpSync:
		d.sync()
		for b, value := range d.durable {
			h.peak[b] = max(h.peak[b], value)
		}
	case OpSave:
		w.save(h, op)
	}
	if d.ops.pop(); !d.ops.empty() {
		w.beginOp(h)
	}
	return data
}

// save keeps rule 26, and no more: after a lazy save the durable state is an older one with further dirty extents.
func (w *world) save(h *host, op *Op) {
	d := &h.disk
	for _, x := range d.state.Dirty {
		if !slices.Contains(op.State.Dirty, x) {
			d.cached[x], d.isCached[x] = d.versions[x], true
		}
	}
	d.state = op.State
	if d.intents != nil {
		w.saveWithIntents(h, op)
		return
	}
	if op.Lazy && w.lazyDisks && !w.oneIn(8) {
		for x := range Extent(extents) {
			if !slices.Contains(d.durableState.Dirty, x) && (slices.Contains(op.State.Dirty, x) || w.oneIn(8)) {
				d.durableState.Dirty = append(slices.Clip(d.durableState.Dirty), x)
			}
		}
		return
	}
	d.syncIndex()
	d.durableState = op.State
}

// saveWithIntents does what package disk does. That also saves durably for reasons of its own.
func (w *world) saveWithIntents(h *host, op *Op) {
	d := &h.disk
	if op.Lazy && d.intents.Update(w.clock(h), op.State.Dirty) && !w.oneIn(16) {
		w.counts.coveredSaves++
		return
	}
	list, drops := d.intents.Next(op.State.Dirty, extents)
	if drops {
		d.syncIndex()
	}
	d.durableState = op.State
	d.durableState.Dirty = list
	d.intents.Saved(list)
}

func (d *disk) syncIndex() {
	for x := range Extent(extents) {
		if d.isCached[x] {
			d.durableVersions[x], d.unsyncedStamps[x], d.isCached[x] = d.cached[x], 0, false
		}
	}
}

func (w *world) beginOp(h *host) {
	in := w.opTime()
	if h.disk.ops.first().Kind == OpSync {
		in += h.disk.syncTime
	}
	w.schedule(in, diskDone, h, 0)
}

func (d *disk) sync() {
	d.durable, d.lowest, d.unsynced = d.image, d.image, [blocks]uint8{}
	for x := range Extent(extents) {
		switch {
		case slices.Contains(d.state.Dirty, x):
		case slices.Contains(d.durableState.Dirty, x):
			d.cached[x], d.isCached[x] = d.versions[x], true
		default:
			d.durableVersions[x], d.unsyncedStamps[x] = d.versions[x], 0
		}
	}
}

// loseProgram loses the versions that were in its memory, and without the cache also what only lazy saves have recorded.
func (d *disk) loseProgram(keepCache bool) {
	d.versions, d.unsyncedStamps = d.durableVersions, [extents]uint8{}
	if d.exact = keepCache; !keepCache {
		d.state, d.isCached = d.durableState, [extents]bool{}
	}
	for x, is := range d.isCached {
		if is {
			d.versions[x] = d.cached[x]
		}
	}
}

func (d *disk) losePower() {
	d.loseProgram(false)
	d.image, d.recent = d.durable, nil
	d.sync()
}
