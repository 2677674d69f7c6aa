// Package gctune tunes Go's garbage collector to a peer's load and heap size.
package gctune

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"shoal/internal/cputime"
	"shoal/internal/memtrim"
	"shoal/internal/sysmon"
)

// A peer's heap is mostly what its start made and what is only read afterwards. With the collector's usual setting an idle peer keeps as much
// garbage as content; with a frugal one a busy peer marks that content several times a second. So the setting follows the load, and the
// size: a small heap may grow to four times its size while the peer is busy, of a large one garbage stays a quarter, so that no request makes
// a peer with a large store much larger. Marking a large heap is cheap for its size, since most of it is stored values, which hold no pointers.
const (
	busyPercent  = 300
	leastPercent = 25
	// idlePercent is less, though an idle peer collects more often for that: with a quarter, 18 MiB of a meta leader were garbage,
	// since its stacks and what is kept for the tunnel count as content. What was garbage once is hardly ever given back: something stays between.
	idlePercent = 12
	// idleGarbage is what an idle peer may keep all the same. Gossip among 24 hosts fills 12 % of a small heap in ten seconds, and collecting
	// that often is two fifths of all that such a peer does.
	idleGarbage = 6 << 20
	// stirRate, in bytes allocated per second, is what an idle peer needs for no more than a moment, when a host joins for instance. With its usual
	// setting it would collect twice for that, which is more work than all the rest; so for stirFor seconds it may keep stirGarbage.
	stirRate    = 1 << 20
	stirFor     = 30
	stirGarbage = 24 << 20
	// starvedAssists is for how long in a second the goroutines of an idle peer must have helped to collect for it to count as starved. It allocates
	// little because it gets no processor, and a collection holds its heartbeats up for a second: for starvedFor seconds it keeps a busy peer's garbage.
	starvedAssists = 0.1
	starvedFor     = 30
	// startPercent is for the first startWork bytes that are allocated, which is what founding a cluster, joining it and taking the lead come to.
	// What that makes and keeps lies between what it only needed, and holes of a few bytes are never given back: with half the garbage a founder
	// and a meta leader stay 8 MiB smaller, and start as fast, since they touch less memory.
	startPercent = 25
	startWork    = 512 << 20
	// startSize is up to which size that holds. What is larger holds a store, and little else matters.
	startSize = 128 << 20
	// busyGarbage is the most garbage that a busy peer may keep, or a 64th of the memory of its host or cgroup if that is less: 16 MiB of 1 GiB.
	busyGarbage = 256 << 20
	// busyRate, in bytes allocated per second, is far above what an idle peer's heartbeats need.
	busyRate = 8 << 20
	// quietFor is for how many seconds less than that must be allocated before a peer counts as idle.
	quietFor = 10
	// restAgain and restEvery are after how many further seconds an idle peer rests a second time, when its start's clients have gone and
	// what was kept for them, and how often from then on: it goes on using a little of its program here and there.
	restAgain = 45
	restEvery = 600
)

// load tells busy from idle by how much is allocated.
type load struct {
	allocated uint64
	quiet     int // seconds
	calm      int // seconds without anything that stirs
	idle      bool
	assists   float64 // seconds up to now
	starved   int     // for so many further seconds
}

// starves takes for how long goroutines have helped to collect up to now, once a second.
func (l *load) starves(assists float64) bool {
	if l.starved = max(l.starved-1, 0); l.idle && assists-l.assists > starvedAssists {
		l.starved = starvedFor
	}
	l.assists = assists
	return l.starved > 0
}

// starvesAtStart takes for how long Go's processors have collected up to now, by the clock, and how much CPU time the whole process has had. The
// first can be more only if they have waited for the host's. A peer that starts so answers probes late, and all others gossip about that.
func (l *load) starvesAtStart(collecting, had float64) {
	if collecting > had {
		l.starved = starvedFor
	}
}

// next takes how much has been allocated up to now, once a second. It is true when the load has changed from busy to idle or back.
func (l *load) next(allocated uint64) bool {
	grown := allocated - l.allocated
	l.allocated = allocated
	if grown > busyRate {
		l.quiet = 0
	} else {
		l.quiet++
	}
	if grown > stirRate {
		l.calm = 0
	} else {
		l.calm++
	}
	was := l.idle
	l.idle = l.quiet >= quietFor
	return l.idle != was
}

// rests reports whether this is a second in which an idle peer gives memory back.
func (l *load) rests() bool {
	if l.starved > 0 {
		return l.starved == 1 && l.idle
	}
	since := l.quiet - quietFor
	return since == 0 || since == restAgain || since > 0 && since%restEvery == 0
}

// pace is how much a peer has to do.
type pace int

const (
	busy pace = iota
	starting
	stirred
	idle
)

func (l *load) pace() pace {
	switch {
	case l.starved > 0, !l.idle && l.allocated >= startWork:
		return busy
	case !l.idle:
		return starting
	case l.calm < stirFor:
		return stirred
	}
	return idle
}

// percent is the collector's setting for a pace and a size of what is alive. garbage is the most that the budget allows.
func percent(p pace, alive, garbage uint64) int {
	share := func(garbage, least, most uint64) int { return int(min(max(100*garbage/max(alive, 1), least), most)) }
	switch {
	case p == starting && alive < startSize:
		return startPercent
	case p == stirred:
		return share(min(stirGarbage, garbage), idlePercent, busyPercent)
	case p == idle:
		return share(idleGarbage, idlePercent, startPercent)
	}
	return share(garbage, leastPercent, busyPercent)
}

// allowedGarbage is busyGarbage for a host with so much memory, 0 for one that does not say.
func allowedGarbage(memory uint64) uint64 {
	if memory == 0 {
		return busyGarbage
	}
	return min(busyGarbage, memory/64)
}

// restCollections is how often is collected when a load is over: each time, stacks that are hardly used shrink by half.
const restCollections = 3

// collections is how many a rest takes. Before those that follow the first, the ordinary ones have shrunk the stacks.
func (l *load) collections() int {
	if l.quiet == quietFor {
		return restCollections
	}
	return 1
}

// rest gives back what only the load needed, the start for instance.
func rest(collections int) {
	for range collections - 1 {
		runtime.GC()
	}
	debug.FreeOSMemory()
	_ = memtrim.ForgetProgram() // at worst it stays
}

// bursts leads from ExpectBurst to FollowLoad. There is one, as there is one collector.
var bursts = make(chan struct{}, 1)

// ExpectBurst has the peer count as starved from now, for work that must not hold its heartbeats up. Whether it is would show only after the first
// collections, and those are enough to cost a leader on an overloaded host its lead.
func ExpectBurst() {
	select {
	case bursts <- struct{}{}:
	default: // one is expected already, or nobody follows the load
	}
}

// reading is what the process has done up to now.
type reading struct {
	allocated, streamed uint64
	// Seconds: for which goroutines have helped to collect, for which Go's processors have collected, and of the process's CPU time.
	assists, collecting, used float64
}

// tuner decides from a reading per second.
type tuner struct {
	load
	budget  budget
	streams streams
}

// step returns the garbage to allow, at most limit, whether the load has changed from busy to idle or back, and whether to release free memory.
func (t *tuner) step(r reading, limit uint64) (garbage uint64, changed, release bool) {
	if t.streams.next(r.allocated, r.streamed); t.streams.heavy {
		t.assists = r.assists // a stream that begins on an idle peer helps to collect because it allocates much, not because it lacks a processor
	}
	t.starves(r.assists)
	if t.pace() == starting {
		t.starvesAtStart(r.collecting, r.used)
	}
	changed = t.next(r.allocated)
	garbage, release = t.budget.next(r.allocated-t.streams.garbage, limit, t.starved > 0)
	if t.streams.heavy {
		garbage = max(garbage, min(streamGarbage, limit))
	}
	return garbage, changed, release
}

// FollowLoad sets the collector for as long as ctx lasts, unless GOGC in the environment has set it.
func FollowLoad(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	sample := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/cpu/classes/gc/mark/assist:cpu-seconds"},
		{Name: "/cpu/classes/gc/total:cpu-seconds"},
	}
	var t tuner
	set, limit := startPercent, allowedGarbage(memtrim.Available())
	debug.SetGCPercent(set)
	for {
		select {
		case <-ctx.Done():
			return
		case <-bursts:
			t.starved = starvedFor
		case <-time.After(sysmon.Together(time.Second)):
		}
		metrics.Read(sample)
		garbage, changed, release := t.step(reading{
			allocated: sample[0].Value.Uint64(), streamed: streamed.Load(),
			assists: sample[2].Value.Float64(), collecting: sample[3].Value.Float64(), used: cputime.Used().Seconds(),
		}, limit)
		// The setting stops the world for a moment: not for every small step.
		if want := percent(t.pace(), sample[1].Value.Uint64(), garbage); changed || want < set*9/10 || want > set*11/10 {
			debug.SetGCPercent(want)
			set = want
		}
		if t.rests() {
			rest(t.collections())
			limit = allowedGarbage(memtrim.Available()) // the cgroup's limit may have changed
		} else if release && !t.idle { // an idle peer has rested already
			debug.FreeOSMemory()
		}
	}
}
