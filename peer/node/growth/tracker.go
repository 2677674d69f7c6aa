package growth

import (
	"math"

	"shoal/internal/diskspace"
)

// resource is what a disk can run out of.
type resource int

const (
	space resource = iota
	inodes
)

// amount has a number for each resource.
type amount [2]int64

const (
	// Writers are paused below inodePause percent of free inodes, which is two above the default threshold of evictions.
	inodePause = 7
	// A volume may take this fraction of what is left, if that is less than half a step.
	lastShare = 16
)

// disk is one measurement of the disk, with its marks. A file system that does not count inodes has zeros for them.
type disk struct{ size, free, pause, resume amount }

func newDisk(usage diskspace.Usage, marks diskspace.Marks) disk {
	return disk{
		size: amount{usage.Size, usage.Inodes}, free: amount{usage.Free, usage.InodesFree},
		pause: amount{marks.Pause, usage.Inodes / 100 * inodePause}, resume: amount{marks.Resume, usage.Inodes / 100 * (inodePause + 1)},
	}
}

func (d disk) short(r resource) bool { return d.free[r] < d.pause[r] }

// step is the distance between the two marks.
func (d disk) step(r resource) int64 { return d.resume[r] - d.pause[r] }

// allowance is how much a volume may grow while the disk is short. So a database beside the culprit keeps running.
func (d disk) allowance(r resource) int64 { return max(min(d.step(r)/2, d.free[r]/lastShare), 1) }

// peak is the most that was free since a measurement began. The zero value is not valid; see never.
type peak amount

var never = peak{math.MaxInt64, math.MaxInt64}

// due notes the free space, and reports whether the disk has lost enough for another measurement. A disk that is far from short needs none,
// and neither does one that does not fill, however full it is.
func (p *peak) due(d disk) (due bool) {
	for r, free := range d.free {
		p[r] = max(p[r], free)
		due = due || free < 2*d.pause[r] && p[r]-free > max(d.allowance(resource(r))/2, (free-d.pause[r])/2)
	}
	return due
}

// tracker follows the size of one volume, and decides whether the volume fills the disk. PURE.
type tracker struct {
	peak peak
	// size is from the last measurement. base is the size when the disk became short, or when the volume was last blamed.
	size, base amount
	measured   bool
	// begun is the disk at the start of the running measurement, or nil.
	begun *disk
}

func newTracker() *tracker { return &tracker{peak: never} }

// begin reports whether a measurement must start now.
func (t *tracker) begin(d disk) bool {
	if !t.peak.due(d) || t.begun != nil {
		return false
	}
	t.peak, t.begun = peak(d.free), &d
	return true
}

// end takes the result of the measurement, and reports whether the volume has used up its allowance of a resource.
func (t *tracker) end(size amount, d disk) (of resource, blamed bool) {
	for _, r := range []resource{inodes, space} {
		if !t.measured || !t.begun.short(r) || size[r] < t.base[r] {
			t.base[r] = size[r]
		}
		if d.short(r) && size[r]-t.base[r] >= d.allowance(r) {
			of, blamed = r, true
		}
	}
	if blamed {
		t.base = size // the pod that replaces a paused one can then run, and delete its data
	}
	t.size, t.measured, t.begun = size, true, nil
	return of, blamed
}

// suspect reports whether the disk may be full before the running measurement ends, as for a volume with millions of files.
func (t *tracker) suspect(d disk) (of resource, suspect bool) {
	for _, r := range []resource{space, inodes} {
		if t.begun != nil && d.free[r] < d.pause[r]/2 && t.begun.free[r]-d.free[r] >= d.step(r) {
			return r, true
		}
	}
	return space, false
}

// share is the part of the disk that the volume uses, of space or of inodes, scaled to bytes. It is all of the disk until the volume is measured.
func (t *tracker) share(d disk) int64 {
	switch {
	case !t.measured:
		return d.size[space]
	case d.size[inodes] == 0 || !d.short(inodes):
		return t.size[space]
	}
	return max(t.size[space], t.size[inodes]*(d.size[space]/d.size[inodes]))
}
