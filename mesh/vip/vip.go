// Package vip is the service proxy: it implements Services' virtual IPs on every node with NAT in nftables, in the place of kube-proxy.
//
// Compile turns one Service into Fronts, a Table holds all of them and returns the Changes of a batch, and a Ruleset applies those in one
// transaction. The number of rules is constant; Services are map elements, so changing one of 10,000 costs as much as changing one of ten.
package vip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"shoal/mesh/services"
)

// Ruleset is where packets are rewritten: the host's kernel, or Memory.
type Ruleset interface {
	// Replace installs the rules for node with the elements of s, in one transaction, whatever was there before.
	Replace(ctx context.Context, node Node, s State) error
	// Apply changes elements, in one transaction. After an error nothing of c is in effect, or the ruleset is not what
	// it was thought to be: Replace it.
	Apply(ctx context.Context, c Changes) error
	// ShowHosts lets the pods of a range see these addresses, the values, instead of those from which other nodes' connections arrive.
	ShowHosts(ctx context.Context, pods netip.Prefix, seen map[netip.Addr]netip.Addr) error
	// ShowMoreHosts adds to what ShowHosts was given. It fails if the table is gone.
	ShowMoreHosts(ctx context.Context, more map[netip.Addr]netip.Addr) error
	// Look puts the way to node's Services back if it is missing, and names that. If it is to look at the rules, too, it names the tables that are
	// not whole.
	Look(ctx context.Context, node Node, rules bool) (gone []string, err error)
	// Connections and Treat are those of Proxy, for one IP family.
	Connections(remote func(netip.Addr) bool) ([]Connection, error)
	Treat(actions map[Connection]Action) error
	// Dump returns what is installed as text, for people and for tests.
	Dump(ctx context.Context) (string, error)
	// Remove takes everything away.
	Remove(ctx context.Context) error
}

// Config is what Open needs.
type Config struct {
	Node    Node
	Ruleset Ruleset // of the first IP version; nil means this host's kernel, in the network namespace of the calling thread
	Logger  *slog.Logger
}

// Proxy keeps a Ruleset in step with Services, their endpoints and the pods' host ports.
type Proxy struct {
	logger *slog.Logger

	mu        sync.Mutex
	node      Node
	index     *services.Index
	hostPorts map[string][]HostPort // by pod UID
	versions  []*version
	synced    bool // the Services are known; before, the rules of a predecessor are better than those without any
}

// version is what one IP version has.
type version struct {
	ruleset   Ruleset
	node      Node // with the ranges and addresses of this version alone
	table     *Table
	installed bool                      // the ruleset is what table says; false: the next Sync replaces it
	hosts     map[netip.Addr]netip.Addr // what pods are shown; nil: nothing yet
}

// Open prepares a proxy. Rules of a predecessor stay in force until the first Sync replaces them in one step.
func Open(_ context.Context, c Config) (*Proxy, error) {
	if err := c.Node.check(); err != nil {
		return nil, err
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	p := &Proxy{logger: c.Logger, node: c.Node, index: services.NewIndex(), hostPorts: map[string][]HostPort{}}
	for i, node := range c.Node.versions() {
		v := &version{ruleset: c.Ruleset, node: node, table: NewTable()}
		switch {
		case c.Ruleset == nil:
			var err error
			if v.ruleset, err = hostRuleset(node.PodCIDR.Addr()); err != nil {
				return nil, err
			}
		case i > 0:
			v.ruleset = new(Memory)
		}
		p.versions = append(p.versions, v)
	}
	return p, nil
}

// Sync takes in a batch and brings the ruleset up to date in one transaction. The first one should be Full. After an
// error the next Sync, which may be empty, installs everything anew.
func (p *Proxy) Sync(ctx context.Context, b services.Batch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, key := range p.index.Update(b) {
		for _, v := range p.versions {
			var fronts []Front
			if s, ok := p.index.Get(key); ok {
				fronts = Compile(s, v.node)
			}
			v.table.Set(serviceOwner+key.String(), fronts)
		}
	}
	p.synced = true
	return p.flush(ctx)
}

// Owners of fronts. A host port belongs to the machine: it goes before a Service that wants the same address and port.
const (
	hostPortOwner = "a host port of pod "
	serviceOwner  = "service "
)

// SetHostPorts makes ports all that a pod has; none removes them. Before the first Sync it is only noted.
func (p *Proxy) SetHostPorts(ctx context.Context, podUID string, ports []HostPort) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(ports) == 0 {
		delete(p.hostPorts, podUID)
	} else {
		p.hostPorts[podUID] = ports
	}
	for _, v := range p.versions {
		v.table.Set(hostPortOwner+podUID, CompileHostPorts(ports, v.node))
	}
	return p.flush(ctx)
}

// Node is what the addresses are compiled for.
func (p *Proxy) Node() Node {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.node
}

// Service returns a Service with its endpoints, as of the last Sync.
func (p *Proxy) Service(key types.NamespacedName) (services.Service, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.index.Get(key)
}

// HostPorts lists the ports that pods have on the node's addresses.
func (p *Proxy) HostPorts() []HostPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []HostPort
	for _, ports := range p.hostPorts {
		all = append(all, ports...)
	}
	return all
}

// Taken reports whether a port of one of the node's addresses is somebody's: a Service's, or that of a pod other than this one.
func (p *Proxy) Taken(podUID string, protocol Protocol, port uint16) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, v := range p.versions {
		for _, address := range v.node.IPs {
			if v.table.others(FrontKey{Addr: address, Protocol: protocol, Port: port}, hostPortOwner+podUID) {
				return true
			}
		}
	}
	return false
}

// SetAddresses says which other addresses this host has on its interfaces, and which ones other nodes have. Only what names an address that is meant
// is compiled anew.
func (p *Proxy) SetAddresses(ctx context.Context, further []netip.Addr, others map[netip.Addr]bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.node
	p.node.Further, p.node.Others = further, others
	changed := func(address netip.Addr) bool {
		return before.has(address) != p.node.has(address) || before.Others[address] != others[address]
	}
	for _, v := range p.versions {
		v.node.Further, v.node.Others = further, others
		for _, key := range p.index.Keys() {
			if s, ok := p.index.Get(key); ok && slices.ContainsFunc(outerIPs(s.Service), changed) {
				v.table.Set(serviceOwner+key.String(), Compile(s, v.node))
			}
		}
		for podUID, ports := range p.hostPorts {
			if slices.ContainsFunc(ports, func(port HostPort) bool { return port.HostIP.IsValid() && changed(port.HostIP) }) {
				v.table.Set(hostPortOwner+podUID, CompileHostPorts(ports, v.node))
			}
		}
	}
	if !slices.Equal(before.Extra(), p.node.Extra()) {
		p.compileEntries()
	}
	return p.flush(ctx)
}

// SetSilent says of which nodes this one hears nothing. Only the Services with endpoints there, or on nodes that are heard again, are compiled anew.
func (p *Proxy) SetSilent(ctx context.Context, nodes map[string]bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed := map[string]bool{}
	for _, names := range []map[string]bool{p.node.Silent, nodes} {
		for name := range names {
			changed[name] = p.node.Silent[name] != nodes[name]
		}
	}
	p.node.Silent = nodes
	for _, v := range p.versions {
		v.node.Silent = nodes
		for _, key := range p.index.Keys() {
			if s, ok := p.index.Get(key); ok && s.On(changed) {
				v.table.Set(serviceOwner+key.String(), Compile(s, v.node))
			}
		}
	}
	return p.flush(ctx)
}

func (p *Proxy) flush(ctx context.Context) error {
	if !p.synced {
		return nil
	}
	var failed []error
	for _, v := range p.versions {
		failed = append(failed, v.flush(ctx))
	}
	return errors.Join(failed...)
}

func (v *version) flush(ctx context.Context) error {
	changes := v.table.Flush()
	if !v.installed {
		if err := v.ruleset.Replace(ctx, v.node, v.table.State()); err != nil {
			return fmt.Errorf("install service addresses: %w", err)
		}
		v.installed = true
		return nil
	}
	if changes.Empty() {
		return nil
	}
	if err := v.ruleset.Apply(ctx, changes); err != nil {
		v.installed = false
		return fmt.Errorf("change service addresses: %w", err)
	}
	return nil
}

// Dump returns what the kernel has, as text, one IP version after the other.
func (p *Proxy) Dump(ctx context.Context) (string, error) {
	var all strings.Builder
	for _, v := range p.versions {
		text, err := v.ruleset.Dump(ctx)
		if err != nil {
			return "", err
		}
		all.WriteString(text)
	}
	return all.String(), nil
}

// Close removes the rules: for a peer that leaves for good. A peer that merely stops leaves them in force.
func (p *Proxy) Close(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.synced = false // nothing puts them back
	var failed []error
	for _, v := range p.versions {
		v.installed = false
		failed = append(failed, v.ruleset.Remove(ctx))
	}
	return errors.Join(failed...)
}
