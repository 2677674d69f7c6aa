package up

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/diagnose/answer"
	"shoal/peer/wire/releaseapi"
)

// faultsTimeout bounds the delay that a warning may cost a deployment.
const faultsTimeout = 4 * time.Second

// faults returns why ready services of the release do not serve. known is false without the permission, or if the peer is too slow.
func (d *deployment) faults(ctx context.Context) (faults []answer.Fault, known bool) {
	ctx, cancel := context.WithTimeout(ctx, faultsTimeout)
	defer cancel()
	e, err := d.releases.Explain(ctx, "release/"+d.release)
	if err != nil {
		return nil, false
	}
	return e.Faults, true
}

// noteServing records which workloads of a site serve without errors, before a plan replaces their pods.
func (d *deployment) noteServing(ctx context.Context) {
	restarts := slices.DeleteFunc(slices.Clone(d.plan.Changes), func(c releaseapi.Change) bool { return !c.Restarts })
	if len(restarts) == 0 || !slices.ContainsFunc(d.plan.Changes, func(c releaseapi.Change) bool { return isRoute(c.Ref) }) {
		return
	}
	faults, known := d.faults(ctx)
	for _, change := range restarts {
		if known && !slices.ContainsFunc(faults, func(f answer.Fault) bool { return isWorkload(change.Ref, f.Workload) }) {
			d.served = append(d.served, change.Ref)
		}
	}
}

func isRoute(ref releaseapi.Ref) bool { return ref.Kind == "Ingress" || ref.Kind == "HTTPRoute" }

func isWorkload(ref releaseapi.Ref, workload answer.Ref) bool {
	return ref.Kind == workload.Kind && ref.Name == workload.Name
}

// reportFaults warns of services that are ready but do not serve. The revision is good all the same.
func (d *deployment) reportFaults(ctx context.Context, out io.Writer, release *releaseapi.Release) {
	if d.images == nil && !slices.ContainsFunc(release.Objects, isRoute) {
		return
	}
	faults, _ := d.faults(ctx)
	for _, text := range faultWarnings(faults, d.served, d.namespace) {
		warning.Relayed.Printf(out, "%s", stdio.Plain(d.variables.Redact(text)))
	}
}

func faultWarnings(faults []answer.Fault, served []releaseapi.Ref, namespace string) (warnings []string) {
	for _, fault := range faults {
		if fault.Reason == answer.ReasonNotListening { // a service without a health check is ready before its server has started
			continue
		}
		text := fault.Text
		isNew := slices.ContainsFunc(served, func(ref releaseapi.Ref) bool { return isWorkload(ref, fault.Workload) })
		if isNew && fault.Reason == answer.ReasonServerErrors {
			text += fmt.Sprintf(" The previous version had no such errors; `peer undo -n %s` returns to it.", namespace)
		}
		warnings = append(warnings, warning.Failed.Textf("%s", text))
	}
	return warnings
}
