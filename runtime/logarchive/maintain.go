package logarchive

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"shoal/internal/atomicfile"
)

const (
	// MaintainEvery is the interval of Maintain. A container that fills all its files within it leaves a gap.
	MaintainEvery = 10 * time.Second
	// followGrace is how long the files of a retired run outlast any Limits.Age, so that followers get its last lines.
	followGrace = 5 * time.Second
	// diskBlock is the least that a file or a directory takes.
	diskBlock = 4 << 10
)

// Maintain archives the rotated files, compresses, and applies the limits. Calls must not overlap.
func (a *Archive) Maintain(ctx context.Context) {
	if err := a.load(); err != nil {
		a.Log.Warn("cannot read the log archive", "error", err)
		return
	}
	a.sweep()
	a.mu.Lock()
	limits := a.state.Limits
	a.mu.Unlock()
	a.sealAccess(time.Now(), limits.Age)
	if limits.Age > 0 {
		ctx, cancel := context.WithTimeout(ctx, MaintainEvery/2) // the next sweep must not wait for a backlog
		defer cancel()
		if err := a.compressAll(ctx); err != nil {
			a.Log.Warn("cannot compress an archived log", "error", err)
		}
	}
	early := a.trim(time.Now().Add(-limits.Age).UnixNano(), func(int64) int64 { return limits.Bytes })
	if early > 0 && limits.Age > 0 && a.OverBudget != nil {
		a.OverBudget(early)
	}
}

// Shrink deletes at least so many bytes if the archive has them, in the order of the size limit. It returns how many it has deleted.
func (a *Archive) Shrink(bytes int64) int64 {
	if a.load() != nil {
		return 0
	}
	return a.trim(math.MinInt64, func(used int64) int64 { return used - bytes })
}

func (a *Archive) sweep() {
	for _, r := range a.runs(func(r *run) bool { return r.live }) {
		rotated, err := inspect(a.livePath(r, 1))
		if errors.Is(err, fs.ErrNotExist) { // most containers never rotate
			continue
		}
		a.mu.Lock()
		if err != nil || rotated.id == 0 || rotated.id != r.newest().id { // otherwise nothing has rotated since the last sweep
			err = a.link(r, false)
		}
		a.mu.Unlock()
		if err != nil { // the next sweep tries again, and queries report what is lost by then
			a.Log.Debug("cannot archive a rotated log", "dir", r.pod.dir, "container", r.container, "error", err)
		}
	}
}

func isRaw(s segment) bool { return !s.compressed }

func (a *Archive) compressAll(ctx context.Context) (failure error) {
	pending := a.runs(func(r *run) bool { return slices.ContainsFunc(r.segments, isRaw) })
	if len(pending) == 0 {
		return nil
	}
	encoder, err := newEncoder()
	if err != nil {
		return err
	}
	originals := map[*run][]string{}
	for _, r := range pending {
		for ctx.Err() == nil {
			original, err := a.compressNext(encoder, r)
			if err != nil {
				failure = err
			}
			if original == "" {
				break
			}
			originals[r] = append(originals[r], original)
		}
	}
	// An original goes only when the name of its successor is durable. The first sync commits the file system's journal for all directories.
	for r := range originals {
		if err := atomicfile.SyncDir(filepath.Join(a.Dir, r.pod.dir)); err != nil {
			delete(originals, r)
			if !errors.Is(err, fs.ErrNotExist) { // by Shrink or Drop
				failure = err
			}
		}
	}
	for r, names := range originals {
		for _, name := range names {
			a.remove(r, name)
		}
	}
	return failure
}

// compressNext compresses the oldest raw file of a run, and returns that file's name; the name is empty if it compressed none.
func (a *Archive) compressNext(encoder *zstd.Encoder, r *run) (string, error) {
	a.mu.Lock()
	segments := slices.Clone(r.segments)
	a.mu.Unlock()
	i := slices.IndexFunc(segments, isRaw)
	if i < 0 {
		return "", nil
	}
	raw := segments[i]
	var open int64
	if i > 0 && segments[i-1].seq == raw.seq-1 {
		open = segments[i-1].flags
	}
	original := a.path(r, r.segmentName(raw))
	temp := original + ".zst" + tempSuffix
	defer os.Remove(temp)
	compressed, err := compressFile(encoder, temp, original, raw, open)
	if errors.Is(err, fs.ErrNotExist) { // by Shrink or Drop
		return "", nil
	}
	if err != nil {
		return "", err
	}
	a.mu.Lock()
	if i = slices.Index(r.segments, raw); i >= 0 {
		if err = os.Rename(temp, a.path(r, r.segmentName(compressed))); err == nil {
			r.segments[i] = compressed
		}
	}
	a.mu.Unlock()
	if i < 0 || err != nil {
		return "", err
	}
	return r.segmentName(raw), nil
}

func compressFile(encoder *zstd.Encoder, to, from string, raw segment, open int64) (segment, error) {
	in, err := os.Open(from)
	if err != nil {
		return segment{}, err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return segment{}, err
	}
	s, err := compress(encoder, out, in, raw, open)
	return s, errors.Join(err, out.Sync(), out.Close())
}

// trim applies the retention, and returns how many bytes it has deleted before their age. allowed returns the size limit.
func (a *Archive) trim(oldest int64, allowed func(used int64) int64) (early int64) {
	items, used := a.items()
	aged, excess := expire(items, oldest, allowed(used), maxItems)
	if len(aged)+len(excess) > 0 {
		a.noteTrim(aged, excess) // first: after a crash the archive may claim too little, but not too much
	}
	for _, i := range slices.Concat(aged, excess) {
		a.delete(i)
	}
	a.forgetEmpty()
	for _, i := range excess {
		early += i.size
	}
	return early
}

func (a *Archive) items() (items []item, used int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	for _, p := range a.pods {
		workload := p.retentionGroup()
		overhead := int64(2 * diskBlock) // the directory and podFile
		for _, r := range p.runs {
			i := item{namespace: p.Namespace, workload: workload, run: r, time: math.MinInt64}
			if p.isAccess() { // a full log must not displace the failures
				i.workload += "/" + r.container
			}
			if now.Sub(r.retired) < followGrace {
				i.time = now.UnixNano()
			}
			add := func(seq int, time, size int64) {
				i.seq = seq
				i.time = max(i.time, time)
				i.size = (size+diskBlock-1)/diskBlock*diskBlock + overhead
				overhead = 0
				items = append(items, i)
				used += i.size
			}
			for _, s := range r.segments {
				add(s.seq, s.last, s.size)
			}
			if r.exit != nil && !r.live {
				add(-1, r.exit.Time.UnixNano(), 0)
			}
		}
	}
	return items, used
}

func (a *Archive) noteTrim(aged, excess []item) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now().UnixNano()
	for _, i := range aged {
		a.state.Begins = latest(a.state.Begins, time.Unix(0, i.time))
	}
	for _, i := range excess {
		a.noteLoss(i.namespace, time.Unix(0, min(i.time, now)))
	}
	maps.DeleteFunc(a.state.Namespaces, func(_ string, begins time.Time) bool { return !begins.After(a.state.Begins) })
	a.saveState()
}

func (a *Archive) delete(i item) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := i.run
	switch {
	case a.dropped:
	case i.seq < 0 && r.exit != nil:
		a.remove(r, r.exitName())
		r.exit = nil
	case len(r.segments) > 0 && r.segments[0].seq == i.seq:
		s := r.segments[0]
		// A rename needs no free inode, which a full disk may lack.
		if r.trimmed == nil || os.Rename(a.path(r, r.trimmedName(r.trimmed)), a.path(r, r.trimmedName(&s))) != nil {
			_ = a.touch(r, r.trimmedName(&s)) // without the record, the next process reports the deleted files as a gap
		}
		a.remove(r, r.segmentName(s))
		r.trimmed = &s
		r.segments = slices.Delete(r.segments, 0, 1)
	}
}

// forgetEmpty deletes the runs and pods of which nothing is left.
func (a *Archive) forgetEmpty() {
	empty := func(r *run) bool { return !r.live && len(r.segments) == 0 && r.exit == nil }
	for _, r := range a.runs(empty) {
		a.mu.Lock()
		if empty(r) && r.pod.runs[r.runKey] == r {
			if r.trimmed != nil {
				a.remove(r, r.trimmedName(r.trimmed))
			}
			delete(r.pod.runs, r.runKey)
			a.changed(r)
		}
		a.mu.Unlock()
	}
	a.mu.Lock()
	pods := slices.Collect(maps.Values(a.pods))
	a.mu.Unlock()
	for _, p := range pods {
		a.mu.Lock()
		if !p.tracked && len(p.runs) == 0 && a.pods[p.dir] == p && os.RemoveAll(filepath.Join(a.Dir, p.dir)) == nil {
			delete(a.pods, p.dir)
		}
		a.mu.Unlock()
	}
}
