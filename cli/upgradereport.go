package cli

import (
	"fmt"
	"strings"

	"shoal/cli/client/stdio"
	"shoal/peer/maintenance/upgrade"
)

// printPlan prints the plan for --check.
func (r *rollingUpgrade) printPlan(cluster upgrade.Cluster, guests []upgrade.Step, std stdio.Streams) error {
	table := stdio.NewTable(std.Out, "PEER", "VERSION", "WHAT WOULD HAPPEN")
	for _, step := range r.steps(cluster) {
		what := r.describe(step)
		if step.Act == upgrade.Replace {
			what = restartsAs(step.Program)
			if shards := cluster.Pauses(step.Host.ID); len(shards) > 0 {
				what += fmt.Sprintf("; it is the only voter of %d shards, so the API pauses meanwhile", len(shards))
			}
			if why := cluster.Hold(step.Host.ID); why != "" {
				what += ", but now it would wait: " + why
			}
		}
		table.Row(step.Host.Name, step.Host.Version, what)
	}
	for _, step := range guests {
		what := r.describe(step)
		if step.Act == upgrade.Replace {
			what = restartsAs(step.Program) + ", after the full peers"
		}
		table.Row(step.Host.Name+" (guest)", stdio.Plain(step.Host.Version), stdio.Plain(what))
	}
	return table.Print(std.Out)
}

// restartsAs names the release beside the version, which is a commit. The release of a binary for another architecture is unknown.
func restartsAs(next upgrade.Program) string {
	if next.Level == 0 {
		return "restarts as " + next.Version
	}
	return fmt.Sprintf("restarts as %s (%s)", next.Version, next.Level)
}

// describe returns the reason why a step changes nothing on its host.
func (r *rollingUpgrade) describe(step upgrade.Step) string {
	switch step.Act {
	case upgrade.Absent:
		return "nothing: the peer is unreachable; run the same command again when it is back"
	case upgrade.Lacking:
		return "nothing: no file for its architecture, " + step.Host.Running.Arch + ", was given"
	default:
		return "nothing: it already runs this binary"
	}
}

// finish prints the result, and returns an error if any host was not upgraded.
func (r *rollingUpgrade) finish(cluster upgrade.Cluster) error {
	var left []string
	for _, step := range r.steps(cluster) {
		if step.Act != upgrade.Done {
			r.say("%s (version %s): %s", step.Host.Name, step.Host.Version, r.describe(step))
			left = append(left, step.Host.Name)
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("not upgraded: %s", strings.Join(left, ", "))
	}
	if r.only {
		r.say("This host runs the new binary.")
		return nil
	}
	if len(r.guests) > 0 {
		r.say("All %d full peers run the new binary.", len(cluster.Hosts))
		return nil
	}
	r.say("All %d hosts run the new binary.", len(cluster.Hosts))
	return nil
}
