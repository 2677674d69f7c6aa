package fleet

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/mesh/vip"
)

// TestConnectionsCloseOnlyWithTheirPod connects full peers and guests to the pods of a guest, and then to those of a full peer. That host is cut
// off for a moment, then until its singletons are frozen, and then until all its pods are replaced, while a client's peer restarts.
func TestConnectionsCloseOnlyWithTheirPod(t *testing.T) {
	cutOff := func(f *Fleet, among []*Machine) {
		victim := slices.MaxFunc(among, func(a, b *Machine) int { return len(a.engine.RunningPods()) - len(b.engine.RunningPods()) })
		clients := slices.DeleteFunc(slices.Clone(f.Machines()), func(m *Machine) bool { return m == victim })
		api, err := f.Client(clients[0])
		if err != nil {
			t.Fatal(err)
		}
		list := func() []corev1.Pod {
			pods, err := api.CoreV1().Pods("").List(context.Background(), metav1.ListOptions{FieldSelector: "spec.nodeName=" + victim.Name})
			if err != nil {
				t.Fatal(err)
			}
			return pods.Items
		}
		open := func(m *Machine, pod corev1.Pod) []vip.Connection {
			found, _ := m.rules.Connections(func(a netip.Addr) bool { return a.String() == pod.Status.PodIP }) // never fails
			return found
		}
		servers := list()
		for _, m := range clients {
			for _, pod := range servers {
				m.rules.Connect(netip.AddrPort{}, netip.MustParseAddrPort(pod.Status.PodIP+":80"))
			}
		}
		check := func(when string) (kept int) {
			existing := list()
			for _, pod := range servers {
				exists := slices.ContainsFunc(existing, func(p corev1.Pod) bool { return p.UID == pod.UID })
				for _, m := range clients {
					if connected := len(open(m, pod)) > 0; connected != exists {
						t.Errorf("%s: %s on %s exists: %t, and %s is connected: %t", when, pod.Name, victim.Name, exists, m.Name, connected)
					}
				}
				if exists {
					kept++
				}
			}
			return kept
		}
		restarting := clients[len(clients)-1]
		isolate := func(duration time.Duration) {
			f.Isolate(victim, true)
			time.Sleep(duration)
			f.Isolate(victim, false)
			time.Sleep(10 * time.Second)
		}

		isolate(3 * time.Second)
		if kept := check("after a moment"); kept == 0 || kept != len(servers) {
			t.Errorf("%s has kept %d of %d pods", victim.Name, kept, len(servers))
		}
		singletons := len(victim.identities())
		if singletons > 0 {
			isolate(8 * time.Second)
			if kept := check("after a freeze"); kept < singletons {
				t.Errorf("%s has kept %d of %d singletons", victim.Name, kept, singletons)
			}
		}
		f.Isolate(victim, true)
		time.Sleep(3 * time.Second)
		if err := f.Stop(restarting); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Second)
		f.Start(restarting)
		time.Sleep(15 * time.Second)
		if kept := check("after the evictions"); kept > 0 {
			t.Errorf("%s still has %d pods", victim.Name, kept)
		}
		f.Isolate(victim, false)
		time.Sleep(10 * time.Second)
	}
	plan := guestPlan(1)
	plan.For = time.Second
	everyone := func(all []*Machine) []*Machine { return all }
	plan.Faults = []Fault{{Name: "cut off", machines: everyone, end: func(*Fleet, []*Machine) {}, begin: func(f *Fleet, all []*Machine) {
		cutOff(f, guestsOf(all))
		cutOff(f, withoutGuests(all))
	}}}
	play(t, plan)
}

// connectToPodsOf connects another machine to each pod of a host. The check passes if a pod is gone, and exactly the remaining pods are connected.
func (t *trial) connectToPodsOf(host *Machine) (check func(context.Context) error) {
	client := t.a
	servers := t.runningPods(host)
	for _, pod := range servers {
		client.rules.Connect(netip.AddrPort{}, netip.MustParseAddrPort(pod.Status.PodIP+":80"))
	}
	return func(context.Context) error {
		remaining := t.runningPods(host)
		err := errors.New("no pod has left " + host.Name)
		for _, pod := range servers {
			exists := slices.ContainsFunc(remaining, func(p corev1.Pod) bool { return p.UID == pod.UID })
			open, _ := client.rules.Connections(func(a netip.Addr) bool { return a.String() == pod.Status.PodIP }) // never fails
			if connected := len(open) > 0; connected != exists {
				return fmt.Errorf("%s exists: %t, and %s is connected: %t", pod.Name, exists, client.Name, connected)
			}
			if !exists {
				err = nil
			}
		}
		return err
	}
}
