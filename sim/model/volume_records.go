package model

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/store"
	"shoal/placement/replvol"
)

// Replicated volumes have the same parts as in production: records in the meta shard (this file), the meta leader's controller
// (volume_controller.go), each peer's agent (volume_agent.go, volume_pods.go), and a volume server that outlives the peer (volume_server.go), with
// its connections and disks. A run without replicated volumes has none of these, and schedules no steps for them.

// volumeKeys is the key prefix of volume records, as in peer/state/records.
const volumeKeys = "/shoal/volumes/"

// volume is the replicated volume of one StatefulSet pod, and has the pod's name.
type volume struct {
	name     string
	workload *Workload
	record   *replvol.Record // as committed; nil until it is created
	// proposed are the successors of record that may still be committed.
	proposed []proposal
	history  volumeHistory
	inSyncAt time.Duration // when the disk of an in-sync replica was last seen to exist
}

type proposal struct {
	record *replvol.Record
	value  string
	accept bool // it accepts the loss of acknowledged writes
}

func (m *Model) addVolumes() {
	for i := range m.cfg.Workloads {
		w := &m.cfg.Workloads[i]
		for ordinal := 0; w.Copies > 0 && ordinal < w.Replicas; ordinal++ {
			v := &volume{name: fmt.Sprintf("%s-%d", w.Name, ordinal), workload: w}
			m.volumes, m.volumeNamed[v.name] = append(m.volumes, v), v
		}
	}
}

// volumeOf returns a pod's volume, or nil.
func (m *Model) volumeOf(pod *corev1.Pod) *volume {
	if v := m.volumeNamed[pod.Name]; v != nil && v.workload.Name == pod.Namespace {
		return v
	}
	return nil
}

// podOf returns a volume's stored pod, or nil if there is none or it is being deleted.
func (m *Model) podOf(v *volume) *corev1.Pod {
	pod, ok := m.shardOf(v.workload.Name).pod(types.NamespacedName{Namespace: v.workload.Name, Name: v.name})
	if !ok || pod.DeletionTimestamp != nil {
		return nil
	}
	return pod
}

// peerID returns the peer's ID, which changes when its disk is wiped.
func (n *node) peerID() string { return n.disk.identity }

// machineOf returns a replica's machine, or nil if the machine has left the cluster or lost its disk.
func (m *Model) machineOf(member *replvol.Member) *node {
	if n := m.byName[member.Node]; !n.left && n.peerID() == member.Host {
		return n
	}
	return nil
}

func encodeRecord(r *replvol.Record) []byte {
	r.Format = replvol.Format
	value, err := json.Marshal(r)
	if err != nil {
		panic(err) // a record has only numbers, strings and times
	}
	return value
}

func (v *volume) decode(value []byte, at store.Revision) *replvol.Record {
	r := &replvol.Record{Name: v.name, Revision: int64(at)}
	if err := json.Unmarshal(value, r); err != nil {
		panic(err) // the model encoded it
	}
	return r
}

// recorded handles a committed record, and notifies the agents. from is the first node that applied it.
func (m *Model) recorded(from *node, event store.Event) {
	v := m.volumeNamed[strings.TrimPrefix(event.Key, volumeKeys)]
	before, r := v.record, v.decode(event.Value, event.Revision)
	accepted := slices.ContainsFunc(v.proposed, func(p proposal) bool { return p.accept && p.value == string(event.Value) })
	v.record, v.proposed = r, nil
	m.tracef("volume %s: %s", v.name, event.Value)
	m.checkRecord(v, before, accepted)
	for _, n := range m.nodes {
		h := n.agent
		if h == nil || h.stale {
			continue
		}
		h.watch.from = from
		h.stale = !h.watch.send(m, "record", m.between(time.Millisecond, 10*time.Millisecond), func() { h.learn(v, r) })
	}
}

// recordTimeout is the timeout of a read of records.
const recordTimeout = 2 * time.Second

// read models records.Volumes.Read: it reads with a quorum, and caches the result. then gets nil for a volume without a record.
func (h *volumeAgent) read(volumes []*volume, then func([]*replvol.Record, error)) {
	m, over := h.model, false
	end := func(found []*replvol.Record, err error) {
		if over {
			return
		}
		over = true
		for i, r := range found {
			h.learn(volumes[i], r)
		}
		then(found, err)
	}
	leader := m.shards[0].leaderFor(h.node)
	if leader == nil {
		h.node.do(retryPropose, "read records", func() { end(nil, errNoLeader) })
		return
	}
	h.node.do(recordTimeout, "read records", func() { end(nil, errUnknown) })
	m.send(h.node, leader.node, "read records", func() {
		leader.readIndex(func() {
			found := make([]*replvol.Record, len(volumes))
			for i, v := range volumes {
				found[i] = v.record
			}
			m.send(leader.node, h.node, "records", func() { end(found, nil) })
		})
	})
}

// write models records.Volumes.Write: then gets the record with its new revision, or nil after a conflict.
func (h *volumeAgent) write(v *volume, p proposal, then func(*replvol.Record, error)) {
	m, key := h.model, volumeKeys+v.name
	value := encodeRecord(p.record)
	p.value = string(value)
	v.proposed = append(v.proposed, p)
	m.proposeTransaction(h.node, m.shards[0], store.Transaction{
		Conditions: []store.Condition{{Key: key, Revision: store.Revision(p.record.Revision)}}, Ops: []store.Op{{Key: key, Value: value}},
	}, nil, func(result store.Result, err error) {
		if err != nil || !result.OK {
			then(nil, err)
			return
		}
		r := v.decode(value, result.Revisions[0])
		h.learn(v, r)
		then(r, nil)
	})
}

// change models records.Volumes.Change: it alters a cached record, and retries after each conflict.
func (h *volumeAgent) change(v *volume, r *replvol.Record, alter func(*replvol.Record) error, then func(*replvol.Record, error)) {
	next := r.Clone()
	if err := alter(&next); err != nil || reflect.DeepEqual(&next, r) {
		then(r, err)
		return
	}
	h.write(v, proposal{record: &next}, func(written *replvol.Record, err error) {
		if written != nil || err != nil {
			then(written, err)
			return
		}
		h.changeNewest(v, alter, then)
	})
}

// changeNewest is change after a read.
func (h *volumeAgent) changeNewest(v *volume, alter func(*replvol.Record) error, then func(*replvol.Record, error)) {
	h.read([]*volume{v}, func(found []*replvol.Record, err error) {
		if err != nil || found[0] == nil {
			then(nil, cmp.Or(err, errNoVolume))
			return
		}
		h.change(v, found[0], alter, then)
	})
}

var errNoVolume = errors.New("there is no such replicated volume")
