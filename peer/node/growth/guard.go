// Package growth pauses the pods whose claim or host path fills the data directory's disk, and resumes them when there is free space.
//
// An eviction frees nothing of such a volume, and its data must not be deleted. So the writer is stopped above the marks at which the node
// deletes logs, refuses new pods or evicts. The pause is SIGSTOP, and not a hold of the cgroup freezer: exec then still works, which is how
// a user without access to the host deletes files. A paused Job does not fail, and repeats no work.
//
// The package needs only files and cgroups, so it also works before the peer has started.
package growth

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/diskspace"
	"shoal/internal/sysmon"
	"shoal/peer/host/datadir"
)

const (
	// busyPoll is the interval while the disk fills. Otherwise it is what a writer needs to reach the mark at fillRate bytes a second.
	busyPoll         = 50 * time.Millisecond
	minPoll, maxPoll = 200 * time.Millisecond, time.Second
	fillRate         = 4 << 30
	// pausedPoll is how often the processes of paused pods are looked at.
	pausedPoll = 2 * time.Second
	// On a disk that is full already, the files that have changed within recently count as growth. The search takes searchTimeout at most.
	recently      = 10 * time.Minute
	searchTimeout = 10 * time.Second
)

// Config of a Guard. All fields are required.
type Config struct {
	DataDir datadir.Dir
	// LogDir is pods.Config.LogDir. StateDir is the guard's own directory, on a file system that a reboot empties.
	LogDir, StateDir string
	// Disk measures the data directory's disk.
	Disk func() (diskspace.Usage, diskspace.Marks, error)
	// Processes returns the processes below a plan.CgroupParent.
	Processes func(cgroup string) (map[int]bool, error)
	// Changed is called when the result of [Guard.Paused] has changed, and Event when a pod was paused or its processes are killed.
	Changed func()
	Event   func(pod *corev1.Pod, message string)
	Log     *slog.Logger
}

// Guard is safe for concurrent use.
type Guard struct {
	cfg Config

	// acting is held while pods are paused or resumed, and guards the fields up to mu.
	acting   sync.Mutex
	listed   peak
	writers  map[string][]writer // by the volume's path
	trackers map[string]*tracker // likewise
	lookedAt time.Time           // at the processes of the paused pods

	mu     sync.Mutex
	pauses map[types.UID]pause // replaced, never modified
}

// New returns a guard that knows the pods which an earlier process has paused.
func New(cfg Config) *Guard {
	g := &Guard{cfg: cfg, listed: never, trackers: map[string]*tracker{}, pauses: map[types.UID]pause{}}
	g.load()
	return g
}

func (g *Guard) paused() map[types.UID]pause {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.pauses
}

// Paused returns why a pod is paused, or "".
func (g *Guard) Paused(uid types.UID) string {
	p, paused := g.paused()[uid]
	if !paused {
		return ""
	}
	d, err := g.disk() // a peer that paused the pod before its start did not know the marks
	if err != nil {
		return p.Message
	}
	return p.Message + " It continues when " + p.Resource.format(d.resume[p.Resource]) + " are free."
}

// Waiting returns the namespaces of the pods that continue once the mark Resume is free.
func (g *Guard) Waiting() (namespaces []string) {
	for _, p := range g.paused() {
		if p.Resource == space && !p.Suspect {
			namespaces = append(namespaces, p.Namespace)
		}
	}
	return namespaces
}

// Largest returns the bytes of the largest volume if the disk is nearly full, and the size of the disk.
func (g *Guard) Largest() (bytes, diskSize int64) {
	d, err := g.disk()
	g.acting.Lock()
	defer g.acting.Unlock()
	if err != nil || !d.short(space) && !d.short(inodes) {
		return 0, 0
	}
	for _, t := range g.trackers {
		bytes = max(bytes, t.share(d))
	}
	return bytes, d.size[space]
}

func (g *Guard) disk() (disk, error) {
	usage, marks, err := g.cfg.Disk()
	return newDisk(usage, marks), err
}

// Run guards the disk until ctx is done. Paused pods stay paused afterwards.
func (g *Guard) Run(ctx context.Context) error {
	var walks sync.WaitGroup
	defer walks.Wait()
	for before := (amount{}); ; {
		wait := maxPoll
		if d, err := g.disk(); err == nil { // package space reports the error
			g.tick(ctx, d, &walks)
			seconds := float64(d.free[space]-d.pause[space]) / fillRate
			wait = sysmon.Together(min(max(time.Duration(seconds*float64(time.Second)), minPoll), maxPoll))
			if d.free[space] < 2*d.pause[space] && before[space]-d.free[space] > 1<<20 {
				wait = busyPoll
			}
			before = d.free
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
	}
}

// tick starts the measurements that are due, each on its own, so that a volume with many files does not delay the others.
func (g *Guard) tick(ctx context.Context, d disk, walks *sync.WaitGroup) {
	g.acting.Lock()
	defer g.acting.Unlock()
	if g.listed.due(d) {
		g.listed, g.writers = peak(d.free), g.list()
		maps.DeleteFunc(g.trackers, func(path string, _ *tracker) bool {
			_, exists := g.writers[path]
			return !exists
		})
	}
	for path, writers := range g.writers {
		if g.trackers[path] == nil {
			g.trackers[path] = newTracker()
		}
		t := g.trackers[path]
		if r, suspect := t.suspect(d); suspect {
			g.pause(writers, pause{Volume: path, Resource: r, Suspect: true}, t.size, d)
		} else if t.begin(d) {
			walks.Go(func() { g.follow(ctx, path, t) })
		}
	}
	g.release(d)
}

// follow measures a volume, and pauses its writers if it fills the disk.
func (g *Guard) follow(ctx context.Context, path string, t *tracker) {
	size, _ := measure(ctx, path, time.Time{})
	d, err := g.disk()
	g.acting.Lock()
	defer g.acting.Unlock()
	if ctx.Err() != nil {
		return
	}
	if r, blamed := t.end(size, d); blamed && err == nil {
		g.pause(g.writers[path], pause{Volume: path, Resource: r}, size, d)
	}
}

// release resumes the pods that need not wait any more, and forgets those that have ended.
func (g *Guard) release(d disk) {
	look := time.Since(g.lookedAt) >= pausedPoll
	if look {
		g.lookedAt = time.Now()
	}
	for uid, p := range g.paused() {
		suspect := false
		if t := g.trackers[p.Volume]; t != nil {
			_, suspect = t.suspect(d)
		}
		switch {
		case p.Suspect && !suspect || d.free[p.Resource] >= d.resume[p.Resource]:
			g.resume(uid, p)
		case !look:
		case len(g.processes(p)) == 0:
			g.record(uid, nil)
		default:
			g.freeDeleted(uid, p, d)
		}
	}
}

// PauseFiller is for a disk that became full faster than Run could follow, or while the peer was down. It pauses the writers of the volume with
// the most recent data, unless that is less than a pod's ephemeral storage has of bytes or inodes. It reports whether any pod is paused.
func (g *Guard) PauseFiller(ctx context.Context, ephemeralBytes, ephemeralInodes int64) bool {
	d, err := g.disk()
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	r := space
	if !d.short(space) {
		r = inodes
	}
	var mu sync.Mutex
	var walks sync.WaitGroup
	var filler string
	var fillerSize amount
	all, most := g.list(), max(amount{ephemeralBytes, ephemeralInodes}[r], d.step(r))
	for path, writers := range all {
		if len(writers) == 0 {
			continue
		}
		walks.Go(func() {
			size, recent := measure(ctx, path, time.Now().Add(-recently))
			mu.Lock()
			defer mu.Unlock()
			if recent[r] > most {
				filler, fillerSize, most = path, size, recent[r]
			}
		})
	}
	walks.Wait()
	g.acting.Lock()
	defer g.acting.Unlock()
	g.pause(all[filler], pause{Volume: filler, Resource: r}, fillerSize, d)
	return len(g.paused()) > 0
}
