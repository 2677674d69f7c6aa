package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
)

// gangStarts: six pods that each want a node for themselves get none of the five, until their group makes do with five. The group stays while
// they run.
func gangStarts(t *testing.T, c *cluster) {
	ns := c.namespace(t, "gang")
	c.apply(t, ns, "{apiVersion: scheduling.k8s.io/v1beta1, kind: PodGroup, metadata: {name: g}, "+
		"spec: {schedulingPolicy: {gang: {minCount: 6}}}}\n---\n"+
		strings.Replace(web("gang", 6, "g"), "      containers:\n", `      schedulingGroup: {podGroupName: g}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: gang}}}]
      containers:
`, 1))
	groupIs := func(status metav1.ConditionStatus, says string, bound int) {
		t.Helper()
		polling.Until(t, often, soon, "the group is scheduled: "+string(status), func(ctx context.Context) error {
			group, err := c.client.SchedulingV1beta1().PodGroups(ns).Get(ctx, "g", metav1.GetOptions{})
			if err != nil {
				return err
			}
			if is := meta.FindStatusCondition(group.Status.Conditions, "PodGroupInitiallyScheduled"); is == nil || is.Status != status ||
				!strings.Contains(is.Message, says) {
				return fmt.Errorf("its condition is %+v", is)
			}
			return nil
		})
		pods, err := c.client.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{FieldSelector: "spec.nodeName!="})
		if err != nil || len(pods.Items) != bound {
			t.Fatalf("%d pods have nodes, want %d: %v", len(pods.Items), bound, err)
		}
	}
	groupIs(metav1.ConditionFalse, "minCount (6) cannot be satisfied: 5 scheduled", 0)
	c.kubectl(t, "-n", ns, "patch", "podgroup", "g", "-p", `{"spec":{"schedulingPolicy":{"gang":{"minCount":5}}}}`)
	groupIs(metav1.ConditionTrue, "", 5)
	c.kubectl(t, "-n", ns, "delete", "podgroup", "g", "--wait=false")
	groupIs(metav1.ConditionTrue, "", 5)
	c.kubectl(t, "-n", ns, "delete", "deployment", "gang", "--wait=false")
	c.kubectl(t, "-n", ns, "wait", "--for=delete", "podgroup/g", "--timeout=120s")
}

// podsRebalanced: two pods share the one node that was there for them. When a second one is, and somebody asks, one of them moves there.
func podsRebalanced(t *testing.T, c *cluster) {
	ns := c.namespace(t, "rebalanced")
	first, second := c.Peers[0].Name, c.Peers[1].Name
	c.kubectl(t, "label", "node", first, "moves=here")
	defer c.kubectl(t, "label", "node", first, second, "moves-")
	c.apply(t, ns, strings.Replace(web("web", 2, "w"), "      containers:\n", "      nodeSelector: {moves: here}\n      containers:\n", 1)+"\n---\n"+
		"{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}")
	c.readyPods(t, soon, ns, "app=web", 2)
	c.kubectl(t, "label", "node", second, "moves=here")
	if _, err := c.Peers[0].Command(t.Context(), "set", "rebalance", "twice"); err == nil || !strings.Contains(err.Error(), "off, once or always") {
		t.Errorf("a value that is none: %v", err)
	}
	// A leader may finish before it sees the label. So if the setting is off and no pod has moved, the test sets it again.
	polling.Until(t, often, 2*soon, "a pod has moved, and the setting is off again", func(ctx context.Context) error {
		is, err := c.Peers[0].Command(ctx, "set", "rebalance") // three heads, the name, the value
		if err != nil || strings.Fields(is)[4] != "off" {
			return fmt.Errorf("it is %q: %w", is, err)
		}
		pods, err := c.client.CoreV1().Pods(ns).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + second})
		if err != nil || len(pods.Items) > 0 {
			return err
		}
		_, err = c.Peers[0].Command(ctx, "set", "rebalance", "once")
		return fmt.Errorf("nothing has moved; asking: %w", err)
	})
	pods := c.readyPods(t, soon, ns, "app=web", 2)
	if pods[0].Spec.NodeName == pods[1].Spec.NodeName {
		t.Errorf("both are on %s", pods[0].Spec.NodeName)
	}
	c.eventSays(t, ns, metav1.GetControllerOf(&pods[0]).Name, "Rebalanced", "from "+first+" to "+second, "more evenly")
}
