package adminserver

import (
	"context"
	"errors"
	"time"

	"shoal/internal/netreport"
	"shoal/internal/rules/nodehealth"
	"shoal/mesh/membership"
	"shoal/peer/health/alerts"
	"shoal/peer/health/problems"
	"shoal/peer/node"
	"shoal/peer/transport/noderpc"
)

// Checks runs the checks of nodes. A guest can check only itself.
type Checks struct{ *Peer }

// nodeCheck is one kind of check.
type nodeCheck struct {
	// own checks this peer's node, and path is the RPC that checks another.
	own  func(*node.Node, context.Context) (netreport.Node, error)
	path string
	// timeout allows for a failing check that has to wait for another one.
	timeout time.Duration
}

// Network implements adminapi.CheckCalls.
func (c Checks) Network(ctx context.Context, names []string) ([]netreport.Node, error) {
	return c.run(ctx, names, nodeCheck{own: (*node.Node).CheckNetwork, path: noderpc.CheckNetworkPath, timeout: time.Minute})
}

// Pods implements adminapi.CheckCalls.
func (c Checks) Pods(ctx context.Context, names []string) ([]netreport.Node, error) {
	return c.run(ctx, names, nodeCheck{own: (*node.Node).CheckPods, path: noderpc.CheckPodsPath, timeout: 3 * time.Minute})
}

func (c Checks) run(ctx context.Context, names []string, check nodeCheck) ([]netreport.Node, error) {
	return onNodes(c.Peer, names, func(name string, member membership.Member) netreport.Node {
		result := c.checkMember(ctx, member, check)
		result.Name = name // a guest could send any name
		return result
	})
}

// checkMember runs a check on one member. An unreachable node counts as failed, since nothing shows that its pods work.
func (c Checks) checkMember(ctx context.Context, member membership.Member, check nodeCheck) (result netreport.Node) {
	ctx, cancel := context.WithTimeout(ctx, check.timeout)
	defer cancel()
	var err error
	switch {
	case member.Tags.Witness:
		return netreport.Node{Outcome: netreport.Skipped, Detail: "a witness runs no pods"}
	case member.PeerID == c.Self.ID:
		var serving *Serving
		if serving, err = c.serving(); err == nil {
			result, err = check.own(serving.Node, ctx)
		}
	case member.Status == membership.Failed:
		err = errors.New("the node is unreachable")
	default:
		err = c.Calls.Post(ctx, member.PeerID, check.path, struct{}{}, &result)
	}
	if err != nil {
		return netreport.Node{Outcome: netreport.Failed, Detail: "the check did not run: " + firstLine(err)}
	}
	return result
}

// networkProblems is the problem of this node's pod network, if it has one.
func (p *Peer) networkProblems() []problems.Line {
	if serving := p.serves.Load(); serving != nil && serving.Node != nil {
		if problem := serving.Node.NetworkProblem(); problem != "" {
			return []problems.Line{problems.PodNetwork.Line(problem)}
		}
	}
	return nil
}

// symptom returns the worst symptom in this node's health record, and whether it is at least a warning. It needs no quorum.
func (p *Peer) symptom() (cause nodehealth.Cause, shown bool) {
	serving := p.serves.Load()
	if serving == nil || serving.Node == nil {
		return "", false
	}
	cause, level := serving.Node.Health().Report().Worst()
	return cause, level >= nodehealth.Warning
}

func (p *Peer) healthProblems() []problems.Line {
	if cause, shown := p.symptom(); shown {
		return []problems.Line{problems.Unhealthy.Line(cause.Symptom())}
	}
	return nil
}

// healthConditions reports the symptom while the meta leader cannot write the Node, as when all disks are slow. The Node's problem has the same
// key, and replaces this one.
func (p *Peer) healthConditions() []alerts.Condition {
	cause, shown := p.symptom()
	if !shown {
		return nil
	}
	c := alerts.New(alerts.NodeUnhealthy, alerts.Object{Kind: "Node", Name: p.Self.Name})
	c.Host = p.Self.Name
	c.Reason = string(cause)
	c.Summary = "Node " + p.Self.Name + " " + nodehealth.Verdict{Cause: cause}.Predicate()
	c.Step = cause.Fix()
	return []alerts.Condition{c}
}
