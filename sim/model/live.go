package model

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/store"
	"shoal/placement"
)

// Live is the state of a real cluster, from which a run starts instead of from identical machines and new workloads. Faults use its node names. The
// checkers are off, because they know only the model's own workloads.
type Live struct {
	// Objects come from the API, with their times shifted so that the present is Epoch. Kinds that the model does not use are ignored.
	Objects []placement.Object
	// Voters lists the names of each shard's voters, the leader first. The meta shard comes first.
	Voters [][]string
	// ShardOf maps namespaces to shards.
	ShardOf map[string]uint64
	// EvictAfter is the setting evict-after; 0 is the default.
	EvictAfter time.Duration
	// BehindNAT maps each node that accepts no inbound connections to the other such nodes that it reaches directly. The remaining pairs of these
	// nodes need one of the Relays.
	BehindNAT map[string][]string
	Relays    []string
}

// LiveBegins is when the model of a live cluster has reached the recorded state. Faults should begin later.
const LiveBegins = 5 * time.Second

// live holds what a run derives from its Live cluster.
type live struct {
	*Live
	nodes map[string]*corev1.Node
	// unready has the pods that are not ready on a reachable node, and the controllers that have only such pods. They stay unready.
	unready map[types.UID]bool
	// starts is how long the pods of each controller took from being scheduled to being ready.
	starts map[types.UID][]time.Duration
}

// longestStart is the longest plausible start. A pod that became ready later must have been unready in between.
const longestStart = 2 * time.Minute

// StartOf returns how long a pod took from being scheduled to being ready.
func StartOf(pod *corev1.Pod) (took time.Duration, known bool) {
	placed := placement.PodCondition(pod, corev1.PodScheduled)
	if placed == nil || !placement.Ready(pod) {
		return 0, false
	}
	took = placement.PodCondition(pod, corev1.PodReady).LastTransitionTime.Sub(placed.LastTransitionTime.Time)
	return min(max(took, 0), longestStart), took <= longestStart
}

func controllerOf(pod *corev1.Pod) types.UID {
	return cmp.Or(metav1.GetControllerOfNoCopy(pod), &metav1.OwnerReference{}).UID
}

func newLive(found *Live) *live {
	l := &live{Live: found, nodes: map[string]*corev1.Node{}, unready: map[types.UID]bool{}, starts: map[types.UID][]time.Duration{}}
	well := map[types.UID]bool{"": true}
	for _, o := range found.Objects {
		if node, is := o.(*corev1.Node); is {
			l.nodes[node.Name] = node
		}
	}
	for _, o := range found.Objects {
		pod, is := o.(*corev1.Pod)
		if !is || !placement.Active(pod) || l.down(pod.Spec.NodeName) {
			continue
		}
		owner := controllerOf(pod)
		if !placement.Ready(pod) {
			l.unready[pod.UID], l.unready[owner] = true, true
			continue
		}
		well[owner] = true
		if took, known := StartOf(pod); known && owner != "" {
			l.starts[owner] = append(l.starts[owner], took)
		}
	}
	maps.DeleteFunc(l.unready, func(uid types.UID, _ bool) bool { return well[uid] })
	return l
}

// down reports whether a node is unreachable or does not exist.
func (l *live) down(name string) bool {
	return l.nodes[name] == nil || readiness(l.nodes[name]) == corev1.ConditionUnknown
}

// NeedsRelay reports whether two nodes reach each other only through a relay.
func (l *Live) NeedsRelay(a, b string) bool {
	direct, behind := l.BehindNAT[a]
	_, also := l.BehindNAT[b]
	return behind && also && a != b && !slices.Contains(direct, b)
}

// lacksRelay reports whether two nodes need a relay, and none runs.
func (m *Model) lacksRelay(a, b *node) bool {
	return m.live != nil && m.live.NeedsRelay(a.name, b.name) &&
		!slices.ContainsFunc(m.live.Relays, func(name string) bool { return m.byName[name] != nil && m.byName[name].active() })
}

// staysUnready reports whether a pod will never become ready.
func (l *live) staysUnready(pod *corev1.Pod) bool {
	return l != nil && (l.unready[pod.UID] || l.unready[controllerOf(pod)])
}

// startDelay draws how long a pod takes to start. In a live cluster, that is the time of a random sibling plus jitter, since recorded times are whole
// seconds.
func (m *Model) startDelay(pod *corev1.Pod) time.Duration {
	if m.live != nil {
		if known := m.live.starts[controllerOf(pod)]; len(known) > 0 {
			return known[m.rng.IntN(len(known))] + m.between(0, 500*time.Millisecond)
		}
	}
	return m.between(300*time.Millisecond, 1500*time.Millisecond)
}

// addLiveNodes creates the machines, with running containers for the ready pods.
func (m *Model) addLiveNodes() {
	for _, name := range slices.Sorted(maps.Keys(m.live.nodes)) {
		m.addNamedNode(name, m.live.nodes[name].Labels[corev1.LabelTopologyZone]).liveNode = m.live.nodes[name]
	}
	for _, o := range m.live.Objects {
		if pod, is := o.(*corev1.Pod); is && placement.Ready(pod) && placement.Active(pod) && !m.live.down(pod.Spec.NodeName) {
			m.byName[pod.Spec.NodeName].pods[pod.UID] = &container{pod: pod, identity: identity(pod), ip: pod.Status.PodIP, running: true}
		}
	}
}

// fill loads a shard's objects into each of its replicas, as if from a snapshot.
func (m *Model) fill(s *shard) {
	tx := store.Transaction{Stamp: store.At(Epoch)}
	for _, o := range m.live.Objects {
		key, known := knownKey(o)
		if known && (o.GetNamespace() == "" && s.number == 0 || o.GetNamespace() != "" && m.shardOf(o.GetNamespace()) == s) {
			tx.Ops = append(tx.Ops, store.Op{Key: key, Value: encode(o)})
		}
	}
	var events []store.Event
	for _, r := range s.replicas {
		_, events = r.state.Apply(tx)
		r.base, r.baseTerm, r.synced, r.commit, r.applied = 1, 1, 1, 1, 1 // so a new replica needs a snapshot, too
	}
	for _, w := range s.applyEvents(events) {
		if pod, is := w.now.(*corev1.Pod); is {
			m.checks.move(nil, pod)
		}
	}
}

// pods returns all stored pods, ordered by shard and key.
func (m *Model) pods() (pods []*corev1.Pod) {
	for _, s := range m.shards {
		for _, key := range s.keys() {
			if pod, is := s.objects[key].(*corev1.Pod); is {
				pods = append(pods, pod)
			}
		}
	}
	return pods
}
