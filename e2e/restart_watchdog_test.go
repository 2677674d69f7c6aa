package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestOnlyThePeerDies kills one peer's process, and leaves its containers running. The other peers wait for its restart. When they do not wait, the
// watchdog must freeze the singleton pods before they are replaced. The hosts have only IPv6.
func TestOnlyThePeerDies(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 3, Underlay: netip.MustParsePrefix("fd77::/64")}, faults.Config{})
	ns := c.namespace(t, "silent")
	c.apply(t, ns, statefulSet("db", 3))
	c.apply(t, ns, web("web", 3, "w"))
	stateful := c.readyPods(t, soon, ns, "app=db", 3)
	var victim *lab.Peer
	var pod, uid string
	for _, p := range stateful {
		for _, peer := range c.Peers[1:] { // the client talks to the first
			if p.Spec.NodeName == peer.Name {
				victim, pod, uid = peer, p.Name, string(p.UID)
			}
		}
	}
	if victim == nil {
		t.Fatal("all pods of the StatefulSet are on one peer")
	}
	if len(processesOfPod(t, uid)) == 0 {
		t.Fatalf("pod %s has no process", pod)
	}
	reachesOthers(t, c, ns)
	free := processesOnNode(t, c, ns, "app=web", victim.Name)

	awayLosesNothing(t, c, victim, ns)
	if _, err := c.Peers[0].Command(t.Context(), "set", "restart-grace-period", "off"); err != nil {
		t.Fatal(err)
	}
	if err := victim.KillProcess(); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	polling.Until(t, often, soon, "the watchdog freezes the pod", func(ctx context.Context) error {
		now, err := c.client.CoreV1().Pods(ns).Get(ctx, pod, metav1.GetOptions{})
		if isFrozen(victim, uid) {
			return nil
		}
		if err == nil && string(now.UID) != uid {
			t.Errorf("%s was replaced before it was frozen, %s after the kill", pod, time.Since(killed))
		}
		return errors.Join(errNotYet, err)
	})
	frozen := time.Since(killed)
	for process := range free {
		if _, err := os.Stat(filepath.Join("/proc", process)); err != nil {
			t.Errorf("process %s of a pod that may run twice was ended", process)
		}
	}
	polling.Until(t, often, soon, pod+" heals on another peer", func(ctx context.Context) error {
		now, err := c.client.CoreV1().Pods(ns).Get(ctx, pod, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if string(now.UID) == uid || now.Spec.NodeName == victim.Name || !ready(now) {
			return errors.New("not yet")
		}
		return nil
	})
	if !isFrozen(victim, uid) {
		t.Errorf("%s runs beside its successor", pod)
	}
	t.Logf("frozen %s after the kill, replaced after %s", frozen.Round(100*time.Millisecond), time.Since(killed).Round(100*time.Millisecond))

	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if err := errors.Join(victim.Start(), victim.Await(ctx)); err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, soon, "the replaced pod's processes end", func(context.Context) error {
		if left := processesOfPod(t, uid); len(left) > 0 {
			return fmt.Errorf("processes %v", left)
		}
		return nil
	})
	c.readyPods(t, soon, ns, "app=db", 3)
}

// reachesOthers has a pod ask those on the other hosts, through the tunnel, and the API, by its Service.
func reachesOthers(t *testing.T, c *cluster, ns string) {
	t.Helper()
	pods := c.readyPods(t, soon, ns, "app=web", 3)
	for _, to := range pods[1:] {
		wants(t, c.kubectl(t, "-n", ns, "exec", pods[0].Name, "--", "e2e", "get", "http://"+to.Status.PodIP+":8080/"), to.Name)
	}
	out, _ := c.try(t.Context(), "", tools.kubectl, "-n", ns, "exec", pods[0].Name, "--", "e2e", "get", "http://kubernetes.default:443/")
	wants(t, out, "EOF") // the peers' port takes TLS alone
}
