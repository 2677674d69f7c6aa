package vip

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"
)

// Protocol is an IP protocol number.
type Protocol uint8

// The protocols a Service can have.
const (
	TCP  Protocol = 6
	UDP  Protocol = 17
	SCTP Protocol = 132
)

func (p Protocol) String() string {
	switch p {
	case TCP:
		return "tcp"
	case UDP:
		return "udp"
	case SCTP:
		return "sctp"
	}
	return "protocol-" + strconv.Itoa(int(p))
}

// FrontKey is what a client dials: an address of a Service or of the node.
type FrontKey struct {
	Addr     netip.Addr
	Protocol Protocol
	Port     uint16 // AnyPort stands for every port that has no front of its own
}

// AnyPort is the port of a front that translates only the address, and of its targets.
const AnyPort = 0

// anyPort is the key that serves k if k has no front of its own.
func (k FrontKey) anyPort() FrontKey { return FrontKey{k.Addr, k.Protocol, AnyPort} }

func (k FrontKey) String() string {
	return fmt.Sprintf("%s/%s", netip.AddrPortFrom(k.Addr, k.Port), k.Protocol)
}

func (k FrontKey) compare(o FrontKey) int {
	return cmp.Or(k.Addr.Compare(o.Addr), cmp.Compare(k.Protocol, o.Protocol), cmp.Compare(k.Port, o.Port))
}

// Front is one address and port that answers, and who answers. Fronts are never changed once made.
type Front struct {
	Key FrontKey
	// Targets serve clients in the cluster: pods and the nodes themselves. Sorted, without duplicates.
	Targets []netip.AddrPort
	// DropInside: without Targets, packets are dropped, because the policy Local forbids the endpoints that exist
	// elsewhere. Otherwise they are refused.
	DropInside bool
	// LocalOutside: clients from outside the cluster are served by Local alone (externalTrafficPolicy: Local), and
	// dropped when it is empty while Targets is not.
	LocalOutside bool
	Local        []netip.AddrPort
	// Shared: the address is the node's own. Where a program of the host has the port, the host keeps it.
	Shared bool
	// Sources are whom a load balancer's address answers (loadBalancerSourceRanges), masked, disjoint and sorted;
	// none means everybody. The node itself is always answered.
	Sources []netip.Prefix
	// Affinity is how long a client stays with the target it has had (sessionAffinity: ClientIP); 0 means each
	// connection is its own.
	Affinity time.Duration
	// Claim says who has Key if others want it, too.
	Claim Claim
}

// Claim orders those who want the same address and port: by their right, then by age, then by name.
type Claim struct {
	Right Right
	Since int64 // seconds
}

func (c Claim) compare(o Claim) int {
	return cmp.Or(cmp.Compare(c.Right, o.Right), cmp.Compare(c.Since, o.Since))
}

// Right is why a Service has an address and port.
type Right uint8

// The rights, the strongest first.
const (
	OfHost   Right = iota // a host port belongs to the machine
	Assigned              // by the API, to this Service alone: cluster IPs and node ports
	Given                 // by the writer of load balancers' status
	Named                 // by the maker of the Service: external IPs
)

func (f *Front) equal(o *Front) bool {
	return f == o || f != nil && o != nil &&
		f.Key == o.Key && f.DropInside == o.DropInside && f.LocalOutside == o.LocalOutside && f.Affinity == o.Affinity && f.Shared == o.Shared &&
		slices.Equal(f.Targets, o.Targets) && slices.Equal(f.Local, o.Local) && slices.Equal(f.Sources, o.Sources)
}

// Chain names a chain that picks one of Count targets at random, or else remembers for so long who was sent where. There is one per distinct shape,
// not one per Service: the modulus and the time must be constants of the rule.
type Chain struct {
	Local    bool // picks among the targets for clients from outside
	AnyPort  bool // picks among the targets of the address' AnyPort front, and keeps the port
	Count    int  // 0: it picks none, and remembers
	Affinity int  // seconds; 0 means none
}

// Name is the chain's name in the kernel.
func (c Chain) Name() string {
	if c.Count == 0 {
		return "remember_" + strconv.Itoa(c.Affinity)
	}
	name := "lb"
	if c.Local {
		name = "local"
	} else if c.AnyPort {
		name = "any"
	}
	name += "_" + strconv.Itoa(c.Count)
	if c.Affinity > 0 {
		name += "_sticky_" + strconv.Itoa(c.Affinity)
	}
	return name
}

// localIndex is where the numbering of Front.Local starts in the endpoints' map.
const localIndex = 1 << 16

// Verdict is what happens to the first packet of a connection.
type Verdict struct {
	Drop  bool
	Chain Chain // if not Drop
}

func (v Verdict) String() string {
	if v.Drop {
		return "drop"
	}
	return "goto " + v.Chain.Name()
}

// EndpointKey is a front's n-th target, or its n-th local one from localIndex on.
type EndpointKey struct {
	Front FrontKey
	Index uint32
}

// StickyKey says that a front with affinity may still send clients to this target.
type StickyKey struct {
	Front  FrontKey
	Target netip.AddrPort
}

// SourceKey says that clients from this range may use a guarded front.
type SourceKey struct {
	Front  FrontKey
	Source netip.Prefix
}

// inside is the verdict for clients in the cluster; false: nothing matches, so the packet is refused.
func (f *Front) inside() (Verdict, bool) {
	if len(f.Targets) > 0 {
		return Verdict{Chain: Chain{AnyPort: f.Key.Port == AnyPort, Count: len(f.Targets), Affinity: f.affinitySeconds()}}, true
	}
	return Verdict{Drop: true}, f.DropInside
}

// outside is the verdict for clients from outside where it differs.
func (f *Front) outside() (Verdict, bool) {
	if !f.LocalOutside {
		return Verdict{}, false
	}
	if len(f.Local) > 0 {
		return Verdict{Chain: Chain{Local: true, Count: len(f.Local), Affinity: f.affinitySeconds()}}, true
	}
	return Verdict{Drop: true}, len(f.Targets) > 0
}

// memory is the verdict for connections that were sent to a target, if clients are to come back there.
func (f *Front) memory() (Verdict, bool) {
	return Verdict{Chain: Chain{Affinity: f.affinitySeconds()}}, f.affinitySeconds() > 0
}

func (f *Front) affinitySeconds() int { return int(f.Affinity / time.Second) }

// refused reports whether clients have to be told that nobody at all answers. At a shared address the host tells them, if it does not answer.
func (f *Front) refused() bool {
	if f.Shared {
		return false
	}
	_, inside := f.inside()
	_, outside := f.outside()
	return !inside && !outside
}
