package podnet

import (
	"context"
	"errors"
	"maps"
	"slices"

	"shoal/mesh/drift"
)

// TableName is the name of the pod network's nftables table. There is one table per IP family.
const TableName = "shoal-pods"

// Restore repairs the node's configuration and the pods' attachments after another process has changed them, and returns a
// description of each repair.
func (n *Network) Restore(ctx context.Context, change drift.Change) ([]string, error) {
	n.restoring.Lock()
	defer n.restoring.Unlock()
	if n.closed {
		return nil, nil
	}
	gone, err := n.links.Restore(ctx, change)
	failed := []error{err}
	n.mu.Lock()
	all := slices.Collect(maps.Values(n.pods))
	lost := slices.Collect(maps.Keys(n.lost))
	n.mu.Unlock()
	for _, podUID := range lost {
		n.Adopt(ctx, podUID, "")
	}
	damaged, err := n.links.Damaged(ctx, all)
	failed = append(failed, err)
	for _, a := range damaged {
		what, err := n.repair(ctx, a)
		if what != "" {
			gone = append(gone, what)
		}
		failed = append(failed, err)
	}
	return gone, errors.Join(failed...)
}

// repair repairs one attachment. It skips a pod that is being attached or detached.
func (n *Network) repair(ctx context.Context, a Attachment) (what string, err error) {
	n.mu.Lock()
	_, busy := n.busy[a.PodUID]
	n.mu.Unlock()
	if busy {
		return "", nil
	}
	unlock, err := n.lock(ctx, a.PodUID)
	if err != nil {
		return "", err
	}
	defer unlock()
	n.mu.Lock()
	attachment, attached := n.pods[a.PodUID]
	n.mu.Unlock()
	if !attached {
		return "", nil
	}
	return n.links.Repair(ctx, attachment)
}
