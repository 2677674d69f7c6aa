package adminserver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/internal/netreport"
	"shoal/mesh/membership"
	"shoal/peer/health/problems"
	"shoal/peer/transport/noderpc"
)

const (
	// networkTimeout allows for a failing check that has to wait for another one.
	networkTimeout = time.Minute
	// networkChecks is how many nodes are checked at once.
	networkChecks = 128
)

// Network runs the pod network check on nodes.
type Network struct{ *Peer }

// Check implements adminapi.NetworkCalls. A guest can check only itself.
func (n Network) Check(ctx context.Context, names []string) ([]netreport.Node, error) {
	members := n.members()
	if len(names) == 0 {
		names = slices.DeleteFunc(slices.Sorted(maps.Keys(members)), func(name string) bool { return members[name].Tags.Witness })
	}
	for _, name := range names {
		if _, known := members[name]; known {
			continue
		}
		if n.Feeder != nil {
			return nil, ErrGuest
		}
		return nil, fmt.Errorf("the cluster has no node %q", name)
	}
	results := make([]netreport.Node, len(names))
	var all errgroup.Group
	all.SetLimit(networkChecks)
	for i, name := range names {
		all.Go(func() error {
			results[i] = n.checkMember(ctx, members[name])
			results[i].Name = name // a guest could send any name
			return nil
		})
	}
	return results, all.Wait()
}

// members are those that this peer can check, by name.
func (n Network) members() map[string]membership.Member {
	members := map[string]membership.Member{}
	if n.Feeder == nil {
		for _, member := range n.Roster.Members() {
			// Gossip may remember an earlier peer of the same name.
			if _, taken := members[member.Name]; member.Belongs() && (!taken || member.Status == membership.Alive) {
				members[member.Name] = member
			}
		}
	}
	members[n.Self.Name] = membership.Member{PeerID: n.Self.ID, Tags: membership.Tags{Witness: n.Witness}}
	return members
}

// checkMember counts a node that cannot be asked as failed: nothing shows that its pods work.
func (n Network) checkMember(ctx context.Context, member membership.Member) (result netreport.Node) {
	ctx, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	var err error
	switch {
	case member.Tags.Witness:
		return netreport.Node{Outcome: netreport.Skipped, Detail: "a witness runs no pods"}
	case member.PeerID == n.Self.ID:
		var serving *Serving
		if serving, err = n.serving(); err == nil {
			result, err = serving.Node.CheckNetwork(ctx)
		}
	case member.Status == membership.Failed:
		err = errors.New("the node is unreachable")
	default:
		err = n.Calls.Post(ctx, member.PeerID, noderpc.CheckNetworkPath, struct{}{}, &result)
	}
	switch {
	case errors.Is(err, noderpc.ErrUnknownCall):
		return netreport.Node{Outcome: netreport.Skipped, Detail: "the node runs an older version, which has no check"}
	case err != nil:
		return netreport.Node{Outcome: netreport.Failed, Detail: "the check did not run: " + firstLine(err)}
	}
	return result
}

// networkProblems is the problem of this node's pod network, if it has one.
func (p *Peer) networkProblems() []string {
	if serving := p.serves.Load(); serving != nil && serving.Node != nil {
		if problem := serving.Node.NetworkProblem(); problem != "" {
			return []string{problems.PodNetwork.Say(problem)}
		}
	}
	return nil
}
