package cli

import (
	"fmt"
	"strings"

	"shoal/cli/client/stdio"
	"shoal/sim"
	"shoal/sim/model"
)

// simCommand is `peer sim`: whole clusters under failure, simulated from a seed. It needs no peer and no root.
type simCommand struct {
	Live   simLiveCommand   `cmd:"" default:"withargs" help:"With --live: forecast the effect of a drain, a failure or an upgrade on your cluster."`
	Run    simRunCommand    `cmd:"" help:"Simulate a scenario: failures, detection, failover and rescheduling, and whether all invariants hold."`
	List   simListCommand   `cmd:"" help:"List the built-in scenarios."`
	Soak   simSoakCommand   `cmd:"" help:"Simulate many seeds for hours; failing scenarios are minimized and saved."`
	Show   simShowCommand   `cmd:"" help:"Print a scenario, to read it or to use it as a template."`
	Faults simFaultsCommand `cmd:"" help:"List all faults and actions, with their scenario syntax."`
}

type simListCommand struct{}

// Run prints a line for each built-in scenario.
func (simListCommand) Run(std stdio.Streams) error {
	table := stdio.NewTable(std.Out, "NAME", "NODES", "TIME", "WHAT HAPPENS")
	for _, name := range sim.Builtin() {
		s, err := sim.Open(name)
		if err != nil {
			return err
		}
		first, _, _ := strings.Cut(s.Title, ". ")
		table.Row(name, fmt.Sprint(s.Config.Nodes), s.Config.Length.String(), strings.TrimSuffix(first, "."))
	}
	return table.Print(std.Out)
}

type simShowCommand struct {
	Scenario string `arg:"" help:"A name from 'peer sim list'."`
}

// Run prints the text of a scenario.
func (c *simShowCommand) Run(std stdio.Streams) error {
	text, err := sim.Source(c.Scenario)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(std.Out, text)
	return err
}

type simFaultsCommand struct{}

// Run prints a line for each kind of fault.
func (simFaultsCommand) Run(std stdio.Streams) error {
	table := stdio.NewTable(std.Out, "AT 20s …", "ENDED BY", "WHAT HAPPENS")
	for _, form := range model.FaultForms {
		table.Row(sim.FaultLine(form), string(form.Ends), form.Meaning)
	}
	if err := table.Print(std.Out); err != nil {
		return err
	}
	_, err := fmt.Fprintln(std.Out,
		"\nTARGET is n5, a list like n1,n2, zone b, shard 2 (its voters), leader 2 (leader 0: of the meta shard), all, or quorum (a random minimal "+
			"set of nodes that has quorum).")
	return err
}
