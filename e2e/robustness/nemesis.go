package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/cli/lab"
	"shoal/cli/lab/faults"
	"shoal/sim/clients"
	"shoal/sim/history"
)

const (
	// stopLimit is how long a planned stop may take, startLimit how long a peer may need to be ready again on a busy machine.
	stopLimit  = time.Minute
	startLimit = 2 * time.Minute
	// superviseEvery is how often the peers' processes are looked after.
	superviseEvery = 200 * time.Millisecond
)

// nemesis carries a plan out, and looks after the peers' processes as an init system would.
type nemesis struct {
	injector *faults.Injector // nil where only processes are stopped and started
	recorder *clients.Recorder
	hosts    []*host
	spare    *lab.Peer // a host for copies of the others, one at a time
	cloning  sync.Mutex
	began    time.Time
	say      func(format string, args ...any)

	mu      sync.Mutex
	paths   map[string][]faults.Path // of the faults under way
	damaged *host                    // whose disk lies; there is at most one
	broken  map[replicaOf]int        // how often raft invariants of a replica were broken
}

// host is a peer with what is wanted of its process.
type host struct {
	peer *lab.Peer
	say  func(format string, args ...any)
	// paused is positive during a pause of the host, and for faults.ResumeWindow after it.
	paused atomic.Int32

	mu      sync.Mutex
	wanted  bool // that the process runs
	excused bool // when it ends by itself
	wrongs  []wrong
}

// wrong is something that no fault excuses, such as an end that was not asked for.
type wrong struct {
	at            time.Time
	checker, what string
}

func newNemesis(l *lab.Lab, injector *faults.Injector, say func(format string, args ...any)) *nemesis {
	n := &nemesis{injector: injector, say: say, paths: map[string][]faults.Path{}, broken: map[replicaOf]int{}}
	for _, peer := range l.Peers {
		n.hosts = append(n.hosts, &host{peer: peer, wanted: true, say: say})
	}
	return n
}

// names are the peers' names.
func (n *nemesis) names() []string {
	var names []string
	for _, h := range n.hosts {
		names = append(names, h.peer.Name)
	}
	return names
}

// run carries out the plan and returns when the last fault has been healed. Its error is about the harness.
//
// A fault may take longer than planned, as restarts do on a busy machine. The next one of the same peer waits for it, and is as much later.
func (n *nemesis) run(ctx context.Context, recorder *clients.Recorder, faults []planned) error {
	n.recorder, n.began = recorder, time.Now()
	group, ctx := errgroup.WithContext(ctx)
	latest := map[int]chan struct{}{} // by peer: closed when its last fault so far is over
	for _, p := range faults {
		over, before := make(chan struct{}), []chan struct{}{}
		for _, peer := range p.peers {
			if last := latest[peer]; last != nil {
				before = append(before, last)
			}
			latest[peer] = over
		}
		group.Go(func() error {
			defer close(over)
			for _, last := range before {
				<-last
			}
			p := p.notBefore(time.Since(n.began))
			clients.Sleep(ctx, p.begin-time.Since(n.began))
			if ctx.Err() != nil {
				return nil
			}
			record := p.record(n.names())
			n.say("%6.1f s  %s", recorder.Now().Seconds(), record.What)
			record.Begin = recorder.Now()
			err := faultKinds[p.kind].do(ctx, n, p)
			record.End = recorder.Now()
			recorder.Fault(record)
			if err != nil {
				return fmt.Errorf("%s: %w", record.What, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// hold waits for the planned end of a fault.
func (n *nemesis) hold(ctx context.Context, p planned) error {
	clients.Sleep(ctx, n.left(p))
	return nil
}

func (n *nemesis) left(p planned) time.Duration { return p.end - time.Since(n.began) }

// between are the paths from the concerned peers to the others, and back.
func (n *nemesis) between(p planned, out, in bool) []faults.Path {
	var paths []faults.Path
	for i, a := range n.hosts {
		for j, b := range n.hosts {
			if slices.Contains(p.peers, i) && !slices.Contains(p.peers, j) {
				if out {
					paths = append(paths, faults.Path{From: a.peer, To: b.peer, Loss: 1})
				}
				if in {
					paths = append(paths, faults.Path{From: b.peer, To: a.peer, Loss: 1})
				}
			}
		}
	}
	return paths
}

// trouble makes these the disturbed paths of one fault; those of others stay.
func (n *nemesis) trouble(p planned, paths []faults.Path) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paths[fmt.Sprint(p.kind, p.begin)] = paths
	var together []faults.Path
	for _, some := range n.paths {
		together = append(together, some...)
	}
	return n.injector.SetLoss(together...)
}

// mayDamage reports whether a peer's log may be damaged: the first that is asked for, and no other.
func (n *nemesis) mayDamage(h *host) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.damaged == nil {
		n.damaged = h
	}
	return n.damaged == h
}

// heal undoes what a failed or interrupted plan may have left, and waits until every peer is ready.
func (n *nemesis) heal(ctx context.Context) error {
	n.mu.Lock()
	clear(n.paths)
	err := n.injector.SetLoss()
	n.mu.Unlock()
	for _, h := range n.hosts {
		err = errors.Join(err, faults.SetRate(h.peer, 0), n.injector.SetLine(h.peer, faults.Line{}), n.injector.SetClock(h.peer, 0), h.awaitUp(ctx))
	}
	return err
}

// supervise starts peers that ended by themselves, until the context ends.
func (n *nemesis) supervise(ctx context.Context) {
	for ctx.Err() == nil {
		for _, h := range n.hosts {
			h.look()
		}
		clients.Sleep(ctx, superviseEvery)
	}
}

// look starts the process again if it ended though it is wanted, and remembers what it said last.
func (h *host) look() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.wanted || h.peer.Pid() != 0 {
		return
	}
	words := lastWords(h.peer)
	if !h.excused {
		h.wrongs = append(h.wrongs, wrong{at: time.Now(), checker: "crash", what: "the peer ended by itself:\n" + words})
		h.say("          %s ENDED BY ITSELF: %s", h.peer.Name, words)
	}
	if err := h.peer.Start(); err != nil {
		h.say("          %s cannot be started: %v", h.peer.Name, err)
	}
}

// lastWords are the lines with which a peer's process ended: from the first of a panic or fatal error on, or the last few.
func lastWords(peer *lab.Peer) string {
	text, err := os.ReadFile(peer.Log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text[max(0, len(text)-200_000):])), "\n")
	from := max(0, len(lines)-5)
	for i, line := range lines[max(0, len(lines)-2000):] {
		if strings.HasPrefix(line, "panic:") || strings.HasPrefix(line, "fatal error:") {
			from = max(0, len(lines)-2000) + max(0, i-3)
		}
	}
	return strings.Join(lines[from:min(len(lines), from+40)], "\n")
}

// down ends the process with what else is to be done while it is down.
func (h *host) down(do func(*lab.Peer) error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.wanted = false
	return do(h.peer)
}

// up starts the process.
func (h *host) up() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.wanted = true
	if h.peer.Pid() != 0 {
		return nil
	}
	return h.peer.Start()
}

// restart is a planned one.
func (h *host) restart(ctx context.Context) error {
	err := h.down(func(peer *lab.Peer) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopLimit)
		defer cancel()
		return peer.Stop(ctx)
	})
	return errors.Join(err, h.up())
}

func (h *host) excuse(yes bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.excused = yes
}

// awaitUp waits until the peer is ready, over ends of its process.
func (h *host) awaitUp(ctx context.Context) error {
	return h.awaitAfter(ctx, func(error) error { return nil })
}

// awaitRepaired is awaitUp for a peer whose log was damaged: if it says that its store cannot be read, the store is moved away.
func (h *host) awaitRepaired(ctx context.Context) error {
	return h.awaitAfter(ctx, func(ended error) error {
		if !strings.Contains(ended.Error(), "log store is damaged") || !strings.Contains(ended.Error(), "move ") {
			return nil
		}
		return errors.Join(h.down(faults.DropStore), h.up())
	})
}

// awaitAfter waits until the peer is ready, and calls mend with each end of its process meanwhile.
func (h *host) awaitAfter(ctx context.Context, mend func(ended error) error) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for {
		err := h.peer.Await(ctx)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if err := mend(err); err != nil {
			return err
		}
		clients.Sleep(ctx, superviseEvery)
	}
}

// accuse remembers that the peer did something wrong.
func (h *host) accuse(checker, what string) {
	h.say("          %s: %s", h.peer.Name, what)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.wrongs = append(h.wrongs, wrong{at: time.Now(), checker: checker, what: what})
}

// violations are the wrongs since they were asked for last.
func (n *nemesis) violations(recorder *clients.Recorder) []history.Violation {
	var found []history.Violation
	for _, h := range n.hosts {
		h.mu.Lock()
		for _, w := range h.wrongs {
			found = append(found, history.Violation{Checker: w.checker, At: recorder.At(w.at), Key: h.peer.Name, Message: w.what})
		}
		h.wrongs = nil
		h.mu.Unlock()
	}
	return found
}
