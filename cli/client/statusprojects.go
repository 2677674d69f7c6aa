package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/diagnose/answer"
)

// projectsOverview has the fields of diagnose.Overview that the text output prints. The client does not import that package.
type projectsOverview struct {
	User, Peer     string
	Headline, Lead string
	Notices        []string
	Stale          *struct{ Message string }
	Needs          []projectProblem
	Workloads      []struct {
		answer.Ref
		Ready, Wanted int
		Idle          string
		At            []string
	}
}

type projectProblem struct {
	Title, Cause, Step, Severity string
	Effects                      []projectProblem
}

// printProjects is `peer status` for a user who is no administrator: the web UI's overview, which has only what the user may list.
func (s *statusCommand) printProjects(ctx context.Context, source *connect.Source, out io.Writer) error {
	cluster, err := s.Connect(source)
	if err != nil {
		return err
	}
	var raw json.RawMessage
	if err := Ask(ctx, cluster, http.MethodGet, "overview", nil, &raw); err != nil {
		return err
	}
	if s.Output == "json" {
		return stdio.PrintJSON(out, raw)
	}
	var o projectsOverview
	if err := json.Unmarshal(raw, &o); err != nil {
		return err
	}
	stdio.Paragraph(out, "", fmt.Sprintf("%s via %s: %s %s", o.User, o.Peer, o.Headline, o.Lead))
	table := stdio.NewTable(out, "NAMESPACE", "WORKLOAD", "READY", "ADDRESSES")
	for _, w := range o.Workloads {
		ready := cmp.Or(w.Idle, fmt.Sprintf("%d/%d", w.Ready, w.Wanted))
		if w.Kind == "CronJob" && w.Idle == "" {
			ready = "scheduled"
		}
		table.Row(w.Namespace, stdio.Plain(strings.ToLower(w.Kind)+"/"+w.Name), ready, stdio.Dash(stdio.Plain(strings.Join(w.At, " "))))
	}
	if table.Len() > 0 {
		fmt.Fprintln(out)
		if err := table.Print(out); err != nil {
			return err
		}
	}
	if len(o.Needs) > 0 {
		fmt.Fprintln(out, "\nProblems:")
	}
	for _, problem := range o.Needs {
		const margin = "            "
		fmt.Fprintf(out, "  %-8s  %s\n", stdio.Plain(problem.Severity), stdio.Plain(problem.Title))
		stdio.Paragraph(out, margin, problem.Cause)
		for _, effect := range problem.Effects {
			stdio.Paragraph(out, margin, "- "+effect.Title)
		}
		stdio.Paragraph(out, margin, problem.Step)
	}
	for _, notice := range o.Notices {
		fmt.Fprintf(out, "\n%s\n", stdio.Plain(notice))
	}
	if o.Stale != nil {
		return errors.New("this status may be out of date: ask an administrator to run `peer status`")
	}
	return nil
}
