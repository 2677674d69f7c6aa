package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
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
		proc := fmt.Sprint("/proc/", container.PID)
		found, err := waitingSockets(proc, "tcp")
		if _, exited := os.Stat(proc + "/net/tcp"); err == nil && exited == nil { // a process that has exited seems to have no sockets
			slices.SortFunc(found, netip.AddrPort.Compare)
			found = slices.Compact(found)
			return found[:min(len(found), maxListeners)], nil
		}
	}
	return nil, errors.New("no container of the pod runs on this node")
}
