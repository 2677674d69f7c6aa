package disk

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/protocol"
)

const (
	// regionSize is how many extents one save lets a resync write. It goes upward, so most cost none.
	regionSize = 16
	// maxLoose bounds those extents, and so what a sync has to write, and what is summed up after a crash.
	maxLoose = 16
	// maxEvicted bounds the extents that one save drops from the page cache. Only a recovery leaves more, and dropping those would delay a flush.
	maxEvicted = 2048
)

// Do carries out operations in their order. done is told how many further ones have ended, and the bytes of the last if that was a read. After an
// error the replica must not be used any more.
func (d *Disk) Do(ops []protocol.Op, done func(n int, data []byte)) error {
	told, savedUpTo, owed := 0, -1, false
	tell := func(upTo int, data []byte) {
		if upTo > told && !owed {
			done(upTo-told, data)
			told = upTo
		}
	}
	for i := range ops {
		var err error
		var data []byte
		switch op := &ops[i]; {
		case op.Kind == protocol.OpWrite:
			if err := d.write(op); err != nil {
				return err
			}
			continue
		case i <= savedUpTo:
			continue
		case op.Kind == protocol.OpSync && syncFollows(ops[i+1:]):
			tell(i, nil)
			owed = true
			continue
		}
		switch tell(i, nil); ops[i].Kind {
		case protocol.OpSync:
			err, owed = d.sync(), false
		case protocol.OpSave:
			savedUpTo = i + lastAddition(ops[i:])
			err = d.saveState(ops[savedUpTo].State, ops[i].Lazy)
		case protocol.OpRead:
			data, err = d.mended(ops[i].Extent)
		}
		if err != nil {
			return err
		}
		tell(i+1, data)
	}
	tell(len(ops), nil)
	if len(ops) > 0 && ops[len(ops)-1].Kind == protocol.OpWrite {
		// What an attachment's own cache lets go of is about to be flushed: the disk can begin while that wish is on its way. A failure stays for the
		// sync.
		_ = control(d.image, "write out", func(fd int) error { return unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE) })
	}
	return nil
}

// syncFollows reports whether only writes come before another sync, which then does for both.
func syncFollows(ops []protocol.Op) bool {
	i := slices.IndexFunc(ops, func(op protocol.Op) bool { return op.Kind != protocol.OpWrite })
	return i >= 0 && ops[i].Kind == protocol.OpSync
}

// lastAddition finds the last save that does for the first one too: all on the way only make further extents dirty, and that may be done early.
func lastAddition(ops []protocol.Op) (last int) {
	for i := 1; i < len(ops); i++ {
		before, next := &ops[last].State, &ops[i].State
		switch {
		case ops[i].Kind == protocol.OpWrite:
		case ops[i].Kind == protocol.OpSave && (ops[i].Lazy || !ops[0].Lazy) &&
			next.Promised == before.Promised && next.Has == before.Has && next.Resume == before.Resume &&
			len(next.Dirty) > len(before.Dirty) && extends(next.Dirty, before.Dirty):
			last = i
		default:
			return last
		}
	}
	return last
}

func (d *Disk) write(op *protocol.Op) error {
	if op.Offset%Block != 0 || len(op.Data)%Block != 0 {
		return fmt.Errorf("a write of %d bytes at %d is unaligned", len(op.Data), op.Offset)
	}
	if err := d.loosen(op.Extent); err != nil {
		return err
	}
	return d.patiently(func() error { return d.tryWrite(op) })
}

// tryWrite keeps the checksums true to the image even if it fails halfway, so that it can be repeated.
func (d *Disk) tryWrite(op *protocol.Op) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	e, err := d.load(op.Extent)
	if err != nil {
		return err
	}
	if e.version = op.Version; len(op.Data) == 0 {
		return nil
	}
	if err := d.recompute(op.Extent); err != nil {
		return err
	}
	for _, f := range d.fills {
		f.preserve(op.Extent)
	}
	data, isLiteral := splitTrailer(op.Data)
	var room [blocks]uint32
	sums := room[:len(data)/Block]
	first := int(op.Offset / Block)
	sumUp(sums, data)
	markers := markLiterals(sums, data, func(block int) bool { return !op.Copied || isLiteral(block) })
	if err := d.recordMarkers(op.Extent, first, sums, markers); err != nil {
		return err
	}
	e.unsynced, d.unsynced = true, true
	if protocol.IsHole(data) {
		return d.discard(op.Extent, e, first, len(sums))
	}
	if err := d.preallocate(op.Extent, e, len(data)); err != nil {
		return err
	}
	n, err := pwrite(d.image, data, offsetOf(op.Extent)+int64(op.Offset))
	copy(e.sums[first:], sums[:n/Block])
	return err
}

// pwrite is WriteAt, which also counts the bytes of a write that ends in an error.
func pwrite(file *os.File, data []byte, at int64) (written int, err error) {
	err = control(file, "write", func(fd int) error {
		for written < len(data) {
			n, err := unix.Pwrite(fd, data[written:], at+int64(written))
			if err != nil {
				return err
			}
			written += n
		}
		return nil
	})
	return written, err
}

// patiently writes, and waits for free space if there is none. The caller must not hold d.mu: reads and closing go on meanwhile.
func (d *Disk) patiently(write func() error) error {
	err := write()
	if isFull(err) && d.AwaitSpace != nil {
		d.AwaitSpace(func() bool {
			err = write()
			return isFull(err)
		})
	}
	return err
}

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// load opens an extent for writing. The caller has the lock.
func (d *Disk) load(x protocol.Extent) (*extent, error) {
	if e := d.open[x]; e != nil {
		return e, nil
	}
	e := &extent{}
	if err := d.index.sums(e.sums[:], x, 0); err != nil {
		return nil, err
	}
	d.open[x] = e
	return e, nil
}

// loosen has the state say that an extent's sums may be old, unless it does.
func (d *Disk) loosen(x protocol.Extent) error {
	d.mu.Lock()
	dirty, named := d.dirty.Has(x), slices.Contains(d.saved.Loose, x/regionSize)
	crowded := len(d.open) >= len(d.saved.Dirty)+maxLoose || !named && len(d.saved.Loose) >= maxLoose/2
	d.mu.Unlock()
	if dirty || named && !crowded {
		return nil
	}
	if crowded {
		if err := d.settle(d.dirty, false); err != nil {
			return err
		}
	}
	return d.save(func(s *Saved) { s.Loose = append(slices.Clip(s.Loose), x/regionSize) })
}

func (d *Disk) sync() error {
	if err := d.syncImage(); err != nil {
		return err
	}
	return d.settle(d.dirty, false)
}

func (d *Disk) syncImage() error {
	d.mu.Lock()
	needed := d.unsynced
	d.unsynced = false
	preallocated := d.preallocated
	d.preallocated = nil
	for _, e := range d.open {
		e.unsynced = false
	}
	d.mu.Unlock()
	if !needed {
		return nil
	}
	if err := fdatasync(d.image); err != nil {
		return err
	}
	// The page cache keeps the zeros in one large folio. Each later write of a block would dirty all of it, and each sync would scan all of it.
	d.evict(preallocated)
	return nil
}

func (d *Disk) saveState(state protocol.State, lazy bool) error {
	saved := d.Saved()
	dirty := d.dirty
	var added []protocol.Extent
	if len(saved.Loose) == 0 && extends(state.Dirty, saved.Dirty) { // every open extent stays dirty
		added = state.Dirty[len(saved.Dirty):]
	} else {
		dirty = protocol.NewExtentSet(state.Dirty)
		if err := d.settle(dirty, lazy); err != nil {
			return err
		}
	}
	change := func(s *Saved) {
		d.dirty = dirty
		for _, x := range added {
			d.dirty.Add(x)
		}
		s.Promised, s.Has, s.Dirty, s.Resume = state.Promised, state.Has, state.Dirty, state.Resume
	}
	if lazy {
		return d.saveLazily(state.Dirty, change)
	}
	return d.save(change)
}

// settle makes blocks, sums and versions of all open extents durable but for the dirty ones, and forgets them. If lazy, it leaves the
// sync of the index to the save that takes the extents off the durable dirty list.
func (d *Disk) settle(dirty protocol.ExtentSet, lazy bool) error {
	var clean []protocol.Extent
	unsynced := false
	d.mu.Lock()
	lazy = lazy && len(d.saved.Loose) == 0 // those are on no dirty list
	for x, e := range d.open {
		if !dirty.Has(x) {
			clean, unsynced = append(clean, x), unsynced || e.unsynced
		}
	}
	d.mu.Unlock()
	if len(clean) == 0 {
		return nil
	}
	if unsynced {
		if err := d.syncImage(); err != nil {
			return err
		}
	}
	if err := d.close(clean); err != nil {
		return err
	}
	d.evict(clean[:min(len(clean), maxEvicted)]) // the attachment has a cache of its own
	if lazy {
		return nil
	}
	if err := d.index.sync(); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if dirty.Within(d.dirty) {
		d.saved.Loose = nil // with the next save. Not while an extent is on its way from loose to dirty
	}
	return nil
}

func (d *Disk) close(extents []protocol.Extent) error {
	return d.patiently(func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		for ; len(extents) > 0; extents = extents[1:] {
			x := extents[0]
			if err := d.freeDiscarded(x, d.open[x]); err != nil {
				return err
			}
			if err := d.index.put(x, d.open[x]); err != nil {
				return err
			}
			delete(d.open, x)
		}
		return nil
	})
}
