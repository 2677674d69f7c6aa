package protocol

import (
	"slices"
	"time"
)

// disk simulates a replica's disk. A power loss may drop each unsynced block and each unsynced version independently.
type disk struct {
	ops      queue[Op]
	syncTime time.Duration // added to the run's disk latency
	state    State
	image    [blocks]byte
	versions [extents]Version

	// The state after a power loss: each value written since the last sync is equally likely to survive.
	durableState    State
	durable         [blocks]byte
	durableVersions [extents]Version
	unsynced        [blocks]uint8 // writes
	unsyncedStamps  [extents]uint8
	lowest          [blocks]byte // of all those values

	// The versions of extents that a lazy save has marked clean. They are in the page cache, which survives a crash of the server.
	cached   [extents]Version
	isCached [extents]bool

	// The state cache, which survives a crash of the server. A server that takes no notes leaves the recent writes unchanged.
	exact  bool
	recent []RecentWrite

	intents *IntentSet // nil unless the run uses the real one
}

// finishOp executes the oldest operation, and returns the data of a read.
func (w *world) finishOp(h *host) (data []byte) {
	d := &h.disk
	switch op := d.ops.first(); op.Kind {
	case OpWrite:
		for i, value := range op.Data {
			b := int(op.Extent)*extentSize + int(op.Offset) + i
			d.image[b], d.lowest[b] = value, min(d.lowest[b], value)
			d.unsynced[b]++
			if w.oneIn(int(d.unsynced[b]) + 1) {
				d.durable[b] = value
			}
			if value < w.acknowledged[b] {
				w.checkAcknowledged()
			}
		}
		d.versions[op.Extent] = op.Version
		d.unsyncedStamps[op.Extent]++
		if w.oneIn(int(d.unsyncedStamps[op.Extent]) + 1) {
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
	d.ops.pop()
	if !d.ops.empty() {
		w.beginOp(h)
	}
	return data
}

// save gives only the guarantee of rule 26: after a lazy save the durable state is an older one with more dirty extents.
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

// saveWithIntents saves like package disk, which sometimes also saves durably for other reasons.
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

// crashServer drops the versions that were in the server's memory. Without keepCache, it also drops the effects of lazy saves.
func (d *disk) crashServer(keepCache bool) {
	d.versions, d.unsyncedStamps = d.durableVersions, [extents]uint8{}
	d.exact = keepCache
	if !keepCache {
		d.state, d.isCached = d.durableState, [extents]bool{}
	}
	for x, is := range d.isCached {
		if is {
			d.versions[x] = d.cached[x]
		}
	}
}

func (d *disk) losePower() {
	d.crashServer(false)
	d.image, d.recent = d.durable, nil
	d.sync()
}
