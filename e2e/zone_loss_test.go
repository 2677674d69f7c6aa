package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
)

// zoneLost takes three of the three nodes of a zone away within a minute: their pods leave the endpoints and are not evicted, and status,
// nodes and events say why. When one node is back, the others' pods are replaced.
func zoneLost(t *testing.T, c *cluster) {
	ns := c.namespace(t, "zone")
	c.apply(t, ns, web("web", 10, "w"))
	c.apply(t, ns, "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}")
	pods := c.readyPods(t, soon, ns, "app=web", 10)
	zone := c.Peers[1:4]
	inZone := func(pod *corev1.Pod) bool {
		return slices.ContainsFunc(zone, func(p *lab.Peer) bool { return p.Name == pod.Spec.NodeName })
	}
	var held, free []string
	for i := range pods {
		if inZone(&pods[i]) {
			held = append(held, string(pods[i].UID))
		} else {
			free = append(free, string(pods[i].UID))
		}
	}
	if len(held) == 0 || len(free) == 0 {
		t.Fatalf("%d pods in the zone, %d outside", len(held), len(free))
	}
	var group errgroup.Group
	for _, peer := range zone {
		group.Go(func() error { return c.Cut(peer) })
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	for _, peer := range zone {
		c.nodeIs(t, peer.Name, corev1.ConditionUnknown)
	}
	const says = `3 of 3 nodes of zone "b" were lost within 1m0s`
	for _, peer := range zone {
		c.eventSays(t, "default", peer.Name, "EvictionsHeldBack", says)
	}
	polling.Until(t, often, soon, "status says that evictions are held back", func(context.Context) error {
		s, err := status(t, c.Peers[0])
		if err == nil && !strings.Contains(strings.Join(s.Problems, "\n"), says) {
			err = fmt.Errorf("problems %q", s.Problems)
		}
		return err
	})
	wants(t, c.kubectl(t, "describe", "node", zone[0].Name), "EvictionsHeldBack")
	polling.Until(t, often, soon, "the lost pods are no endpoints any more", func(ctx context.Context) error {
		slices, err := c.client.DiscoveryV1().EndpointSlices(ns).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		serving := 0
		for _, slice := range slices.Items {
			for _, endpoint := range slice.Endpoints {
				if *endpoint.Conditions.Ready {
					serving++
				}
			}
		}
		if serving != len(free) {
			return fmt.Errorf("%d are ready, wanted %d", serving, len(free))
		}
		return nil
	})
	uids := func() map[string]bool {
		found := map[string]bool{}
		for _, pod := range c.readyOrNot(t, ns, "app=web") {
			found[string(pod.UID)] = pod.DeletionTimestamp == nil
		}
		return found
	}
	// Absence of evictions takes time to see: twice the toleration.
	polling.Throughout(t, 500*time.Millisecond, 10*time.Second, "the brake holds", func() error {
		now := uids()
		for _, uid := range held {
			if !now[uid] {
				return fmt.Errorf("pod %s of the lost zone was evicted", uid)
			}
		}
		return nil
	})
	if err := c.Reconnect(zone[0]); err != nil {
		t.Fatal(err)
	}
	c.back(t, zone[0])
	polling.Until(t, often, 2*soon, "the pods of the two nodes that are still lost are replaced", func(context.Context) error {
		up := 0
		for _, pod := range c.readyOrNot(t, ns, "app=web") {
			if ready(&pod) && pod.Spec.NodeName != zone[1].Name && pod.Spec.NodeName != zone[2].Name {
				up++
			}
		}
		if up < len(pods) {
			return fmt.Errorf("%d of %d", up, len(pods))
		}
		return nil
	})
	now := uids()
	for _, uid := range free {
		if !now[uid] {
			t.Errorf("pod %s, whose node was never lost, was replaced", uid)
		}
	}
	if err := errors.Join(c.Reconnect(zone[1]), c.Reconnect(zone[2])); err != nil {
		t.Fatal(err)
	}
	c.back(t, zone[1:]...)
	polling.Until(t, often, soon, "status has no problem", func(context.Context) error {
		s, err := status(t, c.Peers[0])
		if err == nil && strings.Contains(strings.Join(s.Problems, "\n"), "evictions") {
			err = fmt.Errorf("problems %q", s.Problems)
		}
		return err
	})
}
