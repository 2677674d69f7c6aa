package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/cli/lab"
	"shoal/cli/lab/faults"
	"shoal/sim/clients"
)

// faultKind is one way to hurt a cluster.
type faultKind struct {
	// help says what it does, for people.
	help string
	// spread is whom it concerns at once.
	spread spread
	// long says that it lasts several times as long as others, where there is time.
	long bool
	// gentle says that clients must not suffer though all peers are concerned.
	gentle bool
	// do hurts, waits until the planned end, and heals. Its error is about the harness, not the cluster.
	do func(ctx context.Context, n *nemesis, p planned) error
}

// faultKinds are all of them, by name. It is filled in init, because planning reads it and the faults plan nothing.
var faultKinds = map[string]faultKind{
	"kill":       {help: "kill -9 of the peer's process; containers go on", do: kill},
	"away":       {help: "kill -9 of the peer's process, which stays away for less or more than restart-grace-period", long: true, do: kill},
	"crash":      {help: "kill -9 of everything on the host", do: crash},
	"power":      {help: "power loss: what was not synced to the disk is gone", do: losePower},
	"disk-error": {help: "every write and fsync fails with EIO, until the disk is replaced by what was synced", do: breakDisk},
	"disk-full":  {help: "no room on the disk", do: fillDisk},
	"pause":      {help: "SIGSTOP, then SIGCONT", do: pause},
	"host-pause": {help: "SIGSTOP for everything on the host, which drops all packets meanwhile", long: true, do: pauseHosts},
	"all-pause":  {help: "the same for all hosts at once", spread: all, long: true, do: pauseHosts},
	"disk-stall": {help: "every write to the disk waits", long: true, do: stallDisk},
	"outage":     {help: "no packet between any two hosts, long enough for TCP to back off", spread: all, long: true, do: outage},
	"slow":       {help: "a small share of one processor", do: slow},
	"isolate":    {help: "no packet to or from all others", do: isolate},
	"halves":     {help: "no packet between two halves", spread: half, do: isolate},
	"oneway":     {help: "no packet to the others, or none from them", do: oneWay},
	"flap":       {help: "isolated and not, several times", do: flap},
	"loss":       {help: "lost packets everywhere, 2 to 30 of 100", spread: all, do: lose},
	"shaky":      {help: "packets come late, in another order, twice, or not at all", do: shake},
	"clock":      {help: "the clock jumps by seconds or hours, forward or back", do: jump},
	"bit-flip":   {help: "kill -9, and one bit at the end of the log is another one", do: flipBit},
	"raft-panic": {help: "a message that breaks a raft invariant of one shard's replica", do: panicRaft},
	"flush":      {help: "all rules of the firewall, forwarding and some routes are taken away", do: flush},
	"thin":       {help: "a line of 30 to 200 KB/s, which delays and loses", do: thin},
	"restart":    {help: "a planned restart", do: restart},
	"clone":      {help: "a copy of the peer's data directory is started on another host", do: clone},
	"roll":       {help: "a planned restart of all peers, one after another", spread: all, gentle: true, do: roll},
}

// faultNames lists all kinds in order.
func faultNames() []string { return slices.Sorted(maps.Keys(faultKinds)) }

func kill(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	return errors.Join(victim.down((*lab.Peer).KillProcess), n.hold(ctx, p), victim.up())
}

func crash(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	return errors.Join(victim.down((*lab.Peer).Kill), n.hold(ctx, p), victim.up())
}

func losePower(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	err := victim.down(func(peer *lab.Peer) error { return errors.Join(faults.BreakDisk(peer), peer.Kill()) })
	return errors.Join(err, n.hold(ctx, p), victim.down(faults.RepairDisk), victim.up())
}

// breakDisk leaves the process alone with a disk that fails. It may end, and is then started again and again, as an init system would.
func breakDisk(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	victim.excuse(true)
	defer victim.excuse(false)
	err := errors.Join(faults.BreakDisk(victim.peer), n.hold(ctx, p))
	return errors.Join(err, victim.down((*lab.Peer).Kill), victim.down(faults.RepairDisk), victim.up())
}

func fillDisk(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	victim.excuse(true)
	defer victim.excuse(false)
	err := errors.Join(faults.FillDisk(victim.peer), n.hold(ctx, p), faults.FreeDisk(victim.peer))
	return errors.Join(err, victim.awaitUp(ctx))
}

func pause(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	return errors.Join(faults.Pause(victim.peer), n.hold(ctx, p), faults.Resume(victim.peer))
}

func pauseHosts(ctx context.Context, n *nemesis, p planned) error {
	err := n.trouble(p, n.between(p, true, true))
	for _, peer := range p.peers {
		n.hosts[peer].paused.Add(1)
		err = errors.Join(err, faults.PauseHost(n.hosts[peer].peer))
	}
	err = errors.Join(err, n.hold(ctx, p), n.trouble(p, nil))
	for _, peer := range p.peers {
		err = errors.Join(err, faults.ResumeHost(n.hosts[peer].peer))
		time.AfterFunc(faults.ResumeWindow, func() { n.hosts[peer].paused.Add(-1) })
	}
	return err
}

func stallDisk(ctx context.Context, n *nemesis, p planned) error {
	resume, err := faults.HangDisk(n.hosts[p.peers[0]].peer)
	if err != nil {
		return err
	}
	return errors.Join(n.hold(ctx, p), resume())
}

func outage(ctx context.Context, n *nemesis, p planned) error {
	return errors.Join(n.trouble(p, n.everywhere(1)), n.hold(ctx, p), n.trouble(p, nil))
}

func slow(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	return errors.Join(faults.Slow(victim.peer, 0.05+p.degree*0.2), n.hold(ctx, p), faults.Slow(victim.peer, 0))
}

func isolate(ctx context.Context, n *nemesis, p planned) error {
	return errors.Join(n.trouble(p, n.between(p, true, true)), n.hold(ctx, p), n.trouble(p, nil))
}

func oneWay(ctx context.Context, n *nemesis, p planned) error {
	out := p.degree < 0.5
	return errors.Join(n.trouble(p, n.between(p, out, !out)), n.hold(ctx, p), n.trouble(p, nil))
}

// flap changes its mind 0.2 to 1.2 s after the last time.
func flap(ctx context.Context, n *nemesis, p planned) error {
	period := time.Duration(200+1000*p.degree) * time.Millisecond
	var failed error
	for cut := true; ctx.Err() == nil && n.left(p) > 0; cut = !cut {
		var paths []faults.Path
		if cut {
			paths = n.between(p, true, true)
		}
		failed = errors.Join(failed, n.trouble(p, paths))
		clients.Sleep(ctx, min(period, n.left(p)))
	}
	return errors.Join(failed, n.trouble(p, nil))
}

func lose(ctx context.Context, n *nemesis, p planned) error {
	return errors.Join(n.trouble(p, n.everywhere(0.02+0.28*p.degree)), n.hold(ctx, p), n.trouble(p, nil))
}

// everywhere are all paths between hosts, with a share of lost packets.
func (n *nemesis) everywhere(loss float64) []faults.Path {
	var paths []faults.Path
	for _, from := range n.hosts {
		for _, to := range n.hosts {
			if from != to {
				paths = append(paths, faults.Path{From: from.peer, To: to.peer, Loss: loss})
			}
		}
	}
	return paths
}

func thin(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]].peer
	return errors.Join(faults.SetRate(victim, uint64(30e3+170e3*p.degree)), n.hold(ctx, p), faults.SetRate(victim, 0))
}

// shake delays packets by up to a tenth of a second, those behind overtake them, and some come twice.
func shake(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]].peer
	line := faults.Line{
		Delay: time.Duration(p.degree*20) * time.Millisecond, Jitter: time.Duration(1+p.degree*80) * time.Millisecond,
		Duplicate: 0.02 + 0.2*p.degree, Loss: 0.02 * p.degree,
	}
	return errors.Join(n.injector.SetLine(victim, line), n.hold(ctx, p), n.injector.SetLine(victim, faults.Line{}))
}

// jump sets a clock between three seconds and six hours off; the degree decides in which direction too.
func jump(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]].peer
	far := 2*p.degree - 1 // -1 to 1
	ahead := time.Duration(far*far*far*float64(6*time.Hour)) + 3*time.Second
	if far < 0 {
		ahead -= 6 * time.Second
	}
	return errors.Join(n.injector.SetClock(victim, ahead), n.hold(ctx, p), n.injector.SetClock(victim, 0))
}

// flipBit damages what a killed peer wrote last, acknowledged or not. It must find out and get what it lacks from the others, which works as
// long as these are a majority: so it is the same peer each time, and any other is only killed. Damage that belongs to no one replica keeps
// the peer down: then its store is moved away, as it asks for.
func flipBit(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	victim.excuse(true)
	defer victim.excuse(false)
	damage := func(peer *lab.Peer) error {
		if err := peer.KillProcess(); err != nil {
			return err
		}
		if n.mayDamage(victim) {
			return faults.FlipBit(peer, p.degree)
		}
		return nil
	}
	return errors.Join(victim.down(damage), n.hold(ctx, p), victim.up(), victim.awaitRepaired(ctx))
}

// backWithin is how long a peer may take to put back what others took away. On a quiet host it is a hundredth of that.
const backWithin = 5 * time.Second

// flush takes away what the peer has in its host's kernel, and wants it back. Rules of other faults went with it.
func flush(ctx context.Context, n *nemesis, p planned) error {
	victim := n.hosts[p.peers[0]]
	flushed, err := faults.Flush(victim.peer)
	if err := errors.Join(err, n.trouble(p, nil)); err != nil {
		return err
	}
	begun := time.Now()
	for {
		missing, err := flushed.Missing()
		if err != nil || len(missing) == 0 || ctx.Err() != nil {
			return errors.Join(err, n.hold(ctx, p))
		}
		if time.Since(begun) > backWithin {
			victim.accuse("upkeep", fmt.Sprintf("not back %v after it was taken away: %v", backWithin, missing))
			return n.hold(ctx, p)
		}
		clients.Sleep(ctx, 10*time.Millisecond)
	}
}

// cloneLimit is how long a copy of a peer may take to end by itself: a start on a busy machine, and the gossip's verdict if it began unseen.
const cloneLimit = 30 * time.Second

// clone starts a peer a second time, as a clone of its virtual machine does. The copy has to find that out and end; the original goes on.
func clone(ctx context.Context, n *nemesis, p planned) error {
	n.cloning.Lock()
	defer n.cloning.Unlock()
	victim := n.hosts[p.peers[0]]
	second, err := faults.Copy(victim.peer, n.spare)
	if err != nil {
		return err
	}
	if err := second.Start(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-second.Exited():
		if words := lastWords(second); !strings.Contains(words, "copy of its data directory") {
			victim.accuse("identity", "a copy of the peer ended without saying why:\n"+words)
		}
	case <-time.After(cloneLimit):
		victim.accuse("identity", "a copy of the peer runs beside it:\n"+lastWords(second))
	}
	return faults.Discard(second)
}

func restart(ctx context.Context, n *nemesis, p planned) error {
	return n.hosts[p.peers[0]].restart(ctx)
}

func roll(ctx context.Context, n *nemesis, p planned) error {
	for _, peer := range p.peers {
		if err := n.hosts[peer].restart(ctx); err != nil {
			return err
		}
		if err := n.hosts[peer].awaitUp(ctx); err != nil {
			return err
		}
	}
	return nil
}
