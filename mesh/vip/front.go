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

// FrontKey is the destination that a client connects to: an address of a Service or of the node, with protocol and port.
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

// Front is a frontend: one address and port, with its targets. It is immutable.
type Front struct {
	Key FrontKey
	// Targets serve clients in the cluster: pods and the nodes themselves. Sorted, without duplicates.
	Targets []netip.AddrPort
	// DropInside drops packets while there are no Targets, instead of rejecting them. It is set if endpoints exist only on other nodes, which
	// internalTrafficPolicy: Local excludes.
	DropInside bool
	// LocalOutside sends clients from outside the cluster only to Local (externalTrafficPolicy: Local). Their packets are dropped if Local is empty
	// and Targets is not.
	LocalOutside bool
	Local        []netip.AddrPort
	// Shared marks an address of the node itself: a host process that listens on the port takes precedence.
	Shared bool
	// Sources are the allowed client CIDRs (loadBalancerSourceRanges): masked, disjoint and sorted. Empty allows all clients. The node itself is
	// always allowed.
	Sources []netip.Prefix
	// Affinity is how long a client keeps its target (sessionAffinity: ClientIP). 0 balances each connection separately.
	Affinity time.Duration
	// Claim decides which owner gets Key if several want it.
	Claim Claim
}

// Claim ranks the owners that want the same address and port: by precedence, then by age. The Table breaks ties by name.
type Claim struct {
	Precedence Precedence
	Since      int64 // the owner's creation time, in Unix seconds
}

func (c Claim) compare(o Claim) int {
	return cmp.Or(cmp.Compare(c.Precedence, o.Precedence), cmp.Compare(c.Since, o.Since))
}

// Precedence is how an owner got an address and port.
type Precedence uint8

// The precedences, strongest first.
const (
	FromHostPort  Precedence = iota // a pod's host port
	FromAllocator                   // cluster IPs and node ports, which the API allocates to one Service only
	FromStatus                      // load balancer IPs, which a controller writes
	FromSpec                        // external IPs, which any author of a Service can write
)

func (f *Front) equal(o *Front) bool {
	return f == o || f != nil && o != nil &&
		f.Key == o.Key && f.DropInside == o.DropInside && f.LocalOutside == o.LocalOutside && f.Affinity == o.Affinity && f.Shared == o.Shared &&
		slices.Equal(f.Targets, o.Targets) && slices.Equal(f.Local, o.Local) && slices.Equal(f.Sources, o.Sources)
}

// Chain identifies an nftables chain that either picks one of Count targets at random, or records a client's target for session affinity. The
// modulus and the timeout must be constants of a rule, so there is one chain per combination of these fields, not one per Service.
type Chain struct {
	Local    bool // picks among the targets for clients from outside
	AnyPort  bool // picks among the targets of the address' AnyPort front, and keeps the port
	Count    int  // 0 for a chain that records affinity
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

// localIndex is the index of the first of Front.Local in the endpoints map.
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

// EndpointKey identifies a front's n-th target. Local targets are numbered from localIndex.
type EndpointKey struct {
	Front FrontKey
	Index uint32
}

// StickyKey says that a front with affinity may still send clients to this target.
type StickyKey struct {
	Front  FrontKey
	Target netip.AddrPort
}

// SourceKey allows clients from this CIDR to use a front that has Sources.
type SourceKey struct {
	Front  FrontKey
	Source netip.Prefix
}

// internalVerdict is the verdict for clients in the cluster. Without one, the packet is rejected.
func (f *Front) internalVerdict() (Verdict, bool) {
	if len(f.Targets) > 0 {
		return Verdict{Chain: Chain{AnyPort: f.Key.Port == AnyPort, Count: len(f.Targets), Affinity: f.affinitySeconds()}}, true
	}
	return Verdict{Drop: true}, f.DropInside
}

// externalVerdict is the verdict for clients from outside the cluster, if they are treated differently.
func (f *Front) externalVerdict() (Verdict, bool) {
	if !f.LocalOutside {
		return Verdict{}, false
	}
	if len(f.Local) > 0 {
		return Verdict{Chain: Chain{Local: true, Count: len(f.Local), Affinity: f.affinitySeconds()}}, true
	}
	return Verdict{Drop: true}, len(f.Targets) > 0
}

// affinityVerdict is the verdict for connections after DNAT, if the front has session affinity.
func (f *Front) affinityVerdict() (Verdict, bool) {
	return Verdict{Chain: Chain{Affinity: f.affinitySeconds()}}, f.affinitySeconds() > 0
}

func (f *Front) affinitySeconds() int { return int(f.Affinity / time.Second) }

// refused reports whether connections must be rejected for lack of endpoints. At a shared address the host's own stack does that, unless a process
// listens.
func (f *Front) refused() bool {
	if f.Shared {
		return false
	}
	_, inside := f.internalVerdict()
	_, outside := f.externalVerdict()
	return !inside && !outside
}
