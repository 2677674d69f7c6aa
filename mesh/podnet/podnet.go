// Package podnet connects a node's pods: a veth pair and an address for each.
//
// There is no bridge. Every pod has one /32 address of the node's pod CIDR, with the node as its only neighbour, and the node has a route to it over
// the pod's veth. So the node routes every packet between pods, even local ones: Service NAT and network policies see all traffic, and a pod can
// neither spoof its source address nor pose as a gateway. (A bridge would need br_netfilter, a host-wide setting under which translated packets
// between two ports bypass routing.)
//
// Each veth's alias records its pod, so a restarted peer adopts the existing links.
package podnet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"shoal/mesh/drift"
	"shoal/mesh/dualstack"
)

// DefaultMTU is the tunnel's default MTU, because all traffic between nodes passes through the tunnel.
const DefaultMTU = 1420

// Attachment describes a pod's veth pair and addresses.
type Attachment struct {
	PodUID string
	NetNS  string // path of the pod's network namespace; Existing leaves it empty
	IP     netip.Addr
	Second netip.Addr // IPv6 address; invalid for a single-stack pod
	MTU    int        // bytes, of both ends; Existing leaves it 0
}

// Node is the node's side of the pod network.
type Node struct {
	Gateway     netip.Addr // the node's own address in the pod network
	PodCIDR     netip.Prefix
	ClusterCIDR netip.Prefix // contains all nodes' pod CIDRs; traffic that leaves it is masqueraded
	Second      netip.Prefix // the cluster's IPv6 CIDR (package dualstack); invalid unless the cluster is dual-stack
	MTU         int          // bytes
}

// Links configures the pod network in a kernel: the host's or a simulated one.
type Links interface {
	// Setup configures the node's address, forwarding and masquerading, and removes incomplete attachments. It accepts any state that
	// a previous process left.
	Setup(ctx context.Context, n Node) error
	// Attach connects a pod; the namespace must not have an eth0 yet.
	Attach(ctx context.Context, a Attachment) error
	// SetMTU applies a.MTU to an attached pod. If a smaller MTU had removed the pod's IPv6 address, SetMTU restores the address and returns true,
	// or an error that wraps ErrIPv6Lost.
	SetMTU(ctx context.Context, a Attachment) (restored bool, err error)
	// Detach removes a pod's veth pair. It is no error if there is none.
	Detach(ctx context.Context, podUID string) error
	// Restore repairs the node's addresses, routes, sysctls and rules after another process has changed them, and returns a
	// description of each repair.
	Restore(ctx context.Context, change drift.Change) (gone []string, err error)
	// Damaged returns the attachments whose link or routes are no longer as Attach configured them. Repair repairs one of them, and
	// returns a short description of the damage, or "" if the pod no longer exists.
	Damaged(ctx context.Context, of []Attachment) ([]Attachment, error)
	Repair(ctx context.Context, a Attachment) (gone string, err error)
	// Existing lists the complete attachments.
	Existing(ctx context.Context) ([]Attachment, error)
	// Teardown removes all attachments and the node's configuration.
	Teardown(ctx context.Context) error
}

// Config configures Open.
type Config struct {
	PodCIDR     netip.Prefix // this node's pod CIDR; its first host address becomes the node's own
	ClusterCIDR netip.Prefix
	Second      netip.Prefix // the cluster's IPv6 CIDR; invalid unless the cluster is dual-stack
	MTU         int          // bytes; 0 means DefaultMTU
	Links       Links        // nil means this host's kernel, in the network namespace of the calling thread
	Logger      *slog.Logger
}

// Network attaches a node's pods and allocates their addresses.
type Network struct {
	links  Links
	node   Node
	logger *slog.Logger

	mu   sync.Mutex
	pool *Pool
	pods map[string]Attachment // by pod UID
	busy map[string]chan struct{}
	lost map[string]error // by pod UID: why its IPv6 address could not be restored
	// restoring is held by Restore and Close. It guards closed, which disables Restore.
	restoring sync.Mutex
	closed    bool
}

// Open sets up the node's side and adopts the pods that are still connected.
func Open(ctx context.Context, c Config) (*Network, error) {
	pool, err := NewPool(c.PodCIDR)
	if err != nil {
		return nil, err
	}
	if c.MTU == 0 {
		c.MTU = DefaultMTU
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Links == nil {
		if c.Links, err = hostLinks(); err != nil {
			return nil, err
		}
	}
	n := &Network{
		links: c.Links, logger: c.Logger, pool: pool, pods: map[string]Attachment{}, busy: map[string]chan struct{}{}, lost: map[string]error{},
		node: Node{
			Gateway: pool.Gateway(), PodCIDR: pool.Prefix(), ClusterCIDR: c.ClusterCIDR.Masked(), Second: c.Second, MTU: c.MTU,
		},
	}
	if err := n.links.Setup(ctx, n.node); err != nil {
		return nil, fmt.Errorf("set up pod network %s: %w", n.node.PodCIDR, err)
	}
	if err := n.adopt(ctx); err != nil {
		return nil, err
	}
	return n, nil
}

// adopt takes over the pods that a previous process attached. It removes an attachment whose IP is outside the pod CIDR or a
// duplicate, because that pod would be unreachable anyway.
func (n *Network) adopt(ctx context.Context) error {
	existing, err := n.links.Existing(ctx)
	if err != nil {
		return fmt.Errorf("list attached pods: %w", err)
	}
	for _, a := range existing {
		if err := n.pool.Claim(a.IP, a.PodUID); err != nil {
			n.logger.Warn("pod connection does not fit this node and is removed", "pod", a.PodUID, "error", err)
			if err := n.links.Detach(ctx, a.PodUID); err != nil {
				return fmt.Errorf("remove the connection of pod %s: %w", a.PodUID, err)
			}
			continue
		}
		n.pods[a.PodUID] = a
	}
	return nil
}

// Attach connects the network namespace at netns and returns the pod's IP. For a pod that is already attached it returns the existing
// IP. It fails with ErrExhausted or an error of the kernel.
func (n *Network) Attach(ctx context.Context, podUID, netns string) (netip.Addr, error) {
	unlock, err := n.lock(ctx, podUID)
	if err != nil {
		return netip.Addr{}, err
	}
	defer unlock()

	n.mu.Lock()
	attachment, attached := n.pods[podUID]
	ip, mtu := attachment.IP, n.node.MTU
	if !attached {
		ip, err = n.pool.Allocate(podUID, time.Now())
	}
	n.mu.Unlock()
	if attached { // maybe from before a restart
		n.adoptLocked(ctx, podUID, netns)
	}
	if attached || err != nil {
		return ip, err
	}
	attachment = Attachment{PodUID: podUID, NetNS: netns, IP: ip, Second: dualstack.Of(n.node.Second, ip), MTU: mtu}
	if err := n.links.Attach(ctx, attachment); err != nil {
		err = fmt.Errorf("attach pod %s: %w", podUID, err)
		if undo := n.links.Detach(context.WithoutCancel(ctx), podUID); undo != nil {
			return netip.Addr{}, errors.Join(err, undo) // the address stays taken: the link may still use it
		}
		n.release(ip)
		return netip.Addr{}, err
	}
	n.mu.Lock()
	n.pods[podUID] = attachment
	n.mu.Unlock()
	return ip, nil
}

// Detach removes the pod's veth pair and releases its IP. It is idempotent, and works whether or not the pod's network namespace
// still exists.
func (n *Network) Detach(ctx context.Context, podUID string) error {
	unlock, err := n.lock(ctx, podUID)
	if err != nil {
		return err
	}
	defer unlock()
	if err := n.links.Detach(ctx, podUID); err != nil {
		return fmt.Errorf("detach pod %s: %w", podUID, err)
	}
	n.mu.Lock()
	attachment, attached := n.pods[podUID]
	delete(n.pods, podUID)
	delete(n.lost, podUID)
	n.mu.Unlock()
	if attached {
		n.release(attachment.IP)
	}
	return nil
}

func (n *Network) release(ip netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pool.Release(ip, time.Now())
}

// Existing returns the attached pods' addresses by pod UID.
func (n *Network) Existing() map[string]netip.Addr {
	n.mu.Lock()
	defer n.mu.Unlock()
	existing := make(map[string]netip.Addr, len(n.pods))
	for podUID, attachment := range n.pods {
		existing[podUID] = attachment.IP
	}
	return existing
}

// Addresses returns the IPs of an attached pod, IPv4 first. A pod that was attached before the cluster became dual-stack has only one.
func (n *Network) Addresses(podUID string) []netip.Addr {
	n.mu.Lock()
	defer n.mu.Unlock()
	attachment, attached := n.pods[podUID]
	switch {
	case !attached:
		return nil
	case !attachment.Second.IsValid():
		return []netip.Addr{attachment.IP}
	}
	return []netip.Addr{attachment.IP, attachment.Second}
}

// Sweep detaches every pod for which keep returns false, and returns their UIDs.
func (n *Network) Sweep(ctx context.Context, keep func(podUID string) bool) ([]string, error) {
	var (
		swept []string
		errs  []error
	)
	for podUID := range n.Existing() {
		if keep(podUID) {
			continue
		}
		if err := n.Detach(ctx, podUID); err != nil {
			errs = append(errs, err)
			continue
		}
		swept = append(swept, podUID)
	}
	return swept, errors.Join(errs...)
}

// Gateway is the node's own address in the pod network.
func (n *Network) Gateway() netip.Addr { return n.node.Gateway }

// Close removes every pod's veth pair, the node's address and the masquerade rules. Call it only when the peer leaves the cluster: a
// peer that merely stops leaves them for the next process to adopt.
func (n *Network) Close(ctx context.Context) error {
	n.restoring.Lock()
	defer n.restoring.Unlock()
	n.closed = true
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.links.Teardown(ctx); err != nil {
		return fmt.Errorf("remove pod network %s: %w", n.node.PodCIDR, err)
	}
	clear(n.pods)
	clear(n.lost)
	return nil
}

// lock serializes the operations on one pod. Other pods are not blocked.
func (n *Network) lock(ctx context.Context, podUID string) (unlock func(), err error) {
	for {
		n.mu.Lock()
		wait, taken := n.busy[podUID]
		if !taken {
			done := make(chan struct{})
			n.busy[podUID] = done
			n.mu.Unlock()
			return func() {
				n.mu.Lock()
				delete(n.busy, podUID)
				n.mu.Unlock()
				close(done)
			}, nil
		}
		n.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for pod %s: %w", podUID, ctx.Err())
		}
	}
}
