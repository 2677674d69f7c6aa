package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"k8s.io/apimachinery/pkg/types"
)

const maxListeners = 256

// Listeners returns the addresses on which a pod accepts TCP connections. It fails if no container of the pod runs here.
func (n *Node) Listeners(ctx context.Context, podUID string) ([]netip.AddrPort, error) {
	inventory, err := n.engine.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, container := range inventory.Containers {
		if container.PodUID != podUID || container.PID == 0 {
			continue
		}
		if found, err := listenersOf(container.PID); err == nil {
			return found[:min(len(found), maxListeners)], nil
		}
	}
	return nil, errors.New("no container of the pod runs on this node")
}

// ServiceListens reports whether a pod of a Compose service listens on a TCP port on this node.
func (n *Node) ServiceListens(_ context.Context, service types.NamespacedName) (bool, error) {
	return n.agent.ServiceListens(service), nil
}

// otherNodesOf returns the node of each ready endpoint of a Service that is not on this node.
func (g *base) otherNodesOf(key types.NamespacedName) []string {
	service, _ := g.network.Proxy.Service(key) // an unknown Service has no endpoints
	return service.ReadyOutside(g.cfg.Self.Name)
}

// nodesAsked limits listensElsewhere. More than one node is asked, because a node's replica may be as new as the caller's.
const nodesAsked = 3

// listensElsewhere asks other nodes that serve a Compose service whether their replicas listen.
func (g *base) listensElsewhere(ctx context.Context, service types.NamespacedName) bool {
	if g.cfg.ServiceListens == nil {
		return false
	}
	nodes := g.otherNodesOf(service)
	return slices.ContainsFunc(nodes[:min(len(nodes), nodesAsked)], func(node string) bool {
		listens, _ := g.cfg.ServiceListens(ctx, node, service) // a node that is down gives no reason to wait
		return listens
	})
}

// listenersOf returns the listening TCP sockets in the network namespace of a process, sorted.
func listenersOf(pid int) ([]netip.AddrPort, error) {
	proc := fmt.Sprint("/proc/", pid)
	found, err := waitingSockets(proc, "tcp")
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(proc + "/net/tcp"); err != nil { // a process that has exited seems to have no sockets
		return nil, err
	}
	slices.SortFunc(found, netip.AddrPort.Compare)
	return slices.Compact(found), nil
}
