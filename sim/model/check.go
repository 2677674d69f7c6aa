package model

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"shoal/placement"
)

// The checkers, which are always on. Their code is in the files check_*.go.
const (
	checkerCapacity     = "capacity"     // no node is overcommitted
	checkerIdentity     = "identity"     // one StatefulSet identity never runs twice at once
	checkerConvergence  = "convergence"  // the cluster reaches the desired state within the bound after the last fault
	checkerVIP          = "vip"          // no Service rule points to a dead pod for longer than the bound
	checkerReservations = "claims"       // no node keeps a reservation for a pod that is not bound to it
	checkerReplicas     = "replicas"     // a shard has enough replicas, and they are equal at the same index
	checkerFencing      = "fencing"      // a machine that is cut off stops its singleton pods in time
	checkerRestarts     = "restarts"     // no container is stopped because a peer or a shard replica failed
	checkerState        = "state"        // the final state equals that of a run without faults: no duplicates, no orphans
	checkerClock        = "clock"        // no revision is far in the future
	checkerCalm         = "calm"         // node readiness does not flap
	checkerRevisions    = "revisions"    // no client sees a revision go back
	checkerOperators    = "operators"    // users' controllers reach the same state however they are disturbed
	checkerBrake        = "brake"        // no pod is evicted while most of its zone appears lost
	checkerAcknowledged = "acknowledged" // a volume's acknowledged writes are on all its in-sync replicas
	checkerOneDisk      = "one-disk"     // a volume behaves like a single disk
	checkerEqual        = "equal"        // a volume's in-sync replicas are equal
)

// checkEvery is the interval of the periodic checkers, which examine states instead of steps.
const checkEvery = 500 * time.Millisecond

// maxViolations bounds a report; one bug often shows everywhere.
const maxViolations = 20

// checks holds the checkers and the indexes that they share.
type checks struct {
	model *Model
	// bound indexes the stored pods that use capacity, by node and shard. Nodes also read their pods from it.
	bound map[string]podList
	// placed indexes the same pods by namespace and node index.
	placed map[string]podList

	capacity     capacityCheck
	identity     identityCheck
	convergence  convergenceCheck
	vip          vipCheck
	reservations reservationsCheck
	brake        brakeCheck
	replicas     replicasCheck
	clients      clientsCheck
	fencing      fencingCheck
	restarts     restartsCheck
	state        stateCheck
	calm         calmCheck
	operators    operatorsCheck
}

func newChecks(m *Model) checks {
	return checks{
		model: m, bound: map[string]podList{}, placed: map[string]podList{}, capacity: newCapacityCheck(m.cfg.Allocatable),
		identity: newIdentityCheck(), convergence: newConvergenceCheck(m), vip: newVIPCheck(m), reservations: newReservationsCheck(m), brake: newBrakeCheck(),
		calm: calmCheck{flips: map[string][]time.Duration{}},
	}
}

// violate records a checker's finding.
func (m *Model) violate(checker, format string, args ...any) {
	if len(m.outcome.Violations) >= maxViolations || m.live != nil {
		return
	}
	v := Violation{Checker: checker, At: m.now, Message: fmt.Sprintf(format, args...)}
	m.outcome.Violations = append(m.outcome.Violations, v)
	m.tracef("VIOLATION %s: %s", v.Checker, v.Message)
	m.emit(Event{Kind: EventViolation, Text: v.Checker + ": " + v.Message})
}

// committed is called for every transaction. before holds the previous version of each changed object.
func (c *checks) committed(s *shard, e *entry, changes []placement.Change, before []placement.Object) {
	m := c.model
	for i, change := range changes {
		now := s.objects[keyOf(change.Object)]
		switch change.Object.(type) {
		case *corev1.Pod:
			old, _ := before[i].(*corev1.Pod)
			pod, _ := now.(*corev1.Pod)
			c.brake.deleted(m, change, old, e.logged)
			c.move(old, pod)
		case *batchv1.Job:
			m.changedPod(change.Object.GetNamespace(), nil)
		case *corev1.Node:
			c.brake.nodeChanged(m, change.Object.GetName())
			if readiness(before[i]) != readiness(now) {
				c.calm.changed(m, change.Object.GetName())
			}
		}
	}
}

// move updates the indexes for a changed pod, and checks the capacity of the pod's node.
func (c *checks) move(old, now *corev1.Pod) {
	if now != nil && (now.Spec.NodeName == "" || placement.Finished(now)) {
		now = nil
	}
	if old != nil && old.Spec.NodeName != "" && c.boundTo(c.model.shardOf(old.Namespace), old.Spec.NodeName).get(c.group(old), old.UID) != nil {
		c.capacity.add(old, -1)
		if now == nil || now.UID != old.UID || now.Spec.NodeName != old.Spec.NodeName {
			c.unlist(old)
		} else {
			c.capacity.add(now, 1)
		}
	}
	if now == nil {
		return
	}
	if c.list(now) {
		c.capacity.add(now, 1)
	}
	c.capacity.check(c.model, now.Spec.NodeName)
}

// group returns a pod's group in its node's list: the shard number.
func (c *checks) group(pod *corev1.Pod) int { return int(c.model.shardOf(pod.Namespace).number) }

// place returns a pod's group in its namespace's list: the node index, or -1 for an unknown node.
func (c *checks) place(pod *corev1.Pod) int {
	if n := c.model.byName[pod.Spec.NodeName]; n != nil {
		return n.index
	}
	return -1
}

// list adds a pod to the indexes, and reports whether the pod is new.
func (c *checks) list(pod *corev1.Pod) bool {
	bound, placed := c.bound[pod.Spec.NodeName], c.placed[pod.Namespace]
	added := bound.put(c.group(pod), pod)
	placed.put(c.place(pod), pod)
	c.bound[pod.Spec.NodeName], c.placed[pod.Namespace] = bound, placed
	c.model.changedPod(pod.Namespace, c.model.byName[pod.Spec.NodeName])
	return added
}

func (c *checks) unlist(pod *corev1.Pod) {
	bound, placed := c.bound[pod.Spec.NodeName], c.placed[pod.Namespace]
	bound.drop(c.group(pod), pod.UID)
	placed.drop(c.place(pod), pod.UID)
	c.bound[pod.Spec.NodeName], c.placed[pod.Namespace] = bound, placed
	c.model.changedPod(pod.Namespace, c.model.byName[pod.Spec.NodeName])
}

// boundTo returns the pods that a shard has bound to a node.
func (c *checks) boundTo(s *shard, node string) podList { return c.bound[node].in(int(s.number)) }

func (c *checks) started(n *node, started *container) { c.identity.check(c.model, n, started) }

// check runs the periodic checkers, and schedules their next run.
func (m *Model) check() {
	m.checks.vip.check(m)
	m.checks.reservations.check(m)
	m.checks.fencing.check(m)
	m.watchVolumes()
	m.checks.convergence.check(m)
	m.after(checkEvery, "check", m.check)
}

func (m *Model) finish() {
	if m.live != nil {
		m.outcome.Pods = m.pods()
		return
	}
	m.checks.convergence.finish(m)
	m.checks.replicas.finish(m)
	m.checks.clients.finish(m)
	m.checks.operators.finish(m)
	m.checks.state.finish(m)
	m.tracef("done: %d steps, %d evictions, %d elections, %d violations",
		m.outcome.Steps, m.outcome.Evictions, m.outcome.Elections, len(m.outcome.Violations))
}
