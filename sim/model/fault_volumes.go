package model

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/consensus/store"
	"shoal/placement/replvol"
)

// Prefixes of the targets that select machines by their role for the volume of a StatefulSet's first pod.
const (
	targetPrimary = "primary"
	targetBackup  = "backup"
)

// CheckVolumes returns an error if a fault targets a volume that does not exist.
func (c Config) CheckVolumes(f Fault) error {
	for _, text := range []string{f.Target, f.Other} {
		kind, name, _ := strings.Cut(text, " ")
		has := func(w Workload) bool { return w.Name == name && w.Copies > 0 }
		if (kind == targetPrimary || kind == targetBackup) && !slices.ContainsFunc(c.Workloads, has) {
			return fmt.Errorf("%s: there is no statefulset %q with copies", f.Kind, name)
		}
	}
	return nil
}

// holders returns the current or last primary of a volume, or the machines with its other replicas.
func (m *Model) holders(v *volume, primary bool) (nodes []*node) {
	if v == nil || v.record == nil {
		return nil
	}
	for i := range v.record.Members {
		member := &v.record.Members[i]
		if n := m.machineOf(member); n != nil && !member.Dropped && (member.ID == v.record.Primary) == primary {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// hasVolumeReplicas reports whether a record assigns a replica to the machine. A leaving peer waits until none does.
func (n *node) hasVolumeReplicas() bool {
	return slices.ContainsFunc(n.model.volumes, func(v *volume) bool { return v.record != nil && v.record.On(n.peerID()) != nil })
}

// stall pauses the volume server and the pods that use its volumes.
func (p *volumeServer) stall() {
	p.stalled = true
	for _, e := range p.entries {
		if c := p.replicaOf(e.volume); c != nil && c.container() != nil {
			c.container().frozen = true
		}
	}
}

// resume continues a stalled volume server. Each consumer submits a write and a flush before the server has read its clock.
func (n *node) resume() {
	p := n.server
	if p == nil || !p.stalled {
		return
	}
	waited := p.deferred
	p.stalled, p.deferred = false, nil
	for _, e := range p.entries {
		c := p.replicaOf(e.volume)
		if c == nil || c.consumer == nil || !c.consumer.appeared {
			continue
		}
		c.handle(func() { c.write(n.model.rng.IntN(blocks)); c.flush() })
		if c.hold == running {
			c.thaw()
		}
	}
	for _, s := range waited {
		p.do(0, s.kind, s.do)
	}
}

// accept runs peer volume accept on a machine, for every volume that can continue only with data loss. An empty node selects the newest replica.
func (n *node) accept(volumes []*volume, node string) {
	m, h := n.model, n.agent
	if !n.active() || h == nil {
		return
	}
	h.read(volumes, func(found []*replvol.Record, _ error) {
		for i, r := range found {
			if r == nil {
				continue
			}
			v, next := volumes[i], r.Clone()
			if loss, err := next.Accept(node, h.alive); err == nil {
				h.write(v, proposal{record: &next, accept: true}, func(written *replvol.Record, _ error) {
					if written != nil {
						m.emitVolume(v, "a loss of volume %s is accepted: %s", v.name, loss)
					}
				})
			}
		}
	})
}

// acceptAfter is how long an administrator takes to accept the loss of a volume's last in-sync replica, after its disk is gone or has failed.
const acceptAfter = 10 * time.Second

// watchVolumes emits the volumes' health. If all in-sync replicas were wiped or removed, or have failed, it accepts the loss as an administrator
// would. No guarantee covers that case, but the invariants must hold again afterwards.
func (m *Model) watchVolumes() {
	if len(m.volumes) == 0 {
		return
	}
	for _, n := range m.nodes {
		if n.disk.slower > 0 || n.disk.full || slices.ContainsFunc(m.network.links, func(l *link) bool { return l.a[n] && l.delays() }) {
			n.lateAt = m.now
		}
	}
	for _, v := range m.volumes {
		m.emitHealth(v)
		there := func(member replvol.Member) bool {
			return member.InSync && member.Usable() && m.machineOf(&member) != nil
		}
		if r := v.record; r == nil || r.Unsure || slices.ContainsFunc(r.Members, there) {
			v.inSyncAt = m.now
		} else if user := m.shards[0].leader; user != nil && m.now-v.inSyncAt > acceptAfter {
			user.accept([]*volume{v}, "")
		}
	}
}

// rewindVolumes resets the volume records to those of a recovered meta shard. It returns the transaction that marks them as unsure, or nil. That
// transaction must be the first entry of the new term, because a replica that acted on an unmarked record would fork the volume's history.
func (r *replica) rewindVolumes() *store.Transaction {
	m := r.model
	tx := &store.Transaction{Stamp: r.node.stamp()}
	for _, v := range m.volumes {
		v.record, v.proposed = nil, nil
		kv, ok := r.state.View().Get(volumeKeys + v.name)
		if !ok {
			continue
		}
		v.record, v.history.rolledBack, v.history.recovered = v.decode(kv.Value, kv.Mod), true, true
		if m.cfg.bug == bugUnsureLate {
			r.node.do(200*time.Millisecond, "doubt", func() { r.node.agent.markUnsure(v) })
			continue
		}
		next := v.record.Clone()
		next.Doubt()
		tx.Ops = append(tx.Ops, store.Op{Key: kv.Key, Value: encodeRecord(&next)})
	}
	for _, n := range m.nodes {
		if n.agent != nil {
			n.agent.stale = true
		}
	}
	if len(tx.Ops) == 0 {
		return nil
	}
	binary.BigEndian.PutUint64(tx.ID[:], m.rng.Uint64()|1)
	return tx
}

// markUnsure marks a record with an ordinary request, which other requests may overtake.
func (h *volumeAgent) markUnsure(v *volume) {
	h.changeNewest(v, func(r *replvol.Record) error { r.Doubt(); return nil }, func(_ *replvol.Record, err error) {
		if err != nil {
			h.markUnsure(v)
		}
	})
}

// coversVolumes reports whether the machines have an in-sync replica of every volume, whichever of the proposed records is committed.
func (m *Model) coversVolumes(nodes []*node) bool {
	kept := func(member replvol.Member) bool { return member.InSync && slices.Contains(nodes, m.machineOf(&member)) }
	lacks := func(r *replvol.Record) bool { return r != nil && !slices.ContainsFunc(r.Members, kept) }
	return !slices.ContainsFunc(m.volumes, func(v *volume) bool {
		return lacks(v.record) || slices.ContainsFunc(v.proposed, func(p proposal) bool {
			return (v.record == nil || p.record.Revision == v.record.Revision) && lacks(p.record)
		})
	})
}
