package evacuate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	clientretry "k8s.io/client-go/util/retry"

	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/internal/warning"
)

// recallDisruptions adds a step for each workload that a reboot or removal of any node has left down. Otherwise a script that retries would break
// one replica after another. A workload that the plan migrates is not awaited first, because the migration may be what it needs.
func (p *planner) recallDisruptions() {
	for i := range p.Nodes {
		for _, before := range moves.DisruptedBy(&p.Nodes[i]) {
			lack := p.progressOf(before.Workload).lacks(before)
			if lack == "" {
				continue
			}
			step := Step{Action: Await, Workloads: []string{before.Workload}}
			step.Effect = "HAS NOT RECOVERED from the maintenance of " + p.Nodes[i].Name + ", and " + lack
			migrates := func(s Step) bool { return s.Action == Migrate && slices.Contains(s.Workloads, before.Workload) }
			if !p.AllowOutage && !slices.ContainsFunc(p.Steps, migrates) {
				p.awaited = merge(p.awaited, before)
			}
			p.Steps = append(p.Steps, step)
		}
	}
}

// changeDisrupted updates a node's [moves.Disrupted], and returns the new value. A node that does not exist has none.
func changeDisrupted(ctx context.Context, client kubernetes.Interface, name string,
	change func(*corev1.Node, []moves.Readiness) []moves.Readiness) (workloads []moves.Readiness, err error) {
	err = clientretry.RetryOnConflict(clientretry.DefaultBackoff, func() error {
		node, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if workloads = change(node, moves.DisruptedBy(node)); slices.Equal(workloads, moves.DisruptedBy(node)) {
			return nil
		}
		delete(node.Annotations, moves.Disrupted)
		if len(workloads) > 0 {
			text, _ := json.Marshal(workloads) // strings and numbers
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, moves.Disrupted, string(text))
		}
		_, err = client.CoreV1().Nodes().Update(ctx, node, metav1.UpdateOptions{})
		return err
	})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return workloads, err
}

// ForgetRecovered removes the workloads that have recovered from a node's [moves.Disrupted], so that a later failure is not blamed on the
// maintenance. A cordoned node is left alone: its pods may be about to stop.
func ForgetRecovered(ctx context.Context, client kubernetes.Interface, name string) error {
	_, err := changeDisrupted(ctx, client, name, func(node *corev1.Node, workloads []moves.Readiness) []moves.Readiness {
		if node.Spec.Unschedulable {
			return workloads
		}
		return slices.DeleteFunc(workloads, func(before moves.Readiness) bool {
			s, err := ReadWorkloads(ctx, client, before.Namespace)
			return err == nil && s.progressOf(before.Workload).lacks(before) == ""
		})
	})
	return err
}

// remember records workloads before their pods stop, and returns all that the node has recorded.
func (e Evacuator) remember(ctx context.Context, before []moves.Readiness) (all []moves.Readiness, err error) {
	err = e.pods().await(ctx, func() (_ string, err error) {
		all, err = changeDisrupted(ctx, e.Client, e.Node, func(_ *corev1.Node, old []moves.Readiness) []moves.Readiness { return merge(old, before...) })
		return retry(err)
	})
	return all, err
}

// awaitRecovery waits for the workloads that the node has recorded and for further ones, and then deletes the record.
func (e Evacuator) awaitRecovery(ctx context.Context, before []moves.Readiness) error {
	all, err := e.remember(ctx, before)
	if err != nil {
		return err
	}
	for i := 0; i < len(all) && !e.Leave; i++ {
		_ = e.sendBack(ctx, all[i]) // the wait reports what stays down
	}
	if err := e.awaitReady(ctx, all); err != nil {
		return err
	}
	return e.pods().await(ctx, func() (string, error) {
		_, err := changeDisrupted(ctx, e.Client, e.Node, func(*corev1.Node, []moves.Readiness) []moves.Readiness { return nil })
		return retry(err)
	})
}

// outagePatience is the longest wait for a workload whose outage the user has allowed.
const outagePatience = time.Minute

func (e Evacuator) awaitReady(ctx context.Context, workloads []moves.Readiness) error {
	pods := e.pods()
	if e.AllowOutage {
		pods.Timeout = min(pods.Timeout, outagePatience)
	}
	for _, before := range workloads {
		err := pods.AwaitReady(ctx, []moves.Readiness{before}, nil)
		switch down, isDown := errors.AsType[*NotReady](err); {
		case isDown && e.AllowOutage:
			pods.say("%s", warning.Accepted.Linef("%v", down))
		case isDown:
			return fmt.Errorf("%w. Repair the workload, or go on without it with %s", err, AllowOutageFlag)
		case err != nil:
			return err
		}
	}
	return nil
}

// sendBack deletes the successors whose containers cannot be created on another node, so that the scheduler considers the node again.
func (e Evacuator) sendBack(ctx context.Context, workload moves.Readiness) error {
	s, err := ReadWorkloads(ctx, e.Client, workload.Namespace)
	if err != nil {
		return err
	}
	var stuck []*corev1.Pod
	for i := range s.Pods {
		if pod := &s.Pods[i]; s.WorkloadOf(pod) == workload.Workload && pod.Spec.NodeName != e.Node && whyNotCreated(pod) != "" {
			stuck = append(stuck, pod)
		}
	}
	if len(stuck) == 0 || sleep.For(ctx, uncordonDelay) != nil {
		return ctx.Err()
	}
	return e.pods().Delete(ctx, stuck)
}
