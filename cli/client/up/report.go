package up

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/delivery"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/rollout"
	"shoal/internal/warning"
)

// reportServices prints what only the nodes know: the local files that they did not deliver, and the services that have exited.
// It returns the conflicts with which deployed services run.
func (d *deployment) reportServices(ctx context.Context, out io.Writer) (conflicts []compose.Finding) {
	if d.images == nil {
		return nil
	}
	pods, err := d.api.CoreV1().Pods(d.namespace).List(ctx, metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + d.release})
	if err != nil { // the release is ready all the same
		warning.Incomplete.Printf(out, "the delivery of local files was not checked: %s", stdio.Plain(err.Error()))
		return nil
	}
	events := &corev1.EventList{}
	if slices.ContainsFunc(pods.Items, func(pod corev1.Pod) bool { return pod.Annotations[annotations.Sync] != "" }) {
		if events, err = d.api.CoreV1().Events(d.namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.kind=Pod"}); err != nil {
			warning.Incomplete.Printf(out, "the delivery of local files was not checked: %s", stdio.Plain(err.Error()))
			return nil
		}
	}
	findings := serviceFindings(pods.Items, events.Items, func(service string) bool { return d.scope == nil || d.scope.Fresh[service] })
	for i := range findings {
		findings[i].Message = d.id.Stage.InSuggestions(findings[i].Message)
		findings[i].Remedy = d.id.Stage.InSuggestions(findings[i].Remedy)
	}
	printFindings(out, findings)
	return slices.DeleteFunc(findings, func(f compose.Finding) bool { return f.Severity != compose.Refusal })
}

// checkFileConflicts fails if a service runs with another version of a file than the one that was deployed.
func (c *Command) checkFileConflicts(out io.Writer, revision int, conflicts []compose.Finding) error {
	var lines []string
	for _, conflict := range conflicts {
		if slices.Contains(c.Allow, riskFileConflict) {
			warning.Accepted.Printf(out, "%s", stdio.Plain(conflict.String()))
		} else {
			lines = append(lines, "  "+stdio.Plain(conflict.String()))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return fmt.Errorf("revision %d is deployed, but some of its files are in conflict:\n%s\nTo keep the service's version, "+
		"take your edit back, or pass --allow %s", revision, strings.Join(lines, "\n"), riskFileConflict)
}

// serviceFindings has a refusal for each conflict of a service that the command deploys. A pod that has ended cannot show that its conflict
// is resolved, so that is only named.
func serviceFindings(pods []corev1.Pod, events []corev1.Event, deploys func(service string) bool) (findings []compose.Finding) {
	add := func(finding compose.Finding) {
		if !slices.Contains(findings, finding) {
			findings = append(findings, finding)
		}
	}
	for i := range pods {
		pod := &pods[i]
		if pod.DeletionTimestamp != nil {
			continue
		}
		key := "services." + pod.Labels[compose.ServiceLabel]
		command := "peer compose displaced " + pod.Labels[compose.ServiceLabel]
		if problem, failed := rollout.PodProblem(pod); annotations.HasExited(pod) && (!failed || !exits.RunsOnce(pod)) {
			add(compose.Finding{Key: key, Message: "exited with 0, and is not restarted"})
		} else if annotations.HasExited(pod) {
			add(compose.Finding{Key: key, Message: problem.Cause})
		}
		for _, event := range events {
			switch {
			case event.InvolvedObject.UID != pod.UID:
			case event.Reason == annotations.SyncConflict, event.Reason == delivery.SyncPostponed:
				conflict := compose.Finding{Key: key + ".volumes", Message: event.Message}
				if event.Reason == annotations.SyncConflict {
					conflict.Remedy = "to use yours, run `" + command + " PATH --overwrite`, and restart the service"
				}
				if hasEnded := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed; !hasEnded &&
					deploys(pod.Labels[compose.ServiceLabel]) {
					conflict.Severity = compose.Refusal
				}
				add(conflict)
			case event.Reason == annotations.SyncRemoved:
				add(compose.Finding{Key: key + ".volumes", Message: event.Message + "; `" + command + "` lists what can be restored"})
			case event.Reason == delivery.SyncDiscarded: // only versions that a delivery has replaced
				add(compose.Finding{Severity: compose.Warning, Key: key + ".volumes", Message: warning.Inherent.Textf("%s", event.Message)})
			case event.Reason == delivery.SyncKept:
				add(compose.Finding{Key: key + ".volumes", Message: event.Message})
			}
		}
	}
	return findings
}
