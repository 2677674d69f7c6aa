package podnet

import (
	"errors"
	"net/netip"
)

// Temporary is the connection of a namespace that is not a pod's, and lasts for seconds. Its link has no alias, so no peer adopts or repairs it.
type Temporary struct {
	// Link names the host's end.
	Link  string
	NetNS string
	// IP must not be an address that the pool assigns. Second is invalid in a single-stack cluster.
	IP, Second netip.Addr
}

// Node returns the node's side of the pod network, with the current MTU.
func (n *Network) Node() Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.node
}

// AttachTemporary connects a namespace exactly as a pod's is connected, and returns the function that disconnects it.
func (n *Network) AttachTemporary(t Temporary) (detach func() error, err error) {
	k, real := n.links.(*kernelLinks)
	if !real {
		return nil, errors.New("a simulated pod network has no namespaces")
	}
	detach = func() error { return k.remove(t.Link) }
	if err := detach(); err != nil { // the kernel removes the link of a killed process asynchronously
		return nil, err
	}
	if _, err := k.connect(t.Link, Attachment{NetNS: t.NetNS, IP: t.IP, Second: t.Second, MTU: n.Node().MTU}); err != nil {
		return nil, errors.Join(err, detach())
	}
	return detach, nil
}
