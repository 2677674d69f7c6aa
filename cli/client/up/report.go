package up

import (
	"context"
	"io"
	"slices"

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
func (d *deployment) reportServices(ctx context.Context, out io.Writer) {
	if d.images == nil {
		return
	}
	pods, err := d.api.CoreV1().Pods(d.namespace).List(ctx, metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + d.release})
	if err != nil { // the release is ready all the same
		warning.Incomplete.Printf(out, "the delivery of local files was not checked: %s", stdio.Plain(err.Error()))
		return
	}
	events := &corev1.EventList{}
	if slices.ContainsFunc(pods.Items, func(pod corev1.Pod) bool { return pod.Annotations[annotations.Sync] != "" }) {
		if events, err = d.api.CoreV1().Events(d.namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.kind=Pod"}); err != nil {
			warning.Incomplete.Printf(out, "the delivery of local files was not checked: %s", stdio.Plain(err.Error()))
			return
		}
	}
	findings := serviceFindings(pods.Items, events.Items)
	for i := range findings {
		findings[i].Message = d.id.Stage.InSuggestions(findings[i].Message)
		findings[i].Remedy = d.id.Stage.InSuggestions(findings[i].Remedy)
	}
	printFindings(out, findings)
}

func serviceFindings(pods []corev1.Pod, events []corev1.Event) (findings []compose.Finding) {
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
			case event.Reason == annotations.SyncConflict:
				add(compose.Finding{
					Severity: compose.Warning, Key: key + ".volumes", Message: warning.WrongResult.Textf("%s", event.Message),
					Remedy: "to use yours, run `" + command + " PATH --overwrite`, and restart the service",
				})
			case event.Reason == annotations.SyncRemoved:
				add(compose.Finding{Key: key + ".volumes", Message: event.Message + "; `" + command + "` lists what can be restored"})
			case event.Reason == delivery.SyncDiscarded, event.Reason == delivery.SyncPostponed:
				add(compose.Finding{Severity: compose.Warning, Key: key + ".volumes", Message: warning.LostData.Textf("%s", event.Message)})
			case event.Reason == delivery.SyncKept:
				add(compose.Finding{Key: key + ".volumes", Message: event.Message})
			}
		}
	}
	return findings
}
