package upgrade

import (
	"cmp"
	"slices"

	"shoal/peer/wire/adminapi"
	"shoal/placement/departure"
)

// Host is a peer's host as seen by the process that drives an upgrade.
type Host struct {
	ID, Name string
	// Here is set for the host that drives the upgrade.
	Here  bool
	Alive bool
	// CannotVote is the symptom of a live peer that cannot write its raft logs.
	CannotVote string
	// Version comes from gossip. Running is the peer's own report, or nil if the peer has not responded.
	Version string
	Running *adminapi.Running
	// Maintenance is the kind of the host's maintenance, if it is in one.
	Maintenance departure.Kind
}

// Shard is a raft group as the peers see it. Peers are named by ID.
type Shard struct {
	Number  uint64
	Leader  string
	Voters  []string
	Missing []string // voters whose peers are down
	// Trouble is the reason not to disturb the shard, such as a replica that is being moved. It is empty for a settled shard.
	Trouble string
}

// Cluster is the state from which the next step is decided.
type Cluster struct {
	Hosts  []Host
	Shards []Shard
	// Disrupted has one message for each disruption budget that is not met.
	Disrupted []string
}

// Act is the action that a host needs.
type Act int

// The actions.
const (
	Done    Act = iota // the host already runs the target binary
	Replace            // the host's binary must be replaced
	Absent             // the peer is down or unreachable
	Lacking            // no binary was given for the host's architecture
)

// Step is the action planned for one host.
type Step struct {
	Host    Host
	Act     Act
	Program Program // for Replace
}

// Steps plans an upgrade to the given binaries, one per architecture. The steps are ordered by host name, except that the host that
// drives the upgrade comes last.
func Steps(hosts []Host, programs []Program) []Step {
	ordered := slices.SortedFunc(slices.Values(hosts), func(a, b Host) int {
		if a.Here != b.Here {
			if a.Here {
				return 1
			}
			return -1
		}
		return cmp.Compare(a.Name, b.Name)
	})
	steps := make([]Step, 0, len(ordered))
	for _, host := range ordered {
		steps = append(steps, stepOf(host, programs))
	}
	return steps
}

func stepOf(host Host, programs []Program) Step {
	step := Step{Host: host}
	if !host.Alive || host.Running == nil {
		step.Act = Absent
		return step
	}
	i := slices.IndexFunc(programs, func(p Program) bool { return p.Arch == host.Running.Arch })
	if i < 0 {
		step.Act = Lacking
		return step
	}
	step.Program = programs[i]
	if host.Running.Digest != step.Program.Digest {
		step.Act = Replace
	}
	return step
}

// Hold returns the reason why a peer must not be restarted now, or "" if it may be: every shard keeps its quorum without the peer,
// the replicas on all other peers have caught up, and every disruption budget is met. The only voter of a shard may be restarted,
// since waiting would not help.
func (c Cluster) Hold(peer string) string {
	for _, host := range c.Hosts {
		if !host.Alive || host.Running == nil || host.Running.Busy == "" {
			continue
		}
		if host.ID != peer || host.Running.Busy == adminapi.Starting { // the new binary may fix an unhealthy peer, but a starting peer accepts no binary
			return host.Name + ": " + host.Running.Busy
		}
	}
	if obstacles := departure.Check(c.departure(), peer, departure.Restart).With(departure.Wait); len(obstacles) > 0 {
		return obstacles[0].Message
	}
	return ""
}

func (c Cluster) departure() (d departure.Cluster) {
	for _, host := range c.Hosts {
		d.Hosts = append(d.Hosts, departure.Host{
			ID: host.ID, Name: host.Name, Down: !host.Alive, CannotVote: host.CannotVote, Maintenance: host.Maintenance,
		})
	}
	for _, s := range c.Shards {
		d.Shards = append(d.Shards, departure.Shard{Number: s.Number, Leader: s.Leader, Voters: s.Voters, Missing: s.Missing, Unsettled: s.Trouble})
	}
	for _, shortage := range c.Disrupted {
		d.Budgets = append(d.Budgets, departure.DisruptionBudget{Shortage: shortage})
	}
	return d
}

// Next returns the next step, and the reason to wait, if any:
//   - a step and no reason: take the step now
//   - a step and a reason: the first pending step, which must wait
//   - no step and no reason: there is nothing left to do
//   - no step and a reason: there is nothing to do until an unreachable peer responds
func (c Cluster) Next(steps []Step) (next *Step, why string) {
	for i, step := range steps {
		switch step.Act {
		case Replace:
			held := c.Hold(step.Host.ID)
			if held == "" {
				return &steps[i], ""
			}
			if next == nil {
				next, why = &steps[i], held
			}
		case Absent:
			if next == nil && why == "" {
				why = step.Host.Name + " is unreachable"
			}
		}
	}
	return next, why
}

// Pauses returns the shards that are unavailable while a peer restarts, because it is their only voter.
func (c Cluster) Pauses(peer string) (shards []uint64) {
	for _, shard := range c.Shards {
		if len(shard.Voters) == 1 && shard.Voters[0] == peer {
			shards = append(shards, shard.Number)
		}
	}
	return shards
}
