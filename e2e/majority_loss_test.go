package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
)

// leadersLost kills the processes of all peers that lead anything, at the same moment: the shards elect new leaders, and no container notices.
func leadersLost(t *testing.T, c *cluster) {
	ns := c.namespace(t, "leaders")
	c.apply(t, ns, patient(web("web", 10, "w")))
	c.readyPods(t, soon, ns, "app=web", 10)
	s, err := status(t, c.Peers[0])
	if err != nil {
		t.Fatal(err)
	}
	leaders := map[*lab.Peer]bool{}
	for _, shard := range s.Shards {
		leaders[c.peerByID(s, shard.Leader)] = true
	}
	t.Logf("%d of %d peers lead the %d shards", len(leaders), len(c.Peers), len(s.Shards))
	before := c.containers(t, ns)
	var group errgroup.Group
	for leader := range leaders {
		group.Go(leader.KillProcess)
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	c.back(t, slices.Collect(maps.Keys(leaders))...)
	awaitShards(t, c.Peers[0], 3, 0)
	c.readyPods(t, soon, ns, "app=web", 10)
	sameContainers(t, before, c.containers(t, ns))
}

// majorityLost takes two of the three voters of a namespace's shard away, longer than pods of lost nodes stay: nobody can decide about
// these pods, and none is restarted, neither then nor when the shard is back.
func majorityLost(t *testing.T, c *cluster) {
	ns := c.namespace(t, "majority")
	c.apply(t, ns, patient(web("web", 10, "w")))
	pods := c.readyPods(t, soon, ns, "app=web", 10)
	shard := c.placement(t, ns, pods[0].Name).Shard
	s, err := status(t, c.Peers[0])
	if err != nil {
		t.Fatal(err)
	}
	of := func(shard uint64) *adminapi.ShardStatus {
		return &s.Shards[slices.IndexFunc(s.Shards, func(s adminapi.ShardStatus) bool { return s.Shard == shard })]
	}
	// The first peer stays, since the client asks it; so does the meta shard's majority if it can.
	var victims []*lab.Peer
	for _, id := range of(shard).Voters {
		if peer := c.peerByID(s, id); peer != c.Peers[0] {
			victims = append(victims, peer)
		}
	}
	if len(victims) != 2 {
		t.Fatalf("shard %d has a voter on each of %d peers beside the first", shard, len(victims))
	}
	before := c.containers(t, ns)
	for _, victim := range victims {
		if err := victim.KillProcess(); err != nil {
			t.Fatal(err)
		}
	}
	polling.Until(t, often, soon, "the shard is known to be lost", func(context.Context) error {
		now, err := status(t, c.Peers[0])
		if err != nil {
			return err
		}
		*s = *now
		if !of(shard).Lost {
			return errNotYet
		}
		return nil
	})
	out, err := c.try(t.Context(), "", tools.kubectl, "--server", c.Peers[0].API, "-n", ns, "create", "configmap", "nobody")
	if err == nil {
		t.Errorf("a shard without a majority wrote: %s", out)
	}
	wants(t, out, fmt.Sprintf("shard %d", shard))
	// Absence of evictions takes time to see: more than the five seconds of the default toleration and the ten of fencing.
	polling.Throughout(t, time.Second, 16*time.Second, "nothing is evicted", func() error {
		for name, was := range before {
			pod, _, _ := strings.Cut(name, "/")
			i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == pod })
			if len(processesOfPod(t, string(pods[i].UID))) == 0 {
				return fmt.Errorf("%s has no process any more, it was %s", name, was)
			}
		}
		return nil
	})
	c.back(t, victims...)
	awaitShards(t, c.Peers[0], 3, 0)
	c.readyPods(t, soon, ns, "app=web", 10)
	sameContainers(t, before, c.containers(t, ns))
}
