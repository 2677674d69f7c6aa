package model

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal/internal/order"
)

// AllFaults returns the explicit and the random faults, sorted by time.
func (c Config) AllFaults() []Fault {
	faults := append(slices.Clone(c.Faults), c.Random.Draw(c.Seed, c.Nodes, c.Zones, c.Shards)...)
	order.By(faults, func(a, b *Fault) int { return cmp.Compare(a.At, b.At) })
	return faults
}

// planFaults validates and schedules every fault.
func (m *Model) planFaults() error {
	if s := m.cfg.Random; s.Faults > 0 && s.Until <= s.From {
		return fmt.Errorf("random faults between %s and %s leave no time", s.From, s.Until)
	}
	for _, f := range m.cfg.AllFaults() {
		if err := f.Check(m.cfg.Nodes, m.cfg.Zones, m.cfg.Shards); err != nil && m.live == nil { // a live cluster's nodes have other names
			return fmt.Errorf("at %s: %w", f.At, err)
		}
		if err := m.cfg.CheckVolumes(f); err != nil {
			return fmt.Errorf("at %s: %w", f.At, err)
		}
		m.schedule(f)
	}
	return nil
}

func (m *Model) schedule(f Fault) {
	m.lastHeal = max(m.lastHeal, f.At+f.For)
	m.after(f.At-m.now, "fault", func() { m.inject(f) })
}

// targets resolves a target to the nodes that it means now. Nodes that have left are excluded.
func (m *Model) targets(text string) []*node {
	var all []*node
	kind, rest, _ := strings.Cut(text, " ")
	number, _ := strconv.Atoi(rest)
	switch {
	case text == "quorum":
		all = m.quorum()
	case text == "all":
		all = slices.Clone(m.nodes)
	case kind == "zone":
		all = slices.DeleteFunc(slices.Clone(m.nodes), func(n *node) bool { return n.zone != rest })
	case kind == "shard":
		for _, r := range m.shards[number].replicas {
			if !r.gone && slices.Contains(m.shards[number].voterIDs, r.id) {
				all = append(all, r.node)
			}
		}
	case kind == targetPrimary, kind == targetBackup:
		all = m.holders(m.volumeNamed[rest+"-0"], kind == targetPrimary)
	case kind == "leader":
		if leader := m.shards[number].leader; leader != nil {
			all = []*node{leader}
		}
	default:
		for _, name := range strings.Split(text, ",") {
			if n := m.byName[name]; n != nil {
				all = append(all, n)
			}
		}
	}
	return slices.DeleteFunc(all, func(n *node) bool { return n.left })
}

// inject applies a fault. A fault that does not apply, such as a second crash or the restart of a running peer, has no effect, so random faults may
// overlap.
func (m *Model) inject(f Fault) {
	if m.core != nil {
		return
	}
	nodes, others := m.targets(f.Target), m.targets(f.Other)
	if f.Kind == Core {
		f.Target = strings.Join(nodeNames(nodes), ",") // this also shows how "quorum" was resolved
	}
	m.tracef("%s", f)
	m.emit(Event{Kind: EventFault, Fault: f, Nodes: nodeNames(append(slices.Clone(nodes), others...))})
	if f.For > 0 {
		form, _ := FormOf(f.Kind)
		names := nodeNames(nodes)
		m.after(f.For, "fault", func() { m.inject(Fault{At: m.now, Kind: form.Ends, Target: strings.Join(names, ",")}) })
	}
	switch f.Kind {
	case Join:
		for range f.Count {
			m.addNode().boot()
		}
	case Cut, Part, Block, Deaf, Mute, Flap, Lose, Delay, Duplicate, Reorder:
		m.addNetworkFault(f, nodes, others)
	case Heal:
		m.network.heal(nodes)
		for _, n := range nodes {
			n.stale = true
			n.changed()
		}
	case Upgrade:
		m.upgrade(nodes, f.By)
	case Overload:
		m.overload(f.Count, f.By)
	case Calm:
		m.load++
	case Core:
		m.healCore(nodes)
	case Recover:
		m.recoverShards(nodes)
	default:
		for _, n := range nodes {
			n.applyFault(f)
		}
	}
	m.checkHeartbeats()
}

// String formats the fault in the syntax of a scenario.
func (f Fault) String() string {
	text := string(f.Kind)
	for _, word := range []string{f.Target, f.Other} {
		if word != "" {
			text += " " + word
		}
	}
	if f.Count != 0 {
		text += fmt.Sprintf(" %d", f.Count)
	}
	if f.By != 0 {
		text += " " + f.By.String()
	}
	if f.Rate != 0 {
		text += fmt.Sprintf(" %g", f.Rate)
	}
	if f.For != 0 {
		text += " for " + f.For.String()
	}
	return text
}

// addNetworkFault starts a network fault.
func (m *Model) addNetworkFault(f Fault, nodes, others []*node) {
	l := &link{kind: f.Kind, a: map[*node]bool{}, b: map[*node]bool{}, by: f.By, rate: f.Rate}
	for _, n := range others {
		l.b[n] = true
	}
	for _, n := range nodes {
		l.a[n] = true
		n.changed()
		if l.dropsAll() {
			n.stale = true
		}
		if n.up {
			n.armWatchdog()
		}
	}
	if len(l.a) == 0 {
		return
	}
	m.network.links = append(m.network.links, l)
	if l.kind == Flap {
		m.flap(l)
	}
}

// flap alternately cuts and restores a link, until all its nodes are healed.
func (m *Model) flap(l *link) {
	if len(l.a) == 0 {
		return
	}
	l.down = !l.down
	for _, n := range m.nodes {
		if l.a[n] {
			n.stale = true
			n.changed()
		}
	}
	m.checkHeartbeats()
	m.after(l.by, "flap", func() { m.flap(l) })
}

// applyFault applies a fault to one machine.
func (n *node) applyFault(f Fault) {
	n.lastFault = n.model.now
	n.changed()
	if n.up {
		n.armWatchdog()
	}
	m := n.model
	switch f.Kind {
	case Crash, Wipe:
		n.crash()
		if f.Kind == Wipe {
			n.wipe()
			n.boot()
		}
	case Kill:
		n.kill()
	case Away:
		n.goAway(f.By)
	case Restart:
		if !n.up || n.dead {
			n.boot()
		}
	case Freeze, Stall, Pause:
		if n.active() {
			n.frozen, n.stale = true, true
		}
		n.paused = n.paused || f.Kind == Pause && n.frozen
		if f.Kind != Freeze && n.frozen && n.server != nil {
			n.server.stall()
		}
	case Thaw:
		n.thaw()
	case Slow:
		n.setSlow(f.Rate)
	case SlowDisk:
		n.disk.slower = f.By
	case StallDisk:
		n.stallDisk()
	case FullDisk:
		n.disk.full = true
	case FailSync:
		for _, d := range n.disk.images {
			d.broken = true
		}
	case Accept:
		n.accept(m.volumes, n.name)
	case Mend:
		n.disk.slower, n.disk.full = 0, false
		n.setSlow(0)
		n.resumeDisk()
	case Jump:
		n.setClock(n.clock.real(m.now)+f.By, n.clock.rate)
	case Drift:
		n.setClock(n.clock.real(m.now), f.Rate)
	case SetClock:
		n.setClock(0, 0)
	case Leave:
		n.leave()
	case Remove:
		n.removeNode()
	case Drain:
		n.drain(true)
	case Uncordon:
		n.drain(false)
	case Handover:
		n.handOver()
	}
}

// longAgo is the heartbeat of a machine that has just started: older than any timeout.
const longAgo = -time.Hour

// crash cuts the machine's power.
func (n *node) crash() {
	if !n.up {
		return
	}
	n.up, n.dead, n.frozen, n.incarnation = false, false, false, n.incarnation+1
	n.offSince = n.model.now
	n.paused = false
	n.heartbeat, n.voucher = longAgo, nil
	for _, c := range n.pods {
		n.model.changedPod(c.pod.Namespace, n)
	}
	clear(n.pods)
	n.losePower()
	n.dropReplicas()
}

// kill kills the peer's process. Pending starts and stops of containers are lost; running containers continue.
func (n *node) kill() {
	if !n.up || n.dead {
		return
	}
	n.dead, n.frozen, n.incarnation, n.stale = true, false, n.incarnation+1, true
	for _, uid := range n.podUIDs() {
		if c := n.pods[uid]; c.running || c.exited {
			c.stopping = false
		} else {
			delete(n.pods, uid)
			n.model.changedPod(c.pod.Namespace, n)
		}
	}
	n.unpause()
	n.resume()
	n.closeVolumes()
	n.dropReplicas()
	n.armWatchdog()
}

func (n *node) dropReplicas() {
	for _, r := range n.replicas {
		if !r.gone {
			r.crash()
		}
	}
}

// wipe replaces the disk of a machine that is down with an empty one.
func (n *node) wipe() {
	for _, r := range n.replicas {
		r.gone = true
	}
	n.replicas = nil
	n.disk = diskState{identity: n.disk.identity + "'"}
}

func (n *node) thaw() {
	if !n.frozen {
		return
	}
	n.frozen = false
	n.unpause()
	n.resume()
	waited := slices.Clone(n.deferred)
	n.deferred = nil
	for _, s := range waited {
		n.do(0, s.kind, s.do)
	}
}

// setClock sets the wall clock. A leader on this node would compare times from both sides of the jump, which production avoids with monotonic
// readings. So the leader rebuilds its view, which resets its timed decisions.
func (n *node) setClock(offset time.Duration, rate float64) {
	n.clock.set(n.model.now, offset, rate)
	n.model.clocksSet = true
	if n.server != nil {
		n.server.drift(rate)
	}
	for _, r := range n.replicas {
		if r.turns != nil && r.turns.leads() {
			r.turns.markStale()
		}
	}
}

// handOver transfers all of the peer's leaderships.
func (n *node) handOver() {
	for _, r := range n.replicas {
		if r.leads && !r.gone {
			r.transfer(0)
		}
	}
}

// unfit reports whether a peer should lead no shard (peer/leader/meta/balancer.go).
func (n *node) unfit() bool {
	return n.leaving || n.disk.full || n.graceUntil > n.model.now || n.stampable() != nil
}
