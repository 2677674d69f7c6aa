package disk

import (
	"slices"

	"shoal/runtime/replvol/protocol"
)

// fewStale is the most stale extents that Open recomputes at once. With more, it defers all of them.
const fewStale = protocol.DefaultMinDirty

// staleSums are the extents that were being written at a crash, and whose checksums have not been recomputed. That takes reading up to the whole
// write-intent set, so it is done at an extent's first use, and in the background.
//
// Such an extent may be marked clean meanwhile. The durable state therefore lists its region as loose, so that its checksums
// are recomputed after a further crash.
type staleSums struct {
	// Under Disk.mu.
	extents protocol.ExtentSet
	inIndex bool // the index has got recomputed checksums since the last durable save

	// Under Disk.saving.
	unlisted bool // the durable state lacks the regions, so the next save must not be lazy
}

func (s *staleSums) add(x protocol.Extent) {
	s.extents.Add(x)
	s.unlisted = true
}

// nextLoose returns the loose regions for a durable save, and whether the index must be synced before it.
func (s *staleSums) nextLoose(loose []protocol.Extent) (regions []protocol.Extent, syncIndex bool) {
	regions = slices.Clone(loose)
	for x := range s.extents.All() {
		if len(regions) == 0 || regions[len(regions)-1] != x/regionSize {
			regions = append(regions, x/regionSize)
		}
	}
	slices.Sort(regions)
	syncIndex = s.inIndex
	s.inIndex = false
	return slices.Compact(regions), syncIndex
}

// recomputeFew recomputes the checksums at once if few are stale. That avoids loose regions, in which a further crash would hide
// corruption of the neighbouring extents.
func (d *Disk) recomputeFew() error {
	stale := slices.Collect(d.stale.extents.All())
	if len(stale) > fewStale {
		return nil
	}
	for _, x := range stale {
		if _, _, err := d.readStale(x); err != nil {
			return err
		}
	}
	d.stale = staleSums{}
	return nil
}

// Recompute replaces the checksums that a crash has left stale. It calls pause after each extent that it had to read; returning
// false cancels the work.
func (d *Disk) Recompute(pause func() bool) error {
	d.mu.Lock()
	stale := slices.Collect(d.stale.extents.All())
	d.mu.Unlock()
	if len(stale) == 0 {
		return nil
	}
	for _, x := range stale {
		data, _, err := d.readStale(x)
		if err != nil || data != nil && !pause() {
			return err
		}
	}
	return d.save(func(*Saved) {})
}

// readStale recomputes an extent's checksums, and returns its data and lost blocks. It returns no data if the checksums are not stale.
func (d *Disk) readStale(x protocol.Extent) (data []byte, lost []int, err error) {
	d.mu.Lock()
	isStale := d.stale.extents.Has(x)
	file := d.direct
	if file == nil || d.open[x] != nil {
		file = d.image
	}
	d.mu.Unlock()
	if !isStale {
		return nil, nil, nil
	}
	data = Buffer(extentSize)
	if _, err := file.ReadAt(data, offsetOf(x)); err != nil {
		return nil, nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.stale.extents.Has(x) { // a write may have overlapped the read
		return nil, nil, nil
	}
	lost, err = d.replaceSums(x, data)
	return data, lost, err
}

// recompute must precede any use of an extent's checksums, and any change of its content. The caller has the lock.
func (d *Disk) recompute(x protocol.Extent) error {
	if !d.stale.extents.Has(x) {
		return nil
	}
	data := make([]byte, extentSize)
	if _, err := d.image.ReadAt(data, offsetOf(x)); err != nil {
		return err
	}
	d.evict([]protocol.Extent{x}) // a small write would dirty the large folios of this read
	_, err := d.replaceSums(x, data)
	return err
}

func (d *Disk) replaceSums(x protocol.Extent, data []byte) (lost []int, err error) {
	var indexed, sums [blocks]uint32
	if err := d.index.sums(indexed[:], x, 0); err != nil {
		return nil, err
	}
	computeSums(sums[:], data)
	markers := markLiterals(sums[:], data, func(block int) bool { return indexed[block] != lostSum })
	if e := d.open[x]; e != nil {
		e.sums = sums
	} else {
		if err := d.index.putSums(x, 0, sums[:]); err != nil {
			return nil, err
		}
		d.stale.inIndex = true
	}
	d.stale.extents.Remove(x)
	return slices.DeleteFunc(markers, func(block int) bool { return sums[block] != lostSum }), nil
}
