package departure

import (
	"slices"
	"strings"

	"shoal/internal/warning"
)

// Dependence says that quorum depends on the only live peer that can relay between the peers behind NAT.
type Dependence struct {
	Relay Host
	// Shards would have enough voters without the relay, but these could not reach each other.
	Shards []uint64
	// Peers are the names of those voters.
	Peers []string
}

// RelayDependence returns the dependence, if there is one.
func (c Cluster) RelayDependence() (d Dependence, found bool) {
	relay, others := c.onlyRelay()
	d.Relay = relay
	for _, shard := range c.Shards {
		voters := slices.DeleteFunc(slices.Clone(others), func(h Host) bool { return !slices.Contains(shard.Voters, h.ID) })
		if quorum := len(shard.Voters)/2 + 1; len(voters) >= quorum && !canLead(voters, quorum) {
			d.Shards = append(d.Shards, shard.Number)
			d.Peers = append(d.Peers, namesOf(voters)...)
		}
	}
	d.Peers = slices.Compact(slices.Sorted(slices.Values(d.Peers)))
	return d, len(d.Shards) > 0
}

// onlyRelay returns the only live full peer that accepts inbound connections, and the other live full peers. With several relays or none, it
// returns nothing.
func (c Cluster) onlyRelay() (relay Host, others []Host) {
	relays := 0
	for _, h := range c.Hosts {
		switch {
		case h.Down || h.Guest:
		case h.BehindNAT:
			others = append(others, h)
		default:
			relay = h
			relays++
		}
	}
	if relays != 1 {
		return Host{}, nil
	}
	return relay, others
}

// canLead reports whether one of the hosts has direct paths to enough of them, itself included.
func canLead(hosts []Host, enough int) bool {
	return slices.ContainsFunc(hosts, func(leader Host) bool { return reached(leader, hosts) >= enough })
}

func reached(from Host, hosts []Host) (n int) {
	for _, h := range hosts {
		if h.ID == from.ID || slices.Contains(from.Direct, h.ID) {
			n++
		}
	}
	return n
}

func namesOf(hosts []Host) (names []string) {
	for _, h := range hosts {
		names = append(names, h.Name)
	}
	slices.Sort(names)
	return names
}

// checkRelay lets the only relay reboot, like the only voter, because waiting would not help. It may leave only if the others need no relay.
func (d *check) checkRelay() {
	relay, others := d.onlyRelay()
	if relay.ID != d.self.ID {
		return
	}
	if d.kind == Leave {
		if slices.ContainsFunc(others, func(h Host) bool { return reached(h, others) < len(others) }) {
			d.add(Quorum, Refuse, "", "%s is the only relay between %s, which are behind NAT and cannot reach each other without it "+
				"(first add a peer that accepts inbound connections; to remove it anyway: peer delete node %[1]s)",
				relay.Name, strings.Join(namesOf(others), ", "))
		}
		return
	}
	if dependence, found := d.RelayDependence(); found {
		d.warn(warning.Downtime, ControlPlanePause, "", "%s is the only relay between %s, which are behind NAT: until it is back, there is no "+
			"quorum, and singleton pods may be frozen", relay.Name, strings.Join(dependence.Peers, ", "))
	}
}
