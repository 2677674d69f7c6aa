package departure

import (
	"fmt"
	"slices"
	"strings"

	"shoal/internal/warning"
)

// checkVotes names only the first of the shards that have the same obstacle.
func (d *check) checkVotes() {
	if d.self.Guest {
		return
	}
	if d.kind == Leave && !slices.ContainsFunc(d.Hosts, func(h Host) bool { return h.ID != d.self.ID && !h.Guest }) {
		d.add(Quorum, Refuse, "", "%s is the cluster's only peer, so no other peer can take over its replicas "+
			"(to delete the cluster: peer uninstall --allow data-loss)", d.self.Name)
		return
	}
	obstacle := d.obstacleToAbsence
	severity := Wait
	if d.kind == Leave {
		obstacle = d.obstacleToRemoval
		severity = Refuse
	}
	said := map[string]bool{"": true}
	for _, shard := range d.Shards {
		if why := obstacle(shard); !said[why] {
			said[why] = true
			d.add(Quorum, severity, "", "shard %d %s", shard.Number, why)
		}
	}
	if d.kind == Leave && slices.ContainsFunc(d.Shards, d.losesFifthVoter) {
		d.warn(warning.Downtime, FaultTolerance, "", "without %s the shards have four voters, which tolerate one failure instead of two", d.self.Name)
	}
	if d.kind != Leave && slices.ContainsFunc(d.Shards, func(s Shard) bool { return slices.Equal(s.Voters, []string{d.self.ID}) }) {
		d.warn(warning.Downtime, ControlPlanePause, "", "%s has the only vote: the API accepts no changes until it is back", d.self.Name)
	}
}

// obstacleToAbsence is for a host that keeps its vote while it is away. A shard's only voter may go, because waiting would not help.
func (d *check) obstacleToAbsence(s Shard) string {
	switch {
	case s.Unsettled != "":
		return s.Unsettled
	case !slices.Contains(s.Voters, d.self.ID):
		return ""
	case s.Leader == "":
		return "has no leader"
	case len(s.Voters) == 1:
		return ""
	}
	missing := d.missing(s, d.others(s))
	switch left := len(s.Voters) - len(missing) - 1; {
	case 2*left > len(s.Voters):
		return ""
	case len(missing) == 0:
		return fmt.Sprintf("would lose quorum: it has %d voters", len(s.Voters))
	default:
		return "would lose quorum: " + areMissing(missing)
	}
}

// obstacleToRemoval is for a host whose vote moves to another host, or is dropped if there is none. The shard needs a quorum before the change, to
// commit the change, and a quorum of the remaining voters afterwards.
func (d *check) obstacleToRemoval(s Shard) string {
	if missing := d.missing(s, s.Voters); len(missing) > 0 && 2*len(missing) >= len(s.Voters) {
		return fmt.Sprintf("has no quorum: %s (start the missing peers; if they cannot come back: peer recover)", areMissing(missing))
	}
	if !slices.Contains(s.Voters, d.self.ID) {
		return ""
	}
	others := d.others(s)
	missing := d.missing(s, others)
	remaining := len(others)
	if d.hasSpare(s) {
		remaining++
	}
	switch {
	case remaining > 0 && len(missing) > 0 && 2*len(missing) >= remaining:
		return fmt.Sprintf("would lose quorum without %s: %s (start the missing peers, or add a peer; "+
			"for one that will not come back: peer delete node NAME)", d.self.Name, areMissing(missing))
	case !slices.ContainsFunc(d.Hosts, d.takesVotes):
		return fmt.Sprintf("would have no voter without %s: every other peer is unreachable, unhealthy or in maintenance", d.self.Name)
	default:
		return ""
	}
}

// losesFifthVoter reports whether the host is one of five voters, and no other host can take its vote.
func (d *check) losesFifthVoter(s Shard) bool {
	return len(s.Voters) == 5 && slices.Contains(s.Voters, d.self.ID) && !d.hasSpare(s)
}

func (d *check) hasSpare(s Shard) bool {
	return slices.ContainsFunc(d.Hosts, func(h Host) bool { return d.takesVotes(h) && !slices.Contains(s.Voters, h.ID) })
}

// takesVotes reports whether a host can receive the votes of the one that leaves.
func (d *check) takesVotes(h Host) bool {
	return h.ID != d.self.ID && !h.Guest && !h.Down && h.CannotVote == "" && h.Maintenance == ""
}

func (d *check) others(s Shard) []string {
	return slices.DeleteFunc(slices.Clone(s.Voters), func(id string) bool { return id == d.self.ID })
}

// missing names the voters that the shard cannot rely on, including other hosts that are about to reboot. The departing host's own
// symptom is no obstacle, because the departure may be its cure.
func (d *check) missing(s Shard, voters []string) (names []string) {
	for _, id := range voters {
		host := d.host(id)
		switch {
		case host.Down, host.Maintenance == Reboot && id != d.self.ID, slices.Contains(s.Missing, id):
			names = append(names, host.Name)
		case host.CannotVote != "" && id != d.self.ID:
			names = append(names, host.Name+" ("+host.CannotVote+")")
		}
	}
	slices.Sort(names)
	return names
}

func areMissing(names []string) string {
	if len(names) == 1 {
		return names[0] + " is missing"
	}
	return strings.Join(names, ", ") + " are missing"
}

// checkMaintenance lets one host reboot at a time, so that two operators cannot stop all replicas of a service.
func (d *check) checkMaintenance() {
	if d.kind != Reboot {
		return
	}
	for _, host := range d.Hosts {
		switch {
		case host.Maintenance == Leave:
			d.add(Maintenance, Wait, "", "%s is leaving the cluster", host.Name)
		case host.Maintenance == Reboot && host.ID != d.self.ID:
			d.add(Maintenance, Wait, "", "%s is rebooting", host.Name)
		}
	}
}
