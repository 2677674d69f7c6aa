// Package policy enforces NetworkPolicies with nftables: it decides which new connections from and to this node's pods are allowed.
//
// A policy isolates the pods that it selects: their traffic is allowed only as the selecting policies specify. Three ideas keep the kernel's tables
// small:
//
//   - Pods that no selector in use can tell apart are one group.
//   - This node's pods that the same policies isolate are one class, for each direction.
//   - What a class allows is stored as set elements: a group and a port, or a range of addresses and ports.
//
// ClusterNetworkPolicies are evaluated before and after NetworkPolicies, rule by rule. Their verdict for a class and a group is computed in advance
// and stored in the same elements.
//
// So the number of rules is constant, and adding or removing a pod changes one element ([Table], which is pure). [Enforcer] keeps a [Ruleset] in
// sync with the table. A node without isolated pods has no rules.
//
// Policies do not apply to: traffic between a node and its own pods (probes, DNS), a pod's traffic to itself and to the API on its own node,
// replies, and traffic from the hosts of full peers, because any of them may call a webhook. Established connections survive a new policy.
package policy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"sync"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"

	"shoal/mesh/dualstack"
)

// Node is what the rules have to know of a node.
type Node struct {
	PodCIDR     netip.Prefix
	ClusterCIDR netip.Prefix // all nodes' pod ranges
	Second      netip.Prefix // of all pods' second addresses (package twin); invalid: they have none
}

// versions are the node as each IP version sees it.
func (n Node) versions() []Node {
	versions := []Node{{PodCIDR: n.PodCIDR, ClusterCIDR: n.ClusterCIDR}}
	if n.Second.IsValid() {
		versions = append(versions, Node{PodCIDR: dualstack.Range(n.Second, n.PodCIDR), ClusterCIDR: n.Second})
	}
	return versions
}

// Ruleset is where connections are judged: the host's kernel, or Memory.
type Ruleset interface {
	// Replace installs the rules with these elements, in one transaction, whatever was there before.
	Replace(ctx context.Context, node Node, want Elements) error
	// Apply changes elements, in one transaction. After an error the ruleset may not be what it was thought to be: Replace it.
	Apply(ctx context.Context, c Changes) error
	// Whole reports whether all rules of Replace are there.
	Whole(ctx context.Context) (bool, error)
	// Judge ends the connections that these elements do not admit.
	Judge(ctx context.Context, node Node, by Elements) error
	// Remove takes everything away: no connection is judged any more.
	Remove(ctx context.Context) error
}

// Config is what Open needs.
type Config struct {
	Node    Node
	Ruleset Ruleset // of the first IP version; nil means this host's kernel, in the network namespace of the calling thread
	// Attached are the pods that a predecessor has connected, by UID.
	Attached map[string]netip.Addr
	Logger   *slog.Logger
}

// Enforcer keeps Rulesets in step with policies and pods.
type Enforcer struct {
	log   *slog.Logger
	known chan struct{} // closed by the first Sync

	mu       sync.Mutex
	versions []*version
	attached map[types.UID]netip.Addr
	closed   bool
}

// version is what one IP version has. A range of addresses in a policy is about one of them, everything else about both.
type version struct {
	node      Node
	ruleset   Ruleset
	table     *Table
	installed bool
}

// address is what a pod has in this version.
func (v *version) address(ip netip.Addr) netip.Addr {
	if v.node.ClusterCIDR.Addr().Is4() {
		return ip
	}
	return dualstack.Of(v.node.ClusterCIDR, ip)
}

// Open prepares an enforcer. Rules of a predecessor stay in force until the first Sync.
func Open(c Config) (*Enforcer, error) {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	e := &Enforcer{log: c.Logger, known: make(chan struct{}), attached: map[types.UID]netip.Addr{}}
	for i, node := range c.Node.versions() {
		v := &version{node: node, ruleset: c.Ruleset, table: NewTable(node)}
		switch {
		case c.Ruleset == nil:
			var err error
			if v.ruleset, err = hostRuleset(node); err != nil {
				return nil, err
			}
		case i > 0:
			v.ruleset = new(Memory)
		}
		e.versions = append(e.versions, v)
	}
	for uid, ip := range c.Attached {
		e.attached[types.UID(uid)] = ip
	}
	return e, nil
}

// timeout is how long a pod that was just connected waits for the policies to be known.
const timeout = 20 * time.Second

// ErrUnknown says that a pod cannot be judged yet, so it must not run.
var ErrUnknown = errors.New("the network policies are not known yet, since not all of the store can be read")

// Attach takes in a pod of this node that was just connected, before any of its containers runs. When it returns, the policies hold for it.
// Errors: ErrUnknown, ctx's, and the kernel's.
func (e *Enforcer) Attach(ctx context.Context, pod Pod) error {
	timeout := time.NewTimer(timeout)
	defer timeout.Stop()
	select {
	case <-e.known:
	case <-timeout.C:
		return ErrUnknown
	case <-ctx.Done():
		return ctx.Err()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.attached[pod.UID] = pod.IP
	e.set(pod)
	return e.flush(ctx)
}

// Detach forgets a pod of this node. What is left of it in the kernel goes with the next change.
func (e *Enforcer) Detach(uid types.UID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.attached, uid)
	e.removePod(uid)
}

// SetPod takes in a pod of the cluster as the API has it.
func (e *Enforcer) SetPod(pod Pod) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.set(pod)
}

// set knows the address of a pod of this node better than the API, which may not have been told yet, or tells of one that has ended.
func (e *Enforcer) set(pod Pod) {
	if ip, local := e.attached[pod.UID]; local {
		pod.IP, pod.Local = ip, true
	}
	if !pod.IP.IsValid() {
		e.removePod(pod.UID)
		return
	}
	first := pod.IP
	for _, v := range e.versions {
		pod.IP = v.address(first)
		v.table.SetPod(pod)
	}
}

func (e *Enforcer) removePod(uid types.UID) {
	for _, v := range e.versions {
		v.table.RemovePod(uid)
	}
}

// RemovePod takes in that the API does not have a pod any more. One of this node is judged for as long as it is connected.
func (e *Enforcer) RemovePod(uid types.UID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, local := e.attached[uid]; !local {
		e.removePod(uid)
	}
}

// SetNamespace takes in a namespace's labels.
func (e *Enforcer) SetNamespace(name string, labels map[string]string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.versions {
		v.table.SetNamespace(name, labels)
	}
}

// RemoveNamespace takes in that a namespace is gone.
func (e *Enforcer) RemoveNamespace(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.versions {
		v.table.RemoveNamespace(name)
	}
}

// SetPolicy takes in a policy. What cannot be understood of it admits nothing.
func (e *Enforcer) SetPolicy(p *networkingv1.NetworkPolicy) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var failed error
	for _, v := range e.versions {
		failed = v.table.SetPolicy(p) // the same of each
	}
	if failed != nil {
		e.log.Warn("a network policy allows less traffic than it specifies", "policy", p.Namespace+"/"+p.Name, "error", failed)
	}
}

// SetClusterPolicy takes in a ClusterNetworkPolicy. What cannot be understood of it fails closed.
func (e *Enforcer) SetClusterPolicy(p *policyv1.ClusterNetworkPolicy) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var failed error
	for _, v := range e.versions {
		failed = v.table.SetClusterPolicy(p) // the same of each
	}
	if failed != nil {
		e.log.Warn("a cluster network policy allows less traffic than it specifies", "policy", p.Name, "error", failed)
	}
}

// RemoveClusterPolicy takes in that a policy is gone.
func (e *Enforcer) RemoveClusterPolicy(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.versions {
		v.table.RemoveClusterPolicy(name)
	}
}

// SetAPI takes in where a node serves the API; the zero AddrPort says nowhere.
func (e *Enforcer) SetAPI(node string, at netip.AddrPort) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.versions {
		if !at.IsValid() || at.Addr().BitLen() == v.node.PodCIDR.Addr().BitLen() {
			v.table.SetAPI(node, at)
		}
	}
}

// SetGuest takes in whether the node with a pod CIDR is a guest. Policies apply to the traffic of a guest's host: it calls no webhooks, and a stolen
// one would otherwise reach every pod.
func (e *Enforcer) SetGuest(pods netip.Prefix, guest bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.versions {
		if host := v.address(pods.Masked().Addr().Next()); guest {
			v.table.guests.set(host, struct{}{})
		} else {
			v.table.guests.unset(host)
		}
	}
}

// RemovePolicy takes in that a policy is gone.
func (e *Enforcer) RemovePolicy(name types.NamespacedName) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.versions {
		v.table.RemovePolicy(name)
	}
}

// Wanted are the namespaces whose pods the policies in force ask about.
func (e *Enforcer) Wanted() map[string]bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	wanted := map[string]bool{}
	for _, v := range e.versions {
		maps.Copy(wanted, v.table.Wanted())
	}
	return wanted
}

// Sync brings the rulesets up to date. The first call says that everything there is has been taken in.
func (e *Enforcer) Sync(ctx context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err := e.flush(ctx); err != nil {
		return err
	}
	select {
	case <-e.known:
		return nil
	default:
		close(e.known)
	}
	// A predecessor may have left rules that nothing asks for any more.
	var failed []error
	for _, v := range e.versions {
		if !v.installed {
			failed = append(failed, v.ruleset.Remove(ctx))
		}
	}
	return errors.Join(failed...)
}

func (e *Enforcer) flush(ctx context.Context) error {
	var failed []error
	for _, v := range e.versions {
		failed = append(failed, v.flush(ctx))
	}
	return errors.Join(failed...)
}

func (v *version) flush(ctx context.Context) error {
	changes := v.table.Flush()
	switch isolates := v.table.Isolates(); {
	case !isolates && !v.installed:
		return nil
	case !isolates:
		if err := v.ruleset.Remove(ctx); err != nil {
			return fmt.Errorf("remove the rules of network policies: %w", err)
		}
		v.installed = false
	case !v.installed:
		if err := v.ruleset.Replace(ctx, v.node, v.table.Elements()); err != nil {
			return fmt.Errorf("install network policies: %w", err)
		}
		v.installed = true
	case !changes.Empty():
		if err := v.ruleset.Apply(ctx, changes); err != nil {
			v.installed = false
			return fmt.Errorf("change network policies: %w", err)
		}
	}
	return nil
}

// Close removes the rules: for a peer that leaves for good. A peer that merely stops leaves them in force.
func (e *Enforcer) Close(ctx context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.closed = true
	var failed []error
	for _, v := range e.versions {
		v.installed = false
		failed = append(failed, v.ruleset.Remove(ctx))
	}
	return errors.Join(failed...)
}
