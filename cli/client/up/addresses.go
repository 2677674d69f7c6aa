package up

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

const (
	// addressWait is how long a LoadBalancer Service may take to get an address after its pods are ready.
	addressWait  = 15 * time.Second
	addressPause = 200 * time.Millisecond
	maxAddresses = 3
)

// reportAddresses prints where the published ports are. A good revision has its addresses, except for a Service that takes over a port
// from a pruned object: that Service is checked here. Manifests may be meant for another load balancer.
func (d *deployment) reportAddresses(ctx context.Context, out io.Writer, release *releaseapi.Release) error {
	inRelease := func(name string) bool {
		return slices.Contains(release.Objects, releaseapi.Ref{APIVersion: "v1", Kind: "Service", Name: name})
	}
	if !slices.ContainsFunc(release.Objects, func(ref releaseapi.Ref) bool { return ref.Kind == "Service" }) {
		return nil
	}
	pending := func(s corev1.Service) bool { return len(s.Status.LoadBalancer.Ingress) == 0 }
	var services []corev1.Service
	var listErr error
	// A Service that is still pending at the timeout is reported below.
	_ = sleep.Until(ctx, sleep.Poll{Every: addressPause, Timeout: addressWait}, func() (string, error) {
		var list *corev1.ServiceList
		list, listErr = d.api.CoreV1().Services(d.namespace).List(ctx, metav1.ListOptions{FieldSelector: "spec.type=LoadBalancer"})
		if listErr != nil {
			return "", listErr
		}
		services = slices.DeleteFunc(list.Items, func(s corev1.Service) bool { return !inRelease(s.Name) })
		return sleep.Unless(d.images == nil || !slices.ContainsFunc(services, pending), "a Service has no address"), nil
	})
	if listErr != nil {
		warning.Incomplete.Printf(out, "the published ports were not checked: %s", stdio.Plain(listErr.Error()))
		return nil
	}
	var problems []error
	for _, service := range services {
		fmt.Fprintln(out, stdio.Plain(describeService(service)))
		d.ports = append(d.ports, portsOf(service)...)
		if pending(service) && d.images != nil {
			problems = append(problems, fmt.Errorf("revision %d is running, but service/%s has no address: %s",
				release.Revision, service.Name, d.whyPending(ctx, service)))
		}
	}
	return errors.Join(problems...)
}

func describeService(service corev1.Service) string {
	var ports, addresses []string
	for _, port := range service.Spec.Ports {
		ports = append(ports, fmt.Sprintf("%d/%s", port.Port, port.Protocol))
	}
	for _, ingress := range service.Status.LoadBalancer.Ingress {
		addresses = append(addresses, cmp.Or(ingress.IP, ingress.Hostname))
	}
	if len(addresses) > maxAddresses {
		addresses = append(addresses[:maxAddresses], "...")
	}
	return fmt.Sprintf("  service/%s: %s on %s", service.Name, strings.Join(ports, ", "), cmp.Or(strings.Join(addresses, ", "), "<pending>"))
}

func (t *target) whyPending(ctx context.Context, service corev1.Service) string {
	selector := "type=Warning,involvedObject.uid=" + string(service.UID)
	events, err := t.api.CoreV1().Events(t.namespace).List(ctx, metav1.ListOptions{FieldSelector: selector})
	if err != nil || len(events.Items) == 0 {
		return fmt.Sprintf("see `peer why -n %s service/%s`", t.namespace, service.Name)
	}
	return stdio.Plain(events.Items[len(events.Items)-1].Message)
}

// reportConflicts prints what the gateway has found about the URLs of a new revision. The plan cannot know all of that: it sees only the
// Ingresses that the user may list, and no routes of the Gateway API.
func (d *deployment) reportConflicts(ctx context.Context, out io.Writer, release *releaseapi.Release) {
	if d.plan.UpToDate || !slices.ContainsFunc(release.Objects, func(ref releaseapi.Ref) bool { return ref.Kind == "Ingress" }) {
		return
	}
	events, err := d.api.CoreV1().Events(d.namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.kind=Ingress"})
	if err != nil { // the release is ready all the same
		return
	}
	var lines []string
	for _, event := range events.Items {
		ref := releaseapi.Ref{APIVersion: "networking.k8s.io/v1", Kind: "Ingress", Name: event.InvolvedObject.Name}
		isNew := !event.LastTimestamp.Time.Before(release.Committed.Truncate(time.Second))
		if isNew && slices.Contains(release.Objects, ref) && (event.Reason == "Conflict" || event.Reason == "PortUnavailable") {
			d.doubtURLs(ref.Name)
			lines = append(lines, fmt.Sprintf("%s: %s; see `peer why -n %s %[1]s`", ref, event.Message, d.namespace))
		}
	}
	slices.Sort(lines)
	for _, line := range slices.Compact(lines) {
		warning.Failed.Printf(out, "%s", stdio.Plain(line))
	}
}
