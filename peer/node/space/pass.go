package space

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/bytesize"
)

// pass is the work on one disk while the owner's lock is held.
type pass struct {
	owner *Owner
	Disk
	// expected is the free space at the start, plus what the pass has deleted. Some file systems show freed space only seconds later.
	expected int64
}

func (o *Owner) newPass(disk Disk) *pass { return &pass{owner: o, Disk: disk, expected: disk.Free} }

// measure keeps the last values if the disk cannot be measured.
func (p *pass) measure() {
	if disk, err := p.owner.disk(p.Device); err == nil {
		p.Disk = disk
	}
}

// freed notes a deletion.
func (p *pass) freed(bytes int64) {
	p.expected += bytes
	p.measure()
}

// free is the free space for decisions that lose data. If it is too optimistic, the next round corrects that.
func (p *pass) free() int64 { return max(p.Free, p.expected) }

func (p *pass) pressed() bool { return p.free() < p.Marks.Evict || p.FewInodes }

// missing is how many bytes to delete for a goal. A lack of inodes has no size, so it asks for one step at a time.
func (p *pass) missing(goal int64) int64 {
	if p.FewInodes {
		return max(goal-p.free(), p.Marks.Refuse-p.Marks.Trim, 1)
	}
	return goal - p.free()
}

// tend takes the steps of a round.
func (p *pass) tend(ctx context.Context) {
	o := p.owner
	if p.Images {
		p.collectImages(ctx)
	}
	if p.Images && p.paused() && !o.cfg.Thresholds.Disabled() {
		p.removeCached(ctx, p.Marks.Resume, 0, shortRecheck)
	}
	aboutToLoseData := p.free() < p.Marks.Trim && !o.Pressure()
	if aboutToLoseData || p.free() < p.Marks.Refuse && o.cfg.Now().Sub(o.registryRun) >= registryPause {
		p.collectRegistry(ctx)
	}
	low := p.free() < p.Marks.Alert
	if low && !o.low[p.Device] {
		o.event(corev1.EventTypeWarning, ReasonLow, "The disk of %s has %s free. Below %s it refuses pushes and backups, and below %s it loses "+
			"logs, history and kept volumes. See peer df", p.Path, bytesize.Format(p.free()), bytesize.Format(p.Marks.Refuse),
			bytesize.Format(p.Marks.Trim))
	}
	o.low[p.Device] = low
	if p.Images && p.pressed() {
		p.removeCached(ctx, p.Marks.Collect, 0, 0)
		if p.pressed() {
			p.removeKept(ctx, p.Marks.Collect, 0)
		}
	}
	if p.free() >= p.Marks.Trim && !p.FewInodes {
		return
	}
	if p.Logs {
		p.trim(o.stores.Logs, ReasonLogsTrimmed, "archived logs")
	}
	if p.Data {
		p.trim(o.stores.History, ReasonHistoryTrimmed, "history")
	}
}

// makeSpace frees what can be fetched again, for a write that needs goal bytes free.
func (p *pass) makeSpace(ctx context.Context, goal int64) {
	if thresholds := p.owner.cfg.Thresholds; p.Images && !thresholds.Disabled() {
		target := goal
		if !thresholds.Explicit() { // the next writes should not have to wait, too
			target += p.Marks.Collect - p.Marks.Refuse
		}
		p.removeCached(ctx, target, 0, 0)
	}
	if p.free() < goal {
		p.collectRegistry(ctx)
	}
}

func (p *pass) collectRegistry(ctx context.Context) {
	o := p.owner
	if !p.Data || o.stores.Registry == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	o.registryRun = o.cfg.Now()
	images, bytes, err := o.stores.Registry.CollectNow(ctx)
	if err != nil {
		o.cfg.Log.Warn("cannot collect the registry's garbage for disk space", "error", err)
	}
	if images > 0 || bytes > 0 {
		p.freed(bytes)
		// The recorder limits the events of each type, and routine image collection can use up those of the type Normal.
		o.event(corev1.EventTypeWarning, ReasonRegistry, "Deleted %d old images of the registry and %s of unreferenced layers early, because the "+
			"disk of %s is nearly full", images, bytesize.Format(bytes), p.Path)
	}
}

func (p *pass) trim(data Trimmer, reason, what string) {
	var total int64
	for data != nil && p.missing(p.Marks.TrimTarget()) > 0 {
		bytes := data.Shrink(p.missing(p.Marks.TrimTarget()))
		if bytes <= 0 {
			break
		}
		total += bytes
		p.freed(bytes)
	}
	if total > 0 {
		p.owner.event(corev1.EventTypeWarning, reason, "Deleted %s of %s early, because the disk of %s is nearly full",
			bytesize.Format(total), what, p.Path)
	}
}
