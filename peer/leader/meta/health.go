package meta

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/peer/state/setting"
	"shoal/placement"
	"shoal/placement/outlier"
)

// judgeHealth turns the nodes' health records into conditions and taints.
func (l *Leader) judgeHealth(ctx context.Context, now time.Time) {
	if now.Sub(l.healthJudged) < outlier.Interval {
		return
	}
	l.healthJudged = now
	act, err := setting.AvoidUnhealthyNodes.Get(ctx, l.Records)
	if err != nil {
		return // this peer has just lost its leadership
	}
	judged := l.health.Look(l.view, l.Leases.Reports(now), act, now)
	l.Leases.SetUnfit(judged.Unfit)
	l.await(ctx, l.write(ctx, judged.Changes, now))
}

// announce logs the committed change of a Node, which the view does not have yet. A new verdict on the node's health is also an event.
func (l *Leader) announce(node *corev1.Node) {
	before, known := l.view.Node(node.Name)
	if !known {
		return
	}
	if ready := (&placement.Node{Object: node}).Ready(); ready != before.Ready() {
		l.Log.Info("a node's readiness changed because of its lease", "node", node.Name, "ready", ready)
	}
	verdict := nodehealth.Of(node)
	if verdict == nodehealth.Of(before.Object) {
		return
	}
	l.Log.Info("a node's health changed", "node", node.Name, "state", verdict.State, "cause", verdict.Cause)
	l.Event(placement.Event{
		Regarding: node, Type: corev1.EventTypeNormal, Reason: "NodeHealthChanged", Component: "node-controller",
		Message: "Node " + node.Name + " " + verdict.Predicate(),
	})
}
