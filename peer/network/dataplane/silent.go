package dataplane

import (
	"context"
	"maps"
	"slices"
	"time"

	"shoal/mesh/membership"
)

// recheckSilent runs syncSilent when that is due, and once a second at most for a silent node that may announce a restart late.
func (d *DataPlane) recheckSilent(ctx context.Context) {
	if d.silentDue || len(d.silent) > 0 && time.Since(d.silentAt) >= retryAfter {
		d.silentDue, d.silentAt = d.syncSilent(ctx), time.Now()
	}
}

// syncSilent keeps this node's connections away from nodes that gossip has given up, and from lost guests. Nobody is asked for it: on both
// sides of a partition, Services go on with the endpoints that are left there. The leaders say the same later, where there is a quorum.
// It reports whether it has to run again even if no member changes.
func (d *DataPlane) syncSilent(ctx context.Context) (again bool) {
	members := d.notableMembers()
	defer func() { d.Health.setCutOff(d.isCutOff(members)) }()
	silent, waited := silentNodes(members, restartingOf(ctx, members, d.Records.Restarting))
	for _, m := range members {
		if _, known := d.nodes[m.Name]; m.Guest && !known {
			delete(silent, m.Name) // it is joining, and has no endpoint
		}
	}
	if waited {
		time.AfterFunc(retryAfter, d.queue.Wake) // the announcement ends by itself
	}
	if maps.Equal(silent, d.silent) {
		return waited
	}
	if err := d.Proxy.SetSilent(ctx, silent); err != nil {
		d.Log.Error("virtual IPs still route to unreachable nodes, trying again", "error", err)
		time.AfterFunc(retryAfter, d.queue.Wake)
		return true
	}
	if len(silent) > 0 || len(d.silent) > 0 {
		d.Log.Info("removed unreachable nodes from Services", "silent", len(silent))
	}
	d.silent = silent
	d.Edge.RoutingChanged()
	return waited
}

// restartingOf reads which nodes were announced to be back in a moment. It asks only while somebody is away, since the answer may be on another host.
func restartingOf(ctx context.Context, members []membership.Member, ask func(context.Context) (map[string]bool, error)) map[string]bool {
	if !slices.ContainsFunc(members, func(m membership.Member) bool { return m.Status == membership.Failed }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	restarting, err := ask(ctx)
	if err != nil {
		return nil // without the meta shard nobody can announce anything
	}
	return restarting
}

// askLimit bounds how long a lost majority may keep this host from turning away from nodes that are lost.
const askLimit = 300 * time.Millisecond

// silentNodes are those whose peers have stopped answering. One that was announced to be restarting is waited for: its pods run on. PURE.
func silentNodes(members []membership.Member, restarting map[string]bool) (silent map[string]bool, waited bool) {
	silent = map[string]bool{}
	for _, m := range members {
		switch {
		case m.Status != membership.Failed:
		case restarting[m.Name]:
			waited = true
		default:
			silent[m.Name] = true
		}
	}
	for _, m := range members {
		if m.Status == membership.Alive {
			delete(silent, m.Name) // it is another peer's by now
		}
	}
	return silent, waited
}
