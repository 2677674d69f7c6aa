package client

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/diagnose/answer"
	"shoal/peer/health/alerts"
)

type alertsCommand struct {
	Default   alertsDefaultCommand   `cmd:"" default:"withargs" hidden:""`
	List      alertsListCommand      `cmd:"" help:"List the current problems, grouped by cause."`
	Rules     alertsRulesCommand     `cmd:"" help:"Print the alerts as rules for Prometheus."`
	Dashboard alertsDashboardCommand `cmd:"" help:"Print a dashboard for Grafana."`
	Silence   silenceCommand         `cmd:"" help:"Suppress notifications for a time."`
	Silences  silencesCommand        `cmd:"" help:"List the active silences."`
	Unsilence unsilenceCommand       `cmd:"" help:"End a silence."`
}

// alertsDefaultCommand is `peer alerts` without a subcommand.
type alertsDefaultCommand struct{}

// Run lists the problems on a terminal. It prints the rules if the output is redirected, as the manual promises to scripts.
func (alertsDefaultCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if stdio.IsTerminal(std.Out) {
		return (&alertsListCommand{}).Run(ctx, source, std)
	}
	fmt.Fprintln(std.Err, "Printing the Prometheus rules (peer alerts rules). For the current problems, use: peer alerts list")
	return alertsRulesCommand{}.Run(std)
}

type alertsRulesCommand struct{}

// Run prints the rules.
func (alertsRulesCommand) Run(std stdio.Streams) error {
	_, err := fmt.Fprint(std.Out, alerts.Rules())
	return err
}

type alertsDashboardCommand struct{}

// Run prints the dashboard.
func (alertsDashboardCommand) Run(std stdio.Streams) error {
	dashboard, err := alerts.Dashboard()
	if err == nil {
		_, err = fmt.Fprintf(std.Out, "%s\n", dashboard)
	}
	return err
}

type alertsListCommand struct {
	Output string `short:"o" help:"text or json." enum:"text,json" default:"text"`
	connect.Flags
}

// Run prints the list of problems.
func (c *alertsListCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	a, err := c.Connect(source)
	if err != nil {
		return err
	}
	var list conditionList
	if err := Ask(ctx, a, http.MethodGet, "conditions", nil, &list); err != nil {
		return err
	}
	if c.Output == "json" {
		return stdio.PrintJSON(std.Out, list)
	}
	list.print(std.Out)
	return nil
}

// conditionList is the response to a request for the conditions.
type conditionList struct {
	Items   []alerts.Condition `json:"items"`
	Stale   *answer.Stale      `json:"stale,omitempty"`
	Partial bool               `json:"partial,omitempty"`
}

const incompleteList = "The list may be incomplete: this peer cannot read all workloads."

func (l conditionList) print(out io.Writer) {
	printStale(out, l.Stale)
	printProblems(out, l.Items, "peer alerts")
	if l.Partial {
		fmt.Fprintln(out, incompleteList)
	} else if len(l.Items) == 0 {
		fmt.Fprintln(out, "No problems found.")
	}
}

func printStale(out io.Writer, stale *answer.Stale) {
	if stale != nil {
		stdio.Paragraph(out, "", stale.Message)
		fmt.Fprintln(out)
	}
}

// printProblems prints each root cause with its fix and its effects. A fix that only refers to the running command is left out.
func printProblems(out io.Writer, conditions []alerts.Condition, command string) {
	const margin = "            "
	for _, g := range alerts.Fold(conditions) {
		tag := g.Alert
		if !g.SilencedUntil.IsZero() {
			tag += ", silenced until " + g.SilencedUntil.Local().Format(time.DateTime)
		}
		fmt.Fprintf(out, "  %-8s  %s\n", stdio.Plain(g.Worst()), stdio.Plain(g.Summary+" ["+tag+"]"))
		stdio.Paragraph(out, margin, g.Detail)
		for _, effect := range g.Effects {
			stdio.Paragraph(out, margin, "- "+effect.Summary)
		}
		if g.Step != command+" shows the details." {
			stdio.Paragraph(out, margin, cmp.Or(g.Step, g.Why()))
		}
	}
}
