package releases

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// maxFields is how many changed fields of one object a plan shows.
const maxFields = 8

// PrintPlan writes a line for each object that changes, then the warnings. Of a Compose project, it only counts the generated objects.
func PrintPlan(w io.Writer, plan *releaseapi.Result) {
	var text strings.Builder
	if plan.Summary != "" {
		fmt.Fprintln(&text, plan.Summary)
	}
	changes := slices.DeleteFunc(slices.Clone(plan.Changes), func(c releaseapi.Change) bool { return c.Action == releaseapi.Unchanged })
	listed := slices.DeleteFunc(slices.Clone(changes), func(c releaseapi.Change) bool { return c.Generated })
	if len(listed) == 0 {
		listed = changes
	}
	for _, change := range listed {
		fmt.Fprintf(&text, "  %-8s%s%s\n", change.Action, change.Ref, remarks(change))
		for _, line := range details(change) {
			fmt.Fprintf(&text, "%12s%s\n", "", line)
		}
	}
	switch generated := len(changes) - len(listed); {
	case generated == 1:
		fmt.Fprintln(&text, "  1 supporting object changes too")
	case generated > 1:
		fmt.Fprintf(&text, "  %d supporting objects change too\n", generated)
	}
	if unchanged := len(plan.Changes) - len(changes); unchanged > 0 {
		fmt.Fprintf(&text, "  %d unchanged\n", unchanged)
	}
	for _, line := range plan.Warnings {
		warning.Relayed.Printf(&text, "%s", line)
	}
	fmt.Fprint(w, printable(text.String()))
}

// details returns the lines below an object. Only the objects of a Compose project have details.
func details(change releaseapi.Change) []string {
	switch fields := change.Fields; {
	case len(change.Details) > 0:
		return change.Details
	case len(fields) > maxFields:
		return append(fields[:maxFields:maxFields], fmt.Sprintf("and %d more fields", len(fields)-maxFields))
	case len(fields) == 0 && change.Kind == "PersistentVolumeClaim" && change.Subject != "" && change.Subject != "volume "+change.Name:
		return []string{change.Subject}
	}
	return change.Fields
}

// PrintNewWarnings writes the warnings of a commit that its plan did not have.
func PrintNewWarnings(w io.Writer, plan, result *releaseapi.Result) {
	for _, line := range result.Warnings {
		if !slices.Contains(plan.Warnings, line) {
			fmt.Fprintln(w, printable(warning.Relayed.Linef("%s", line)))
		}
	}
}

// PrintGood writes the last line for a good revision. It says "ready" only if every workload is.
func PrintGood(w io.Writer, r *releaseapi.Release) {
	if r.Message == "" {
		fmt.Fprintf(w, "Revision %d of release %s is ready.\n", r.Revision, r.Name)
	} else {
		fmt.Fprintf(w, "Revision %d of release %s is deployed; %s.\n", r.Revision, r.Name, printable(r.Message))
	}
}

func remarks(change releaseapi.Change) string {
	switch {
	case change.Reason != "" && change.Downtime:
		return " (stops first, with downtime: " + change.Reason + ")"
	case change.Reason != "":
		return " (" + change.Reason + ")"
	case change.Downtime:
		return " (restarts, with downtime)"
	case change.Restarts:
		return " (restarts)"
	case change.NotAtomic:
		return " (not atomic: cluster-scoped)"
	case change.Action == releaseapi.Prune:
		return " (when the release is ready)"
	case change.Action == releaseapi.Keep:
		return " (claims are not deleted)"
	}
	return ""
}
