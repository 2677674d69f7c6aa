package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// clockNamespaces are in different shards: more of them than a peer leads shards.
var clockNamespaces = []string{"clocks-1", "clocks-2", "clocks-3", "clocks-4", "clocks-5", "clocks-6", "clocks-7", "clocks-8"}

// TestClocks sets the clocks of real peers hours forward and back. The peer that is far off takes no writes and says so, leads nothing, and
// is heeded again when its clock is right; the others go on, nothing is lost, and no pod notices. It runs without other clusters beside it: a
// peer that needs ten seconds for a restart loses pods.
func TestClocks(t *testing.T) {
	c := openClusterOf(t, lab.Config{Peers: 3}, faults.Config{Clocks: true})
	for _, peer := range c.Peers {
		awaitShards(t, peer, 3, 0)
	}
	// The others have to notice at once that a process has died, or they would wait for the one that starts with a wrong clock.
	if _, err := c.Peers[0].Command(t.Context(), "set", "restart-grace-period", "off"); err != nil {
		t.Fatal(err)
	}
	for _, ns := range clockNamespaces {
		c.namespace(t, ns)
	}
	c.apply(t, clockNamespaces[0], statefulSet("db", 3))
	before := c.readyPods(t, soon, clockNamespaces[0], "app=db", 3)
	w := &writes{c: c, confirmed: map[string]bool{}}
	for _, ahead := range []time.Duration{5 * time.Hour, -5 * time.Hour} {
		// The current meta leader has the most to get wrong.
		wrong := c.metaLeader(t)
		t.Run(fmt.Sprintf("the meta leader's clock jumps by %v", ahead), func(t *testing.T) {
			if err := c.SetClock(wrong, ahead); err != nil {
				t.Fatal(err)
			}
			c.setRight(t, wrong)
			w.farOff(t, wrong, ahead)
			if err := c.SetClock(wrong, 0); err != nil {
				t.Fatal(err)
			}
			w.heeded(t, wrong)
		})
		t.Run(fmt.Sprintf("a peer starts %v ahead", ahead), func(t *testing.T) {
			wrong := c.Peers[1]
			if err := wrong.KillProcess(); err != nil {
				t.Fatal(err)
			}
			c.nodeIs(t, wrong.Name, corev1.ConditionUnknown)
			if err := errors.Join(c.SetClock(wrong, ahead), wrong.Start()); err != nil {
				t.Fatal(err)
			}
			c.setRight(t, wrong)
			w.farOff(t, wrong, ahead)
			c.nodeIs(t, wrong.Name, corev1.ConditionTrue) // although its clock is off: or its pods would be replaced
			if err := c.SetClock(wrong, 0); err != nil {
				t.Fatal(err)
			}
			w.heeded(t, wrong)
		})
	}
	c.keepsPods(t, before, "")
	t.Run("a peer dies while another's clock is ahead", w.deathWhileAhead)
	c.keepsPods(t, before, c.Peers[1].Name) // which was silent for as long as it takes to replace them
}

// keepsPods checks that none of these pods was replaced, but those on the node that died.
func (c *cluster) keepsPods(t *testing.T, before []corev1.Pod, died string) {
	t.Helper()
	for _, pod := range c.readyPods(t, soon, clockNamespaces[0], "app=db", 3) {
		for _, old := range before {
			if pod.Name == old.Name && pod.UID != old.UID && old.Spec.NodeName != died {
				t.Errorf("%s on %s was replaced", pod.Name, old.Spec.NodeName)
			}
		}
	}
}

// setRight leaves no wrong clock behind for the steps that follow one that failed.
func (c *cluster) setRight(t *testing.T, peer *lab.Peer) {
	t.Cleanup(func() {
		if err := c.SetClock(peer, 0); err != nil {
			t.Error(err)
		}
	})
}

// writes are ConfigMaps that were confirmed, as namespace/name.
type writes struct {
	c         *cluster
	confirmed map[string]bool
}

// write creates a ConfigMap in every namespace through one peer.
func (w *writes) write(t *testing.T, through *lab.Peer) {
	t.Helper()
	for _, ns := range clockNamespaces {
		name := fmt.Sprintf("n-%d", len(w.confirmed))
		polling.Until(t, often, soon, "a write through "+through.Name+" in "+ns, func(ctx context.Context) error {
			_, err := w.c.try(ctx, "", tools.kubectl, "--server", through.API, "-n", ns, "create", "configmap", name)
			if err != nil && strings.Contains(err.Error(), "AlreadyExists") {
				return nil // of an attempt whose answer was lost
			}
			return err
		})
		w.confirmed[ns+"/"+name] = true
	}
}

// farOff checks what a peer and the others do while its clock is wrong.
func (w *writes) farOff(t *testing.T, wrong *lab.Peer, ahead time.Duration) {
	t.Helper()
	side := fmt.Sprintf("clock is %v ahead", ahead)
	if ahead < 0 {
		side = fmt.Sprintf("clock is %v behind", -ahead)
	}
	side = strings.TrimSuffix(side, "0m0s ahead") // and what the exchange is wrong by
	side = strings.TrimSuffix(side, "0m0s behind")
	awaitStatus(t, wrong, "says that its clock is off", func(s *adminapi.Status) error {
		for _, problem := range s.Problems {
			if strings.Contains(strings.ReplaceAll(problem, "4h59m59", "5h"), side) && strings.Contains(problem, "refuses writes") {
				return nil
			}
		}
		return fmt.Errorf("its problems are %q", s.Problems)
	})
	for _, peer := range w.c.Peers {
		if peer != wrong {
			w.write(t, peer)
		}
	}
	polling.Until(t, often, soon, "kubectl is told", func(ctx context.Context) error {
		out, err := w.c.try(ctx, "", tools.kubectl, "--server", wrong.API, "-n", clockNamespaces[0], "create", "configmap", "refused")
		if err == nil {
			t.Fatal("a peer whose clock is far off took a write")
		}
		if !strings.Contains(out, "clock is too far off") {
			return fmt.Errorf("it says %s", out)
		}
		return nil
	})
	// It leads nothing, so that what leaders do goes on for all namespaces.
	other := w.c.Peers[0]
	if other == wrong {
		other = w.c.Peers[1]
	}
	awaitStatus(t, other, wrong.Name+" leads nothing", func(s *adminapi.Status) error {
		for _, peer := range s.Peers {
			for _, shard := range s.Shards {
				if peer.Name == wrong.Name && shard.Leader == peer.PeerID {
					return fmt.Errorf("it leads shard %d", shard.Shard)
				}
			}
		}
		return nil
	})
	// Its clients still read what there is, over all shards.
	client, err := w.c.ClientOf(slices.Index(w.c.Peers, wrong))
	if err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, soon, wrong.Name+" shows everything", func(ctx context.Context) error {
		list, err := client.CoreV1().ConfigMaps(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		if n := len(list.Items); n < len(w.confirmed) {
			return fmt.Errorf("%d of %d ConfigMaps", n, len(w.confirmed))
		}
		for i := range list.Items {
			if early := time.Until(list.Items[i].CreationTimestamp.Time); early > time.Minute {
				t.Fatalf("%s was created %v from now", list.Items[i].Name, early)
			}
		}
		return nil
	})
}

// deathWhileAhead lets a peer lose its connections to one that dies while its clock is ahead, and sets the clock right before the dead one
// returns: nothing between the two may wait until the clock shows again what it showed then. Each of them leads shards that the other has
// to hear of.
func (w *writes) deathWhileAhead(t *testing.T) {
	ahead, dies := w.c.Peers[2], w.c.Peers[1]
	if err := w.c.SetClock(ahead, 5*time.Hour); err != nil {
		t.Fatal(err)
	}
	w.c.setRight(t, ahead)
	if err := dies.KillProcess(); err != nil {
		t.Fatal(err)
	}
	time.Sleep(8 * time.Second) // wall time: every connection is used, and lost, and tried again
	if err := errors.Join(w.c.SetClock(ahead, 0), dies.Start()); err != nil {
		t.Fatal(err)
	}
	w.heeded(t, ahead)
	awaitStatus(t, w.c.Peers[0], "all peers lead", func(s *adminapi.Status) error {
		leads := map[string]int{}
		for _, shard := range s.Shards {
			leads[shard.Leader]++
		}
		if len(leads) < 3 {
			return fmt.Errorf("they lead %v", leads)
		}
		return nil
	})
	w.write(t, w.c.Peers[0])
	for i, asked := range w.c.Peers {
		client, err := w.c.ClientOf(i)
		if err != nil {
			t.Fatal(err)
		}
		for name := range w.confirmed {
			ns, name, _ := strings.Cut(name, "/")
			polling.Until(t, often, 10*time.Second, "the copy of "+asked.Name+" has "+ns+"/"+name, func(ctx context.Context) error {
				_, err := client.CoreV1().ConfigMaps(ns).Get(ctx, name, metav1.GetOptions{ResourceVersion: "0"})
				return err
			})
		}
	}
}

// heeded checks that a peer whose clock is right again takes part, and that all that was confirmed is there.
func (w *writes) heeded(t *testing.T, peer *lab.Peer) {
	t.Helper()
	w.write(t, peer)
	awaitStatus(t, peer, "has no problem", settledOn(9, 3))
	for _, asked := range w.c.Peers {
		out := w.c.kubectl(t, "--server", asked.API, "get", "configmaps", "-A", "-o",
			`jsonpath={range .items[*]}{.metadata.namespace}/{.metadata.name}{"\n"}{end}`)
		there := map[string]bool{}
		for name := range strings.Lines(out) {
			there[strings.TrimSpace(name)] = true
		}
		for name := range w.confirmed {
			if !there[name] {
				t.Errorf("%s does not have %s, which was confirmed", asked.Name, name)
			}
		}
		if there[clockNamespaces[0]+"/refused"] {
			t.Errorf("%s has what was refused", asked.Name)
		}
	}
}
