package growth

import (
	"testing"

	"shoal/internal/diskspace"
)

const (
	mib = 1 << 20
	gib = 1 << 30
)

// model is a disk with the default threshold, on which each measurement takes one tick.
type model struct {
	usage    diskspace.Usage
	marks    diskspace.Marks
	sizes    map[string]amount
	trackers map[string]*tracker
	paused   map[string]bool
	walks    int
}

func newModel(size, free int64, volumes map[string]amount) *model {
	m := &model{
		usage: diskspace.Usage{Size: size, Free: free, Inodes: size >> 14, InodesFree: size >> 15}, marks: diskspace.MarksFor(size, size/100*15),
		sizes: volumes, trackers: map[string]*tracker{}, paused: map[string]bool{},
	}
	for name := range volumes {
		m.trackers[name] = newTracker()
	}
	return m
}

func (m *model) disk() disk { return newDisk(m.usage, m.marks) }

// run has volumes grow in each tick unless they are paused. The empty name stands for other files.
func (m *model) run(ticks int, growth map[string]amount) {
	for range ticks {
		begun := map[string]amount{}
		for name, t := range m.trackers {
			if t.begin(m.disk()) {
				begun[name] = m.sizes[name]
				m.walks++
			}
		}
		for name, by := range growth {
			if !m.paused[name] {
				m.sizes[name] = amount{m.sizes[name][space] + by[space], m.sizes[name][inodes] + by[inodes]}
				m.usage.Free, m.usage.InodesFree = m.usage.Free-by[space], m.usage.InodesFree-by[inodes]
			}
		}
		for name, size := range begun {
			if _, blamed := m.trackers[name].end(size, m.disk()); blamed {
				m.paused[name] = true
			}
		}
	}
}

func TestWriterIsPausedAboveTheThresholdAndItsNeighbourIsNot(t *testing.T) {
	for _, size := range []int64{2 * gib, 6 * gib, 40 * gib, 1000 * gib} {
		for _, perSecond := range []int64{5 * mib, 200 * mib} {
			m := newModel(size, size/4, map[string]amount{"writer": {}, "database": {size / 2, 100}})
			perTick := perSecond / int64(1e9/busyPoll)
			m.run(int(size/8/perTick), map[string]amount{"writer": {perTick}, "database": {perTick / 100}})
			if !m.paused["writer"] || m.paused["database"] || m.usage.Free < m.marks.Trim || m.usage.Free > m.marks.Pause {
				t.Errorf("%d MiB/s on %d GiB: %v are paused with %d MiB free", perSecond/mib, size/gib, m.paused, m.usage.Free/mib)
			}
		}
	}
}

func TestWriterOfEmptyFilesIsPaused(t *testing.T) {
	m := newModel(6*gib, 3*gib, map[string]amount{"writer": {}})
	m.run(1000, map[string]amount{"writer": {0, 500}})
	if !m.paused["writer"] || m.usage.InodesFree < m.usage.Inodes/20 {
		t.Errorf("%v are paused with %d of %d inodes free", m.paused, m.usage.InodesFree, m.usage.Inodes)
	}
}

func TestVolumeThatGrewEarlierIsNotBlamedForOtherFiles(t *testing.T) {
	m := newModel(40*gib, 13*gib, map[string]amount{"database": {}})
	m.run(500, map[string]amount{"database": {10 * mib}})
	m.run(700, map[string]amount{"": {10 * mib}})
	if len(m.paused) > 0 || m.usage.Free > m.marks.Pause/2 {
		t.Errorf("%v are paused with %d MiB free", m.paused, m.usage.Free/mib)
	}
}

func TestReplacementOfAPausedPodMayWriteALittle(t *testing.T) {
	m := newModel(40*gib, 8*gib, map[string]amount{"database": {}})
	m.run(1000, map[string]amount{"database": {10 * mib}})
	clear(m.paused)
	m.run(10, map[string]amount{"database": {10 * mib}})
	if m.paused["database"] {
		t.Error("the replacement is paused before it can drop a table")
	}
	m.run(40, map[string]amount{"database": {10 * mib}})
	if !m.paused["database"] {
		t.Error("the replacement is not paused")
	}
}

func TestDiskThatDoesNotFillIsNotWalked(t *testing.T) {
	for free, want := range map[int64]int{20 * gib: 0, 5 * gib: 1} {
		m := newModel(40*gib, free, map[string]amount{"database": {10 * gib}})
		m.run(1000, nil)
		if m.walks != want {
			t.Errorf("with %d GiB free there were %d walks", free/gib, m.walks)
		}
	}
}

func TestSlowMeasurementMakesASuspect(t *testing.T) {
	m := newModel(40*gib, 7*gib, map[string]amount{"many files": {}})
	volume := m.trackers["many files"]
	volume.begin(m.disk())
	for free, want := range map[int64]bool{5 * gib: false, 3 * gib: true} {
		m.usage.Free = free
		if _, suspect := volume.suspect(m.disk()); suspect != want {
			t.Errorf("with %d GiB free, suspect is %t", free/gib, suspect)
		}
	}
	volume.end(amount{gib}, m.disk())
	if _, suspect := volume.suspect(m.disk()); suspect {
		t.Error("the measured volume is still a suspect")
	}
}
