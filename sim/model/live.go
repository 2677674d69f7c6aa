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

// Live is a real cluster, with which a run begins instead of equal machines and new workloads. Faults name its nodes. The checkers are about
// workloads of the model's own, and do not look at it.
type Live struct {
	// Objects are as the API has them, with times that are moved so that now is Epoch. Kinds that decide nothing here are passed over.
	Objects []placement.Object
	// Voters are those of each shard, by name and its leader first; the meta shard is the first.
	Voters [][]string
	// ShardOf says where namespaces are.
	ShardOf map[string]uint64
	// EvictAfter is the setting evict-after; 0 is the default.
	EvictAfter time.Duration
	// BehindNAT are the nodes that accept no inbound connections, each with those of them that it reaches directly. The other pairs of them need one
	// of the Relays.
	BehindNAT map[string][]string
	Relays    []string
}

// LiveBegins is when such a cluster is as it was found: faults belong after that.
const LiveBegins = 5 * time.Second

// live is what a run knows of the cluster that it began with.
type live struct {
	*Live
	nodes map[string]*corev1.Node
	// sick are pods that are not ready on a node that answers, and controllers that have only such: they stay so.
	sick map[types.UID]bool
	// starts is how long the pods of each controller took from getting a node to being ready.
	starts map[types.UID][]time.Duration
}

// longestStart bounds what is taken for a start: a pod that became ready later has been unready in between.
const longestStart = 2 * time.Minute

// StartOf is how long a pod took from getting a node to being ready.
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
	l := &live{Live: found, nodes: map[string]*corev1.Node{}, sick: map[types.UID]bool{}, starts: map[types.UID][]time.Duration{}}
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
			l.sick[pod.UID], l.sick[owner] = true, true
			continue
		}
		well[owner] = true
		if took, known := StartOf(pod); known && owner != "" {
			l.starts[owner] = append(l.starts[owner], took)
		}
	}
	maps.DeleteFunc(l.sick, func(uid types.UID, _ bool) bool { return well[uid] })
	return l
}

// down reports whether a node does not answer, or is none.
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

// stays reports whether a pod will not become ready.
func (l *live) stays(pod *corev1.Pod) bool {
	return l != nil && (l.sick[pod.UID] || l.sick[controllerOf(pod)])
}

// startDelay is how long a pod takes until it runs: as long as one of its siblings did, whose times are whole seconds.
func (m *Model) startDelay(pod *corev1.Pod) time.Duration {
	if m.live != nil {
		if known := m.live.starts[controllerOf(pod)]; len(known) > 0 {
			return known[m.chance.IntN(len(known))] + m.between(0, 500*time.Millisecond)
		}
	}
	return m.between(300*time.Millisecond, 1500*time.Millisecond)
}

// addLiveNodes makes the machines, on which the pods run that are ready.
func (m *Model) addLiveNodes() {
	for _, name := range slices.Sorted(maps.Keys(m.live.nodes)) {
		m.addNamedNode(name, m.live.nodes[name].Labels[corev1.LabelTopologyZone]).found = m.live.nodes[name]
	}
	for _, o := range m.live.Objects {
		if pod, is := o.(*corev1.Pod); is && placement.Ready(pod) && placement.Active(pod) && !m.live.down(pod.Spec.NodeName) {
			m.byName[pod.Spec.NodeName].pods[pod.UID] = &container{pod: pod, identity: identity(pod), ip: pod.Status.PodIP, running: true}
		}
	}
}

// fill puts a shard's objects into each of its replicas, as if they had started from a snapshot.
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
	for _, w := range s.take(events) {
		if pod, is := w.now.(*corev1.Pod); is {
			m.checks.move(nil, pod)
		}
	}
}

// pods are those that there are, in the order of their shards and keys.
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
