package up

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/releases"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// wait follows a revision to its end. A terminal gets one line for each service, which updates in place.
func (d *deployment) wait(ctx context.Context, out io.Writer, release *releaseapi.Release) (*releaseapi.Release, error) {
	live := stdio.NewLive(out)
	if live == nil || release.State.Final() {
		return d.releases.Wait(ctx, release, releases.PrintProgress(out))
	}
	view := newProgressView(d.manifests, d.plan)
	show := func(p releases.Progress) { live.Update(view.frame(p, live.Rows(), live.Wrap)) }
	show(view.initial(release))
	release, err := d.releases.Wait(ctx, release, show)
	if err == nil {
		live.Update(view.result(), nil)
	}
	return release, err
}

// The final states that a service has to reach first.
const (
	stateReady     = "ready"
	stateCompleted = "completed"
)

// progressView words the progress of a revision. It is pure.
type progressView struct {
	services []serviceState
	said     map[string]bool
}

// serviceState is a Compose service, or a workload of plain manifests.
type serviceState struct {
	workload, name string
	// started is the state while the revision does not wait for the workload, and final the state in a good revision.
	started, final string
}

func newProgressView(manifests []releaseapi.Manifest, plan *releaseapi.Result) *progressView {
	v := &progressView{said: map[string]bool{}}
	for _, manifest := range manifests {
		var object struct {
			metav1.TypeMeta
			Metadata metav1.ObjectMeta
			Spec     struct {
				Replicas *int32
				Suspend  bool
			}
		}
		_ = json.Unmarshal(manifest.Object, &object) // other kinds have other types in these fields
		if !slices.Contains([]string{"Deployment", "DaemonSet", "StatefulSet", "Job", "CronJob"}, object.Kind) {
			continue
		}
		ref := releaseapi.Ref{APIVersion: object.APIVersion, Kind: object.Kind, Name: object.Metadata.Name}
		s := serviceState{workload: ref.String(), name: cmp.Or(object.Metadata.Labels[compose.ServiceLabel], ref.String())}
		switch {
		case slices.ContainsFunc(plan.Changes, func(c releaseapi.Change) bool { return c.Ref == ref && c.Action == releaseapi.Unchanged }):
			s.final = "unchanged" // it may have been down before, which does not fail the revision
		case object.Spec.Suspend || object.Spec.Replicas != nil && *object.Spec.Replicas == 0:
			s.final = "stopped"
		case object.Kind == "CronJob":
			s.final = "scheduled"
		case object.Kind == "Job":
			s.final = stateCompleted
		default:
			s.started = "started"
			s.final = stateReady
		}
		s.started = cmp.Or(s.started, s.final)
		v.services = append(v.services, s)
	}
	return v
}

// initial stands in for the progress until the cluster has reported one.
func (v *progressView) initial(release *releaseapi.Release) releases.Progress {
	p := releases.Progress{Release: release}
	for _, s := range v.services {
		if s.final == stateReady || s.final == stateCompleted {
			p.Pending = append(p.Pending, releases.Pending{Workload: s.workload, Status: "starting"})
		}
	}
	return p
}

func (v *progressView) nameOf(pending releases.Pending) string {
	if i := slices.IndexFunc(v.services, func(s serviceState) bool { return s.workload == pending.Workload }); i >= 0 {
		return v.services[i].name
	}
	return cmp.Or(pending.Service, pending.Workload)
}

func (v *progressView) line(name, text string) string {
	width := 0
	for _, s := range v.services {
		width = max(width, len(s.name))
	}
	return fmt.Sprintf("  %-*s  %s", width, name, text)
}

// frame returns the arguments of Live.Update. A diagnosis is part of the block if it fits, so that of a slow start leaves no trace.
func (v *progressView) frame(p releases.Progress, rows int, wrap func(margin, text string) []string) (lasting, block []string) {
	var diagnoses []string
	for _, pending := range p.Pending {
		if pending.Advice != "" {
			diagnoses = append(diagnoses, v.nameOf(pending)+" "+pending.Cause+". "+pending.Advice)
		}
	}
	if p.OutwaitsAFault() {
		diagnoses = append(diagnoses, releases.StillWaiting)
	}
	var wrapped []string
	for _, diagnosis := range diagnoses {
		wrapped = append(wrapped, wrap("    ", diagnosis)...)
	}
	if len(v.services)+len(wrapped) < rows && !p.State.Final() {
		return v.news(p, nil), append(v.block(p, rows-len(wrapped)), wrapped...)
	}
	return v.news(p, diagnoses), v.block(p, rows)
}

// news returns the lines that must stay on the screen in full, each of them once.
func (v *progressView) news(p releases.Progress, diagnoses []string) (lines []string) {
	once := func(line string) {
		if !v.said[line] {
			v.said[line] = true
			lines = append(lines, line)
		}
	}
	if p.RollsBack() {
		failed := v.nameOf(releases.Pending{Workload: p.Failure.Workload.String()})
		once(fmt.Sprintf("%s failed; rolling back to revision %d", failed, p.RollbackTo))
	}
	for _, diagnosis := range diagnoses {
		once(diagnosis)
	}
	if p.State == releaseapi.Good {
		for _, text := range p.Warnings {
			once(warning.Relayed.Linef("%s", text))
		}
	}
	return lines
}

// block returns at most so many lines. Where they do not suffice, it leaves out the logs first, and then the services that nothing waits for.
func (v *progressView) block(p releases.Progress, rows int) []string {
	if p.State.Final() {
		return nil
	}
	var all, waiting, logs []string
	for _, pending := range p.Pending {
		status := pending.Status
		if slices.Contains(p.Serving, pending.Workload) {
			status = "serves the new version; " + status
		}
		waiting = append(waiting, v.line(v.nameOf(pending), cmp.Or(pending.Cause, status)))
		for _, line := range pending.Log {
			logs = append(logs, v.line(v.nameOf(pending), "| "+line))
		}
	}
	if p.State == releaseapi.Progressing { // a rollback has the workloads of another revision
		for _, s := range v.services {
			if i := slices.IndexFunc(p.Pending, func(pending releases.Pending) bool { return pending.Workload == s.workload }); i >= 0 {
				all = append(all, waiting[i])
			} else if slices.Contains(p.Serving, s.workload) {
				all = append(all, v.line(s.name, releases.Serves))
			} else {
				all = append(all, v.line(s.name, s.started))
			}
		}
	}
	for _, line := range waiting {
		if !slices.Contains(all, line) {
			all = append(all, line)
		}
	}
	if len(all) <= rows {
		return append(all, logs[max(0, len(logs)-(rows-len(all))):]...)
	}
	shown := waiting[:min(len(waiting), rows-1)]
	return slices.Concat(shown, []string{fmt.Sprintf("  and %d more, %d of them not ready", len(all)-len(shown), len(waiting)-len(shown))})
}

// result returns the lines for a good revision.
func (v *progressView) result() (lines []string) {
	for _, s := range v.services {
		lines = append(lines, v.line(s.name, s.final))
	}
	return lines
}
