package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
)

// TestOperatorSurvivesADeadHost runs an operator on the first peer, which uses that peer's API. The operator keeps its Lease while another host
// loses power. Its watches then follow a restart of its own peer to the other peers, and the death of one of those.
func TestOperatorSurvivesADeadHost(t *testing.T) {
	c := openCluster(t, 3)
	own, victim := c.Peers[0], c.Peers[2]
	ns := c.namespace(t, "operator")
	c.apply(t, ns, fmt.Sprintf(holdingOperator, own.Name, testImage, filepath.Dir(tools.operator)))
	logHas := func(lines ...string) {
		t.Helper()
		polling.Until(t, often, soon, "the operator prints "+lines[0], func(ctx context.Context) error {
			log, err := c.client.CoreV1().Pods(ns).GetLogs("operator", &corev1.PodLogOptions{}).DoRaw(ctx)
			for _, line := range lines {
				if err == nil && !strings.Contains(string(log), line+"\n") {
					return fmt.Errorf("%q is not in:\n%s", line, log)
				}
			}
			return err
		})
	}
	allWatchesSee := func(name string) {
		t.Helper()
		polling.Until(t, time.Second, soon, "a write", func(ctx context.Context) error {
			_, err := c.try(ctx, "{apiVersion: v1, kind: ConfigMap, metadata: {name: "+name+"}}", tools.kubectl, "apply", "-n", ns, "-f", "-")
			return err
		})
		var lines []string
		for i := range 8 {
			lines = append(lines, fmt.Sprintf("watcher %d saw %s", i, name))
		}
		logHas(lines...)
	}
	loseVictim := func() {
		t.Helper()
		c.awaitVoters(t)
		must(t, c.Cut(victim))
		must(t, victim.Kill())
		c.nodeIs(t, victim.Name, corev1.ConditionUnknown)
	}
	c.podIs(t, ns, "operator", "running", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodRunning })
	logHas("leading")
	allWatchesSee("start")

	loseVictim()
	lost := time.Now()
	allWatchesSee("power-loss")
	polling.Until(t, time.Second, soon, "the Lease is renewed after its deadline", func(ctx context.Context) error {
		lease, err := c.client.CoordinationV1().Leases(ns).Get(ctx, "operator", metav1.GetOptions{})
		if err == nil && lease.Spec.RenewTime.Sub(lost) < 15*time.Second {
			return fmt.Errorf("it was renewed at %s", lease.Spec.RenewTime)
		}
		return err
	})
	pod, err := c.client.CoreV1().Pods(ns).Get(t.Context(), "operator", metav1.GetOptions{})
	must(t, err)
	if restarts := pod.Status.ContainerStatuses[0].RestartCount; restarts > 0 {
		t.Fatalf("the operator has lost its Lease: %d restarts", restarts)
	}

	must(t, c.Reconnect(victim))
	must(t, victim.Boot(t.Context()))
	c.nodeIs(t, victim.Name, corev1.ConditionTrue)
	polling.Until(t, time.Second, soon, "the victim is an endpoint of the API again", func(ctx context.Context) error {
		slices, err := c.client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).List(ctx, metav1.ListOptions{})
		if err == nil && (len(slices.Items) != 1 || len(slices.Items[0].Endpoints) != len(c.Peers)) {
			return fmt.Errorf("%v", slices.Items)
		}
		return err
	})
	must(t, own.Stop(t.Context()))
	must(t, own.Boot(t.Context()))
	allWatchesSee("restart")
	loseVictim()
	allWatchesSee("second-power-loss")
}

// awaitVoters waits until every shard tolerates a failure.
func (c *cluster) awaitVoters(t *testing.T) {
	t.Helper()
	polling.Until(t, often, 3*soon, "every shard has three voters", func(ctx context.Context) error {
		s, err := c.Peers[0].Status(ctx)
		if err != nil {
			return err
		}
		for _, shard := range s.Shards {
			if len(shard.Voters) != 3 || len(shard.Missing)+len(shard.Moves) > 0 {
				return fmt.Errorf("%+v", shard)
			}
		}
		return nil
	})
}

const holdingOperator = `
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: operator}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [watch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: operator}
subjects: [{kind: ServiceAccount, name: operator}]
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: operator}}
---
apiVersion: v1
kind: Pod
metadata: {name: operator}
spec:
  nodeName: %s
  serviceAccountName: operator
  terminationGracePeriodSeconds: 1
  containers:
  - {name: main, image: %s, command: [/tools/operator, hold], volumeMounts: [{name: tools, mountPath: /tools, readOnly: true}]}
  volumes: [{name: tools, hostPath: {path: %s, type: Directory}}]
`
