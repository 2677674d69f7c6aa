package maintenance

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/visitors"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
	"shoal/placement/departure"
)

// withdrawal returns how long visitors may still come to a node after its withdrawal. It is 0 for a node that is not to be withdrawn: one that
// gets no visitors, or the last one that does.
func (s Service) withdrawal(ctx context.Context, client kubernetes.Interface, name string) (time.Duration, error) {
	nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: "!" + guest.Label})
	if err != nil {
		return 0, err
	}
	serving := slices.DeleteFunc(nodes.Items, func(node corev1.Node) bool { return visitors.Of(&node) != "" })
	i := slices.IndexFunc(serving, func(node corev1.Node) bool { return node.Name == name })
	if i < 0 || len(serving) == 1 {
		return 0, nil
	}
	dns, err := setting.DNSStatus.Get(ctx, s.Records)
	if err != nil {
		return 0, err
	}
	wait := dns.Drain(name, s.Now())
	if serving[i].Annotations[records.GatewayPortsAnnotation] == "" {
		services, err := client.CoreV1().Services("").List(ctx, metav1.ListOptions{FieldSelector: "spec.type!=ClusterIP"})
		if err != nil || !slices.ContainsFunc(services.Items, usesNodeAddresses) {
			return wait, err
		}
	}
	delay, err := setting.WithdrawalDelay.Get(ctx, s.Records)
	return max(wait, delay), err
}

func usesNodeAddresses(service corev1.Service) bool {
	return service.Spec.Type == corev1.ServiceTypeNodePort || service.Spec.Type == corev1.ServiceTypeLoadBalancer
}

// withdrawalNote is for the plan of a reboot or a removal.
func (s Service) withdrawalNote(ctx context.Context, serving *Serving, node string, kind departure.Kind) []departure.Finding {
	if kind == departure.Restart {
		return nil
	}
	wait, _ := s.withdrawal(ctx, serving.Client, node) // an unreadable meta shard is a finding of its own
	if wait <= 0 {
		return nil
	}
	message := warning.Cost.Textf("%s first stops getting new visitors, and serves those who still come for %s", node, wait.Round(time.Second))
	return []departure.Finding{{Reason: departure.Visitors, Severity: departure.Warn, Message: message}}
}

// awaitWithdrawal returns when visitors have stopped coming to this peer's node.
func (s Service) awaitWithdrawal(ctx context.Context, serving *Serving, progress func(string)) error {
	node, err := serving.Client.CoreV1().Nodes().Get(ctx, s.Self.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	wait, text := visitors.Remaining(node, s.Now())
	if wait > 0 {
		progress(text)
	}
	return sleep.For(ctx, wait)
}
