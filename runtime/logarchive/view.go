package logarchive

import (
	"math"
	"os"
	"slices"
	"syscall"
	"time"
)

// writeSlack is how much later than its file's modification time an entry may be stamped: the kernel's clock for files is coarse.
const writeSlack = int64(time.Second)

// file is a segment as a query sees it.
type file struct {
	segment
	// end is the size of a file that may still grow, and otherwise math.MaxInt64.
	end int64
	// gap means that files before this one are missing, since gapFrom.
	gap     bool
	gapFrom int64
}

// latest is a bound for the file's timestamps.
func (f *file) latest() int64 {
	if f.compressed {
		return f.last
	}
	return f.last + writeSlack
}

// view is a run at one point in time.
type view struct {
	files      []file // oldest first
	exit       *Exit
	live, lost bool
	stamp      stamp
}

// ended reports whether an unfinished line will stay so.
func (v *view) ended() bool { return v.exit != nil || !v.live }

// stamp changes whenever a run has something new.
type stamp struct {
	known          bool
	version        int
	inode          uint64
	size, modified int64
}

func (a *Archive) stamp(r *run) stamp {
	a.mu.Lock()
	s := stamp{known: true, version: r.version}
	live := r.live
	a.mu.Unlock()
	if !live {
		return s
	}
	if info, err := os.Stat(a.livePath(r, 0)); err == nil {
		s.inode = info.Sys().(*syscall.Stat_t).Ino
		s.size = info.Size()
		s.modified = info.ModTime().UnixNano()
	}
	return s
}

// view lists each file of a run once, whether it is archived, live, or both.
func (a *Archive) view(r *run) (view, error) {
	v := view{stamp: a.stamp(r)} // first, so that the view has all that the stamp stands for
	a.mu.Lock()
	defer a.mu.Unlock()
	live, full, err := a.listLive(r)
	if err != nil {
		return view{}, err
	}
	v.exit = r.exit
	v.live = r.live
	v.lost = r.lost
	next := 0
	if r.trimmed != nil {
		next = r.trimmed.seq + 1
	}
	for _, s := range r.segments {
		v.files = append(v.files, file{segment: s, end: math.MaxInt64, gap: s.seq != next})
		next = s.seq + 1
	}
	known := indexOfID(live, r.newest().id)
	for i, f := range live[known+1:] {
		end := int64(math.MaxInt64)
		if f.index == 0 {
			end = f.size
		}
		v.files = append(v.files, file{segment: f.segment, end: end, gap: i == 0 && known < 0 && full})
	}
	v.files = append(trimmedButLive(r, live), v.files...)
	for i := 1; i < len(v.files); i++ {
		v.files[i].gapFrom = v.files[i-1].last
	}
	if len(v.files) > 0 && v.files[0].first <= a.begins(r.pod.Namespace).UnixNano() {
		v.files[0].gap = false // the trailer says when the archive begins
	}
	return v, nil
}

// trimmedButLive are the files that the retention deleted from the archive, and that the writer still keeps.
func trimmedButLive(r *run, live []liveFile) (files []file) {
	if r.trimmed == nil {
		return nil
	}
	for _, f := range live[:indexOfID(live, r.trimmed.id)+1] {
		files = append(files, file{segment: f.segment, end: math.MaxInt64})
	}
	return files
}

// chainStart is the first file that must be read to get the lines of file i whole: a line may continue from one file into the next.
func (v *view) chainStart(i int) int {
	for i > 0 && !v.files[i].gap && (!v.files[i-1].compressed || v.files[i-1].flags&flagsOpen != 0) {
		i--
	}
	return i
}

func (v *view) indexOf(id int64) int {
	return slices.IndexFunc(v.files, func(f file) bool { return f.id == id })
}

// first is the time at which the run began, and math.MinInt64 if nothing shows that.
func (v *view) first() int64 {
	switch {
	case len(v.files) > 0:
		return v.files[0].first
	case v.exit != nil:
		return v.exit.Time.UnixNano()
	}
	return math.MinInt64
}

// end is the position after all that the view has.
func (v *view) end() position {
	var p position
	if len(v.files) > 0 {
		last := v.files[len(v.files)-1]
		p = position{file: last.id, offset: last.end, time: last.last}
	}
	if v.ended() {
		p.stage = stageExited
	}
	return p
}
