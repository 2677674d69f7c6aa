package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/store"
	"shoal/internal/rules/fencing"
	"shoal/peer/liveness/lease"
	"shoal/placement"
	"shoal/placement/replvol"
	"shoal/runtime/capacity"
	"shoal/runtime/containerd/fence"
)

// node is one machine: its peer's process, its containers, and the watchdog that outlives the process.
type node struct {
	model    *Model
	name     string
	index    int
	zone     string
	liveNode *corev1.Node // the Node object from a live cluster

	up          bool // the machine runs
	dead        bool // the peer's process is dead; containers keep running
	frozen      bool // the peer's process is paused; containers keep running
	paused      bool // the containers and the watchdog are paused too
	incarnation int  // of the peer's process; steps of an earlier incarnation are dropped
	deferred    []step
	stale       bool    // changes were missed while the node was unreachable
	slow        float64 // slowdown factor; 0 is 1
	slowed      []*slowStep
	disk        diskState
	clock       wallClock
	seen        store.Revision // the highest revision that the peer's process has seen
	replicas    []*replica
	leaving     bool          // its replicas and pods are being moved away
	left        bool          // it has left the cluster
	draining    bool          // its pods are being evicted
	graceUntil  time.Duration // the end of the grace period for an announced restart
	stopping    bool          // it has announced a restart, and has not started since
	offSince    time.Duration // when the machine last lost power
	voucher     *voucher      // vouches for the host until the next peer renews its lease; nil if not needed

	agent  *volumeAgent  // nil while no peer runs, or if the run has no replicated volumes
	server *volumeServer // nil while the machine is off, or if the run has no replicated volumes
	lateAt time.Duration // when its disk or connections were last seen to be slow; 0 if never

	ledger *capacity.Ledger
	bound  podList // the peer's view of its own pods, by shard
	known  bool    // bound is complete
	pods   map[types.UID]*container
	ips    int // pod addresses assigned so far
	// reserved is when each pod's reservation was last requested, for the reservations checker.
	reserved map[types.UID]time.Duration

	booted  time.Duration // when the peer's process was started
	renewed time.Duration // when the last successful lease renewal began
	// heartbeat is the watchdog's copy of renewed. It survives a restart of the peer, but not of the machine, and lies in the future during an
	// announced restart.
	heartbeat     time.Duration
	fenced        bool
	standing      lease.Standing // of a fenced node
	watchdogArmed bool           // a watchdog tick is scheduled
	lastFault     time.Duration  // when a fault last began or ended here
	dirty         map[types.UID]bool
}

// container is a pod's container; in the model, each pod has exactly one.
type container struct {
	pod      *corev1.Pod
	ip       string
	running  bool // its processes exist
	frozen   bool // its processes are frozen, because their volume is unavailable
	stopping bool
	identity bool
	overdue  bool // the fencing checker has reported it

	// For a Job's pod; see job.go.
	begun    time.Duration // when it was last started
	restarts int
	exited   bool // it has exited, and will not be restarted
	failed   bool // with an error
	ended    time.Time
}

// Timings of peer/node/status.go.
const (
	statusInterval = 10 * time.Second
	retryReport    = 250 * time.Millisecond
)

// do schedules a step of the peer's process. The step waits while the process is frozen, and is dropped if the process has died.
func (n *node) do(delay time.Duration, kind string, do func()) {
	incarnation := n.incarnation
	n.later(delay, kind, func() {
		switch {
		case n.incarnation != incarnation || !n.up || n.dead:
		case n.frozen:
			n.deferred = append(n.deferred, step{kind: kind, do: do})
		default:
			do()
		}
	})
}

// boot starts the peer's process. Its loops start in random order, as in production.
func (n *node) boot() {
	m := n.model
	n.incarnation++
	n.up, n.dead, n.frozen, n.fenced, n.known, n.stale = true, false, false, false, false, true
	n.ledger, n.bound, n.dirty, n.deferred = capacity.NewLedger(), nil, map[types.UID]bool{}, nil
	n.reserved = map[types.UID]time.Duration{}
	n.disk.waiting = nil
	n.booted, n.renewed, n.stopping = m.now, m.now, false
	n.forgetClock()
	n.seen = 0
	for _, r := range n.replicas {
		if !r.gone {
			r.electing, r.ticking, r.changing = false, false, false // the previous process's timers are gone
			n.observe(r.state.View().Revision())
		}
	}
	n.changed()
	n.armWatchdog()
	n.do(m.between(0, lease.RenewInterval), "renew", n.renew)
	n.do(m.between(50*time.Millisecond, 500*time.Millisecond), "status", n.syncStatus)
	n.do(m.between(50*time.Millisecond, 500*time.Millisecond), "sync", n.sync)
	n.reconcileReplicas()
	n.openVolumes()
}

// sync periodically reads all shards again if the node has missed changes.
func (n *node) sync() {
	if n.stale && n.canReadAll() {
		before := n.known
		n.stale, n.known = false, true
		for _, s := range n.model.shards {
			n.syncShard(s)
		}
		all := n.bound.byUID()
		if n.model.cfg.bug != bugReservationKept || !before {
			n.ledger.SetRunning(all)
		}
		n.model.tracef("%s knows its %d pods", n.name, len(all))
		if n.fenced && n.model.now-n.renewed < fence.After && n.accepted() {
			n.unfence()
		}
		n.stopOrphans()
		for _, pod := range n.bound.byUID() {
			n.upsert(pod)
		}
		n.changed()
	}
	if !n.known {
		n.startEarly()
	}
	n.do(n.model.between(100*time.Millisecond, slowestFeed), "sync", n.sync)
}

// startEarly runs while a new process can read only some shards. It starts their pods that may safely run twice, and reports their other pods as not
// ready.
func (n *node) startEarly() {
	for _, s := range n.model.shards {
		if s.number == 0 && !n.canRead(s) {
			return // the peer does not know which shards exist
		}
		if s.number == 0 || !n.canRead(s) {
			continue
		}
		n.syncShard(s)
		for _, bound := range slices.Clone(n.bound.in(int(s.number))) {
			switch pod := bound.pod; {
			case n.pods[pod.UID] != nil || pod.DeletionTimestamp != nil:
			case !identity(pod):
				n.start(pod)
			case placement.Ready(pod):
				n.report(pod)
			}
		}
	}
}

// stopOrphans stops the containers from before the peer's start whose pods are no longer bound to this node.
func (n *node) stopOrphans() {
	for _, uid := range n.podUIDs() {
		if n.ownPod(n.pods[uid].pod) == nil || n.model.cfg.bug == bugRestartKills && n.model.now-n.booted < 5*time.Second {
			n.stop(uid, 2*time.Second, endMoved)
		}
	}
}

// slowestFeed is the longest time to notice a stalled connection and reconnect.
const slowestFeed = 3 * time.Second

func (n *node) canReadAll() bool {
	return !slices.ContainsFunc(n.model.shards, func(s *shard) bool { return !n.canRead(s) })
}

// canRead reports whether the node can read a shard from its leader, or from any voter that the leader reaches; production's feeds fail over between
// replicas in the same way. Without a leader any voter will do, because nothing is committed that the voter could miss.
func (n *node) canRead(s *shard) bool {
	if s.leader != nil && n.model.reaches(s.leader, n) {
		return true
	}
	return slices.ContainsFunc(s.replicas, func(r *replica) bool {
		return !r.gone && r.voter() && n.model.reaches(r.node, n) && (s.leader == nil || n.model.reaches(s.leader, r.node))
	})
}

// ownPod returns the peer's version of a pod, or nil if the pod is not bound here as far as the peer knows.
func (n *node) ownPod(of *corev1.Pod) *corev1.Pod {
	return n.bound.get(int(n.model.shardOf(of.Namespace).number), of.UID)
}

// syncShard updates the node's pods from a data shard, or its Node object from the meta shard.
func (n *node) syncShard(s *shard) {
	if !n.canRead(s) {
		n.stale = true
		return
	}
	if s.number == 0 {
		n.writeStatus()
		return
	}
	group, want, changed := int(s.number), n.model.checks.boundTo(s, n.name), false
	for _, had := range slices.Clone(n.bound.in(group)) {
		if want.get(group, had.pod.UID) == nil {
			changed = true
			n.bound.drop(group, had.pod.UID)
			n.remove(had.pod.UID)
		}
	}
	for _, listed := range slices.Clone(want) {
		pod := listed.pod
		if had := n.bound.get(group, pod.UID); had == nil || had.ResourceVersion != pod.ResourceVersion {
			changed = true
			n.bound.put(group, pod)
			if n.known {
				n.ledger.Upsert(pod)
				n.upsert(pod)
			}
		}
	}
	if changed {
		n.model.changedLedger(n)
	}
}

func (n *node) remove(uid types.UID) {
	if n.model.cfg.bug != bugReservationKept {
		n.ledger.Remove(uid)
	}
	n.stop(uid, 2*time.Second, endMoved)
}

// upsert reconciles the container of a bound pod.
func (n *node) upsert(pod *corev1.Pod) {
	c := n.pods[pod.UID]
	if c != nil {
		c.pod = pod
	}
	switch {
	case pod.DeletionTimestamp != nil && c == nil, c != nil && c.exited:
		n.report(pod)
	case pod.DeletionTimestamp != nil:
		n.stop(pod.UID, 5*time.Second, endDeleted)
	case c == nil:
		n.start(pod)
	case c.running && !c.stopping && !placement.Ready(pod):
		n.report(pod) // the pod was marked unready while this node was unreachable
	}
}

// identity reports whether a pod belongs to a StatefulSet. The checkers allow one running container per name, whatever the fencing policy.
func identity(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Kind == placement.KindStatefulSet
}

// fences reports whether the node stops a container when its lease expires. As in runtime/pods, only a pod that has started can be exempt.
func (n *node) fences(c *container) bool {
	if !c.identity || !c.running {
		return c.identity
	}
	m := n.model
	if m.cfg.bug == bugFenceTooLittle && len(c.pod.Spec.Volumes) == 0 {
		return false
	}
	return fencing.Classify(c.pod, func(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		return m.boundClaim(c.pod.Namespace, name)
	}, replvol.Driver).For(c.pod) == fencing.Fenced
}

// boundClaim returns a stored claim and its volume. Either is nil if it does not exist.
func (m *Model) boundClaim(namespace, name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	key := keyOf(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}})
	claim, ok := m.shardOf(namespace).objects[key].(*corev1.PersistentVolumeClaim)
	if !ok {
		return nil, nil
	}
	key = keyOf(&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName}})
	volume, _ := m.shards[0].objects[key].(*corev1.PersistentVolume)
	return claim, volume
}

func (n *node) start(pod *corev1.Pod) {
	if placement.Ready(pod) {
		n.report(pod) // the pod is not ready, whatever its status said before the container stopped
	}
	if n.fenced && identity(pod) {
		return
	}
	c := &container{pod: pod, identity: identity(pod), ip: n.nextIP()}
	n.pods[pod.UID] = c
	if len(pod.Status.ContainerStatuses) > 0 {
		c.restarts = int(pod.Status.ContainerStatuses[0].RestartCount)
	}
	if n.interrupted(pod) {
		n.exited(c, true)
		n.report(pod)
		return
	}
	n.do(n.model.startDelay(pod), "start", func() { n.started(c) })
}

// started makes a container run, or retries later. A full disk has no space for a container, and a StatefulSet pod does not start without a lease.
func (n *node) started(c *container) {
	pod := c.pod
	switch {
	case n.pods[pod.UID] != c || c.stopping, n.model.live.staysUnready(pod):
	case n.disk.full, c.identity && n.model.now-n.heartbeat > fence.After+n.model.fencingDelay():
		n.do(time.Second, "start", func() { n.started(c) })
	case !n.mounted(c):
		n.do(100*time.Millisecond, "start", func() { n.started(c) })
	default:
		c.running = true
		n.model.changedPod(pod.Namespace, n)
		n.model.tracef("%s runs %s/%s", n.name, pod.Namespace, pod.Name)
		n.model.checks.started(n, c)
		n.run(c)
		n.do(n.model.between(100*time.Millisecond, time.Second), "ready", func() { n.report(pod) })
	}
}

// stop stops a pod's container within the time most, for the reason why.
func (n *node) stop(uid types.UID, most time.Duration, why string) {
	c := n.pods[uid]
	if c == nil || c.stopping {
		return
	}
	if c.exited {
		delete(n.pods, uid)
		n.model.changedPod(c.pod.Namespace, n)
		return
	}
	c.stopping = true
	n.model.checks.restarts.ended(n.model, n, c, why)
	if !c.running {
		n.ended(uid, c)
		return
	}
	n.do(n.model.between(50*time.Millisecond, most), "stop", func() { n.ended(uid, c) })
}

func (n *node) ended(uid types.UID, c *container) {
	if n.pods[uid] != c {
		return
	}
	delete(n.pods, uid)
	n.model.changedPod(c.pod.Namespace, n)
	n.model.tracef("%s has ended %s/%s", n.name, c.pod.Namespace, c.pod.Name)
	if pod := n.ownPod(c.pod); pod != nil {
		n.report(pod)
		if pod.DeletionTimestamp == nil {
			n.start(pod)
		}
	}
}

// report writes a pod's status, and retries until it is committed.
func (n *node) report(pod *corev1.Pod) {
	if n.dirty[pod.UID] {
		return
	}
	n.dirty[pod.UID] = true
	n.do(n.model.commitDelay(), "report", func() { n.tryReport(pod) })
}

func (n *node) tryReport(known *corev1.Pod) {
	uid, pod := known.UID, n.ownPod(known)
	if pod == nil {
		delete(n.dirty, uid)
		return
	}
	s := n.model.shardOf(pod.Namespace)
	stored, ok := s.pod(types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name})
	if !ok || stored.UID != uid {
		delete(n.dirty, uid)
		return
	}
	c := n.pods[uid]
	var changes []placement.Change
	if stored.DeletionTimestamp != nil && (c == nil || c.exited) {
		changes = n.deletionChanges(stored, c)
	} else {
		want := stored.DeepCopy()
		want.Status = statusOf(stored, c, n.wall())
		if c != nil && n.model.jobOf(stored) != nil {
			c.describe(&want.Status)
		}
		changes = []placement.Change{{Verb: placement.UpdateStatus, Object: want, UID: uid}}
	}
	n.model.propose(n, s, changes, func(err error) {
		if err != nil {
			n.do(retryReport, "report", func() { n.tryReport(known) })
			return
		}
		delete(n.dirty, uid)
		if now := n.ownPod(known); now != nil && n.outdated(now) {
			n.report(now)
		}
	})
}

// outdated reports whether a pod's container has changed since its state was reported.
func (n *node) outdated(pod *corev1.Pod) bool {
	c := n.pods[pod.UID]
	runs := c != nil && c.running && !c.stopping
	stored, ok := n.model.shardOf(pod.Namespace).pod(types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name})
	return ok && stored.UID == pod.UID && (placement.Ready(stored) != runs || c == nil && stored.DeletionTimestamp != nil ||
		c != nil && c.exited && !placement.Finished(stored))
}

// statusOf returns a pod's status as its node sees it.
func statusOf(stored *corev1.Pod, c *container, now time.Time) corev1.PodStatus {
	status := *stored.Status.DeepCopy()
	ready := corev1.ConditionFalse
	if c != nil && c.running && !c.stopping {
		ready, status.Phase, status.PodIP = corev1.ConditionTrue, corev1.PodRunning, c.ip
	}
	at := metav1.NewTime(now)
	for i := range status.Conditions {
		if have := &status.Conditions[i]; have.Type == corev1.PodReady {
			if have.Status != ready {
				*have = corev1.PodCondition{Type: corev1.PodReady, Status: ready, LastTransitionTime: at}
			}
			return status
		}
	}
	status.Conditions = append(status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: ready, LastTransitionTime: at})
	return status
}

// renew renews the node's lease, and fences the node if renewals fail, as peer/liveness/heartbeat does.
func (n *node) renew() {
	m := n.model
	n.do(lease.RenewInterval, "renew", n.renew)
	n.fence()
	begun, asked, seen := m.now, n.moment(), n.seen
	leader := m.shards[0].leaderFor(n)
	if leader == nil || leader.meta == nil {
		return
	}
	meta := leader.meta
	m.send(n, leader.node, "renewal", func() {
		if !meta.leads() {
			return
		}
		noted := leader.node.moment()
		meta.table.Renew(n.name, leader.node.monotonic(), asked.Wall.Sub(noted.Wall), noted)
		leader.node.observe(seen)
		seen := leader.node.seen
		told, broken, misled := meta.table.Verdict(noted), meta.table.Revoked(n.name), meta.misled()
		m.send(leader.node, n, "renewed", func() {
			if m.now-begun > lease.RenewTimeout || begun < n.renewed {
				return
			}
			n.observe(seen)
			if n.clock.lease.Note(lease.Exchange(asked, n.moment(), noted.Wall, told), asked) {
				n.setMisled(misled)
			}
			if !broken || m.cfg.bug == bugBrokenLease {
				n.renewed = begun
				if !n.stopping {
					// The watchdog is updated first, so that it never waits longer than the other peers do.
					n.heartbeat, n.graceUntil, n.voucher = begun, 0, nil
				}
				n.fence()
			}
		})
	})
}

// fence fences or unfences the node, according to the age of its lease.
func (n *node) fence() {
	age := n.model.now - n.renewed
	if late := n.model.fencingDelay(); late > 0 {
		age -= late
	}
	switch lease.Next(age, n.fenced) {
	case lease.Fence:
		n.fenced, n.standing = true, lease.Standing{}
		n.model.tracef("%s is cut off and fences", n.name)
		n.model.emit(Event{Kind: EventFenced, Node: n.name})
		for _, uid := range n.podUIDs() {
			if n.fences(n.pods[uid]) {
				n.model.outcome.Fenced++
				n.stop(uid, fence.Grace, endFenced)
			}
		}
		n.armWatchdog()
	case lease.Unfence:
		if n.known && !n.stale && n.accepted() || n.model.cfg.bug == bugUnfenceTooEarly {
			n.unfence()
		}
	}
}

// fencingDelay returns the delay that a deliberate bug adds to fencing.
func (m *Model) fencingDelay() time.Duration {
	switch m.cfg.bug {
	case bugFenceLate:
		return 6 * time.Second
	case bugFenceSecondLate:
		return time.Second
	}
	return 0
}

// accepted reports whether the store has shown the node as not lost for long enough to unfence.
func (n *node) accepted() bool {
	stands, _ := n.model.readStanding(n, n.name)
	return n.standing.Note(!stands, n.monotonic()) == 0
}

func (n *node) unfence() {
	n.fenced = false
	n.model.tracef("%s is connected again", n.name)
	n.model.emit(Event{Kind: EventConnected, Node: n.name})
	for _, pod := range n.bound.byUID() {
		n.upsert(pod)
	}
}

// podUIDs returns the sorted UIDs of the pods that have a container here.
func (n *node) podUIDs() []types.UID { return slices.Sorted(maps.Keys(n.pods)) }

// armWatchdog schedules the watchdog of runtime/containerd/fence, which kills singleton pods when the peer does not. The watchdog ticks only during a
// fault and until the next lease renewal, because it would never act at other times. It waits for that renewal because a machine that was slow may
// take long to renew even after it has recovered.
func (n *node) armWatchdog() {
	if n.watchdogArmed {
		return
	}
	n.watchdogArmed = true
	n.model.after(500*time.Millisecond, "watchdog", n.watchdogTick)
}

func (n *node) watchdogTick() {
	m := n.model
	n.watchdogArmed = false
	if !n.up {
		return
	}
	n.stopOverdue()
	if !n.connected() || n.degraded() || n.renewed <= max(n.lastFault, n.booted) || m.now-n.heartbeat > 2*lease.RenewInterval {
		n.armWatchdog()
	}
}

// stopOverdue kills the fenceable containers if the watchdog's deadline has passed.
func (n *node) stopOverdue() {
	m := n.model
	if n.paused || m.now-n.heartbeat <= fence.KillAfter+m.fencingDelay() {
		return
	}
	for _, uid := range n.podUIDs() {
		if c := n.pods[uid]; c.running && n.fences(c) {
			m.outcome.Fenced++
			m.tracef("the watchdog of %s kills %s/%s", n.name, c.pod.Namespace, c.pod.Name)
			delete(n.pods, uid)
			m.changedPod(c.pod.Namespace, n)
			n.fenced, n.standing = true, lease.Standing{}
			if !n.dead {
				n.report(c.pod)
			}
		}
	}
}

// syncStatus periodically updates the Node object.
func (n *node) syncStatus() {
	n.writeStatus()
	n.do(statusInterval, "status", n.syncStatus)
}

// writeStatus writes the Node object if it is outdated, and opens the ledger once the object is stored.
func (n *node) writeStatus() {
	m := n.model
	s := m.shards[0]
	key := kinds[0].prefix + n.name
	retry := func() { n.do(retryReport, "status", n.writeStatus) }
	if s.leaderFor(n) == nil {
		retry()
		return
	}
	stored, _ := s.objects[key].(*corev1.Node)
	if stored != nil && readiness(stored) == corev1.ConditionUnknown && !n.clock.lease.Heard(n.moment()) && m.cfg.bug != bugReadyWithoutLease {
		retry()
		return
	}
	want := n.describe(stored)
	if unwell := readiness(n.liveNode) == corev1.ConditionFalse; readiness(stored) != corev1.ConditionTrue && !unwell {
		n.do(m.commitDelay(), "write status", func() {
			var changes []placement.Change
			if stored == nil {
				changes = append(changes, placement.Change{Verb: placement.Create, Object: want})
			}
			changes = append(changes, placement.Change{Verb: placement.UpdateStatus, Object: want})
			m.propose(n, s, changes, func(err error) {
				if err != nil {
					retry()
				}
			})
		})
		return
	}
	capacity := capacity.Capacity{Allocatable: stored.Status.Allocatable}
	if m.cfg.bug == bugEverythingFits {
		capacity.Allocatable = unlimited
	}
	n.ledger.SetCapacity(capacity)
}

// describe returns the stored Node, updated with what the peer knows.
func (n *node) describe(stored *corev1.Node) *corev1.Node {
	want := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.name, Labels: map[string]string{
		corev1.LabelHostname: n.name, corev1.LabelTopologyZone: n.zone,
	}}}
	if stored != nil {
		want = stored.DeepCopy()
	}
	if n.agent != nil {
		n.agent.annotate(want)
	}
	if n.liveNode == nil {
		want.Status.Capacity, want.Status.Allocatable = n.model.cfg.Allocatable, n.model.cfg.Allocatable
	}
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady",
		LastTransitionTime: metav1.NewTime(n.wall())}
	if have := placement.NodeCondition(want, corev1.NodeReady); have != nil {
		*have = ready
	} else {
		want.Status.Conditions = append(want.Status.Conditions, ready)
	}
	return want
}

// reserveOn sends reservations to a node and passes the responses to then, as peer/transport/noderpc does.
func (m *Model) reserveOn(from, to *node, s *shard, reservations []capacity.Reservation, then func([]capacity.Answer, placement.NodeUsage, error)) {
	answered := false
	from.do(reserveTimeout, "claim timeout", func() {
		if !answered {
			answered = true
			then(nil, placement.NodeUsage{}, errNoAnswer)
		}
	})
	if to == nil {
		return
	}
	m.send(from, to, "claim", func() {
		answers := to.ledger.Reserve(reservations, to.monotonic())
		for _, reservation := range reservations {
			to.reserved[reservation.PodUID] = m.now
		}
		m.changedLedger(to)
		usage := placement.NodeUsage{Node: to.name}
		to.ledger.Each(to.monotonic(), func(held capacity.Reservation) {
			if m.shardOf(held.Namespace) != s {
				usage.Granted.Add(placement.ResourcesOf(held.Requests))
				usage.Granted.Pods++
			}
		})
		m.send(to, from, "answer", func() {
			if !answered {
				answered = true
				then(answers, usage, nil)
			}
		})
	})
}

var errNoAnswer = fmt.Errorf("no response within %s", reserveTimeout)
