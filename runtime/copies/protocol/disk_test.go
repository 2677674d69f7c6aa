package protocol

// disk holds a copy. What was written since the last sync may be lost, each block and each version by itself.
type disk struct {
	ops      queue[Op]
	state    State
	image    [blocks]byte
	versions [extents]Version

	// What a loss of power would leave: each of the values since the last sync is as likely as any other.
	durable         [blocks]byte
	durableVersions [extents]Version
	unsynced        [blocks]uint8 // writes
	unsyncedStamps  [extents]uint8
	lowest          [blocks]byte // of all those values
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
	case OpSave:
		d.state = op.State
	}
	if d.ops.pop(); !d.ops.empty() {
		w.schedule(w.opTime(), diskDone, h, 0)
	}
	return data
}

func (d *disk) sync() {
	d.durable, d.lowest, d.durableVersions = d.image, d.image, d.versions
	d.unsynced, d.unsyncedStamps = [blocks]uint8{}, [extents]uint8{}
}

func (d *disk) losePower() {
	d.image, d.versions = d.durable, d.durableVersions
	d.sync()
}
