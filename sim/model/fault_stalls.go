package model

import "time"

// authorityLasts is how long a leader grants leases and marks nodes lost after a quorum last confirmed it.
const authorityLasts = time.Second

// stallDisk blocks raft's only worker, which serves all replicas of a peer. A leader then sends no heartbeats, and does not learn of its successor.
func (n *node) stallDisk() {
	if !n.disk.stalled {
		n.disk.stalled = true
		n.disk.stalledAt = n.model.now
	}
}

func (n *node) resumeDisk() {
	waiting := n.disk.waiting
	n.disk.stalled = false
	n.disk.waiting = nil
	for _, s := range waiting {
		n.do(0, s.kind, n.inRaft(s.kind, s.do))
	}
}

// inRaft wraps a step so that it waits while the disk is stalled.
func (n *node) inRaft(kind string, do func()) func() {
	return func() {
		if n.disk.stalled {
			n.disk.waiting = append(n.disk.waiting, step{kind: kind, do: do})
			return
		}
		do()
	}
}

// after is node.do for a raft step.
func (r *replica) after(delay time.Duration, kind string, do func()) {
	r.node.do(delay, kind, r.node.inRaft(kind, do))
}

// send is Model.send for a raft message.
func (r *replica) send(to *replica, kind string, do func()) {
	r.model.send(r.node, to.node, kind, to.node.inRaft(kind, do))
}

// hasAuthority reports whether a leader still has authority. A leader that loses its quorum for any reason other than its disk steps down just as
// soon.
func (r *replica) hasAuthority() bool {
	disk := &r.node.disk
	return !disk.stalled || r.model.now-disk.stalledAt < authorityLasts || r.model.cfg.bug == bugEndlessAuthority
}

// unpause resumes a paused machine. The watchdog's timer is overdue and fires at once; the containers that it spares run again.
func (n *node) unpause() {
	if !n.paused {
		return
	}
	n.paused = false
	n.stopOverdue()
	for _, uid := range n.podUIDs() {
		if c := n.pods[uid]; c.running && !c.frozen {
			n.model.checks.started(n, c)
		}
	}
}
