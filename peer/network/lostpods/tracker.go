package lostpods

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/mesh/dualstack"
	"shoal/mesh/vip"
	"shoal/peer/state/records"
)

const (
	// minInterval is also the rate at which Linux sends challenge ACKs on one socket.
	minInterval = 500 * time.Millisecond
	// The interval grows with the age of an outage: up to busyInterval while connections remain, and otherwise up to idleInterval.
	busyInterval = 5 * time.Second
	idleInterval = time.Minute
	// aftermath is how long connections are tracked after their node has returned, or was deleted. A host that has rebooted reports its pods' new
	// addresses meanwhile.
	aftermath     = 2 * time.Minute
	probeInterval = 10 * time.Second
	resetAttempts = 5
)

// outage is a time in which a node is unreachable.
type outage struct {
	changed time.Time // when the outage began, or ended
	ended   bool
	listed  bool // the node's connections were listed at least once
}

// tracked is a connection that existed during an outage.
type tracked struct {
	// owned says that a pod has had the remote address. A new pod can open connections before its node has reported its address.
	owned  bool
	resets int
	probed time.Time
}

// tracker decides which connections are reset. It is pure.
type tracker struct {
	second      netip.Prefix
	outages     map[netip.Prefix]*outage // by pod CIDR
	connections map[vip.Connection]*tracked
}

func newTracker(second netip.Prefix) tracker {
	return tracker{second: second, outages: map[netip.Prefix]*outage{}}
}

// observe reports whether an outage has begun or ended. The deletion of a reachable Node is an outage that ends at once.
func (t *tracker) observe(node *corev1.Node, lost, gone bool, now time.Time) bool {
	cidr, err := netip.ParsePrefix(node.Spec.PodCIDR)
	if err != nil {
		return false
	}
	known := t.outages[cidr]
	if wasLost := known != nil && !known.ended; lost == wasLost && !gone {
		return false
	}
	t.outages[cidr] = &outage{changed: now, ended: gone || !lost, listed: !gone && !lost && known.listed}
	return true
}

// podAddress returns the IPv4 address of the pod that has an address of either family.
func (t *tracker) podAddress(address netip.Addr) netip.Addr {
	if t.second.Contains(address) {
		return dualstack.Number(address)
	}
	return address
}

func cidrOf(address netip.Addr) netip.Prefix {
	return netip.PrefixFrom(address, records.NodePrefixBits).Masked()
}

// covers reports whether an address can be that of a pod on a node with an outage. The node itself has the first two addresses and the last.
func (t *tracker) covers(address netip.Addr) bool {
	address = t.podAddress(address)
	node := vip.Node{PodCIDR: cidrOf(address)}
	return t.outages[node.PodCIDR] != nil && node.Gateway().Less(address) && address != node.ExternalSource()
}

// track takes the open connections with the addresses that covers selects, and returns the addresses to look up.
func (t *tracker) track(open []vip.Connection) []netip.Addr {
	before := t.connections
	t.connections = map[vip.Connection]*tracked{}
	addresses := sets.New[netip.Addr]()
	for _, c := range open {
		address := t.podAddress(c.Remote())
		state := before[c]
		if state == nil {
			if o := t.outages[cidrOf(address)]; o.ended && o.listed {
				continue
			}
			state = &tracked{}
		}
		t.connections[c] = state
		if state.resets == 0 {
			addresses.Insert(address)
		}
	}
	for _, o := range t.outages {
		o.listed = true
	}
	return addresses.UnsortedList()
}

// plan takes the result of the lookup. condemned counts the connections that are reset for the first time.
func (t *tracker) plan(unassigned []netip.Addr, now time.Time) (actions map[vip.Connection]vip.Action, condemned int) {
	actions = map[vip.Connection]vip.Action{}
	for c, state := range t.connections {
		address := t.podAddress(c.Remote())
		o := t.outages[cidrOf(address)]
		assigned := !slices.Contains(unassigned, address)
		switch {
		case state.resets >= resetAttempts:
			actions[c] = vip.Forget
			delete(t.connections, c)
		case state.resets > 0:
			actions[c] = vip.Reset
			state.resets++
		case !assigned && (!c.Inbound || state.owned):
			actions[c] = vip.Reset
			state.resets++
			condemned++
		case o.ended && !c.HalfOpen && now.Sub(state.probed) >= probeInterval:
			actions[c] = vip.Probe // after a reboot, a new sandbox may have the address
			state.probed = now
		}
		state.owned = state.owned || assigned
	}
	return actions, condemned
}

// next forgets the outages whose aftermath is over, and returns the time until the next sweep, if one is needed.
func (t *tracker) next(now time.Time) (interval time.Duration, again bool) {
	idle := len(t.connections) == 0
	maps.DeleteFunc(t.outages, func(_ netip.Prefix, o *outage) bool {
		return o.ended && (idle && o.listed || now.Sub(o.changed) > aftermath)
	})
	if len(t.outages) == 0 {
		*t = newTracker(t.second)
		return 0, false
	}
	interval = busyInterval
	if idle {
		interval = idleInterval
	}
	for _, o := range t.outages {
		interval = min(interval, now.Sub(o.changed)/30)
	}
	return interval, true
}
