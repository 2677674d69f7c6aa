package releases

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// Progress is the state of a wait.
type Progress struct {
	*releaseapi.Release
	// Pending has an entry for each line of Waiting.
	Pending []Pending
}

// Pending is something that a wait still needs. Its texts have no control characters.
type Pending struct {
	// Workload is the form that kubectl accepts, such as "deployment/web". It is empty for a line of a removal.
	Workload string
	// Status is the rest of the line.
	Status string
	Diagnosis
}

// progressOf splits the lines of Waiting. watcher may be nil.
func progressOf(ctx context.Context, r *releaseapi.Release, watcher *Watcher) Progress {
	progress := Progress{Release: r}
	for _, line := range r.Waiting {
		pending := Pending{Status: stdio.Plain(line)}
		if workload, status, found := strings.Cut(pending.Status, ": "); found {
			pending = Pending{Workload: workload, Status: status}
		}
		if pending.Workload != "" && watcher != nil {
			pending.Diagnosis = watcher.Diagnosis(ctx, pending.Workload)
		}
		progress.Pending = append(progress.Pending, pending)
	}
	return progress
}

func (p Progress) equal(other Progress) bool {
	if p.State != other.State || !slices.Equal(p.Serving, other.Serving) {
		return false
	}
	return slices.EqualFunc(p.Pending, other.Pending, func(a, b Pending) bool {
		return a.Workload == b.Workload && a.Status == b.Status && a.Cause == b.Cause && a.Advice == b.Advice && slices.Equal(a.Log, b.Log)
	})
}

// Serves is the state of a workload in Release.Serving.
const Serves = "serves the new version; watching that it stays ready"

// StillWaiting says why a diagnosis does not end the wait.
const StillWaiting = "This may be a slow start, so the wait continues, at most until the timeout. To deploy a fix now, press Ctrl-C."

// OutwaitsAFault reports whether a revision still waits for a workload that has a diagnosis.
func (p Progress) OutwaitsAFault() bool {
	return p.State == releaseapi.Progressing && slices.ContainsFunc(p.Pending, func(w Pending) bool { return w.Advice != "" && !w.Hopeless })
}

// RollsBack reports whether a rollback has begun. It includes a complete one, because a rollback may begin and finish between two polls.
func (p Progress) RollsBack() bool {
	return p.Failure != nil && (p.State == releaseapi.RollingBack || p.State == releaseapi.RolledBack)
}

// PrintProgress returns a progress function for Wait that writes each line once.
func PrintProgress(w io.Writer) func(Progress) {
	printer := &Printer{Out: w}
	return func(p Progress) {
		if p.RollsBack() {
			printer.once(fmt.Sprintf("%s failed; rolling back to revision %d", p.Failure.Workload, p.RollbackTo))
		}
		for _, pending := range p.Pending {
			printer.once("  waiting for " + strings.TrimPrefix(pending.Workload+": "+pending.Status, ": "))
			printer.Print(pending.Workload, pending.Diagnosis)
		}
		for _, workload := range p.Serving {
			printer.once("  " + workload + " " + Serves)
		}
		if p.OutwaitsAFault() {
			printer.once("  " + StillWaiting)
		}
		if p.State == releaseapi.Good || p.State == releaseapi.Removed {
			for _, text := range p.Warnings {
				printer.once(warning.Relayed.Linef("%s", text))
			}
		}
	}
}

// Printer writes the diagnoses of a wait, each cause and each log line once.
type Printer struct {
	Out     io.Writer
	printed map[string]bool
}

func (p *Printer) isNew(key string) bool {
	if p.printed[key] {
		return false
	}
	if p.printed == nil {
		p.printed = map[string]bool{}
	}
	p.printed[key] = true
	return true
}

func (p *Printer) once(line string) {
	if p.isNew(line) {
		fmt.Fprintln(p.Out, printable(line))
	}
}

// Print writes what is new in the diagnosis of a workload.
func (p *Printer) Print(workload string, d Diagnosis) {
	subject := workload
	if d.Service != "" {
		subject = d.Service
	}
	if line := "  " + subject + " " + d.Cause; d.Cause != "" && p.isNew(line) {
		fmt.Fprintln(p.Out, line)
		stdio.Paragraph(p.Out, "    ", d.Advice)
	}
	lines := slices.DeleteFunc(slices.Clone(d.Log), func(line string) bool { return !p.isNew(workload + "\n" + line) })
	if len(lines) > 0 {
		fmt.Fprintf(p.Out, "  last log lines of %s:\n    | %s\n", subject, strings.Join(lines, "\n    | "))
	}
}
