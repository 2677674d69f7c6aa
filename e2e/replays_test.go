package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

var allReplays = flag.Bool("replays.all", false, "run all of TestReplays, not only one replay of each kind")

// replayTarget says whom a replay's fault befalls. The leader is the meta shard's.
type replayTarget int

const (
	aFollower replayTarget = iota
	theLeader
	allHosts
)

// replay is a fault that hosts survive.
type replay struct {
	name   string
	target replayTarget
	fault  replayFault
	lasts  time.Duration
	// mayMove lets the victim lose containers whose successors run elsewhere. Otherwise no container may end.
	mayMove bool
	// short says that it runs without -replays.all.
	short bool
}

// replayFault lasts for a time, and is undone when it returns.
type replayFault func(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration)

// replays are modelled on these reports:
//
//	the leader's disk    etcd-io/etcd#7970, etcd-io/etcd#15247, cloudamqp/lavinmq#2151
//	a follower's disk    cockroachdb/cockroach#81100
//	all disks            k3s-io/k3s#2853
//	one host pauses      moby/moby#38321, kubernetes/kubernetes#80968, kubernetes/kubernetes#85725
//	the leader pauses    hashicorp/nomad#4666, cockroachdb/cockroach#13541
//	all hosts pause      moby/moby#48145
//	a process stalls     moby/moby#43508
//	the leader's process etcd-io/etcd#12528, apache/hadoop#852
//	a process is killed  moby/swarmkit#881
//	all links            hashicorp/nomad#5876, kubernetes/kubernetes#20640
//	one direction        cockroachdb/cockroach#84289
//	a link flaps         moby/moby#40750
//	one path             Cloudflare's outage of 2020-11-02
var replays = []replay{
	{name: "the leader's disk stalls", target: theLeader, fault: stallStores, lasts: 20 * time.Second, short: true},
	{name: "the leader's disk stalls", target: theLeader, fault: stallStores, lasts: 30 * time.Second},
	{name: "the leader's disk stalls", target: theLeader, fault: stallStores, lasts: 40 * time.Second},
	{name: "a follower's disk stalls", fault: stallStores, lasts: 45 * time.Second},
	{name: "all disks stall", target: allHosts, fault: stallStores, lasts: 8 * time.Second, short: true},
	{name: "all hosts pause", target: allHosts, fault: pauseHosts, lasts: 3 * time.Second},
	{name: "all hosts pause", target: allHosts, fault: pauseHosts, lasts: 7 * time.Second, short: true},
	{name: "all hosts pause", target: allHosts, fault: pauseHosts, lasts: 15 * time.Second},
	{name: "all hosts pause", target: allHosts, fault: pauseHosts, lasts: 40 * time.Second},
	{name: "a peer process stalls", fault: stallProcesses, lasts: 15 * time.Second, short: true},
	{name: "the leader's process stalls", target: theLeader, fault: stallProcesses, lasts: 15 * time.Second},
	{name: "a peer process is killed", fault: killProcess, lasts: 15 * time.Second},
	{name: "all peer processes stutter", target: allHosts, fault: stutter, lasts: 30 * time.Second, mayMove: true},
	{name: "all links are down", target: allHosts, fault: losePackets(1), lasts: 15 * time.Second, short: true},
	{name: "the path to the leader is down", fault: cutFromLeader, lasts: 20 * time.Second, short: true},
	{name: "the leader receives nothing", target: theLeader, fault: dropInbound, lasts: 15 * time.Second, mayMove: true},
	{name: "a link flaps", fault: flapLink, lasts: 30 * time.Second, mayMove: true},
	{name: "a host loses a fifth of its packets", fault: losePackets(0.2), lasts: 30 * time.Second, mayMove: true},
	{name: "the leader pauses", target: theLeader, fault: pauseHosts, lasts: 15 * time.Second, mayMove: true},
	{name: "a host pauses", fault: pauseHosts, lasts: 3300 * time.Millisecond, mayMove: true},
	{name: "a host pauses", fault: pauseHosts, lasts: 3700 * time.Millisecond, mayMove: true},
	{name: "a host pauses", fault: pauseHosts, lasts: 7 * time.Second, mayMove: true},
	{name: "a host pauses", fault: pauseHosts, lasts: 15 * time.Second, mayMove: true, short: true},
	{name: "a host pauses", fault: pauseHosts, lasts: 40 * time.Second, mayMove: true},
}

// TestReplays holds that pauses, stalls and outages run no singleton twice, fail no Job, and kill no container without a successor elsewhere. It
// runs without other clusters beside it, whose load would be a further fault.
func TestReplays(t *testing.T) {
	r := beginReplays(t, tools.peer)
	for _, one := range replays {
		if !one.short && !*allReplays {
			continue
		}
		t.Run(fmt.Sprint(one.name, " for ", one.lasts), func(t *testing.T) {
			victims := r.victims(t, one.target)
			seen := r.play(t, one.fault, victims, one.lasts)
			if !one.mayMove {
				victims = nil
			}
			seen.checkKills(t, victims)
			r.checkJobs(t)
		})
	}
}

// TestSingletonsBesideTheLastRelease holds invariant 15 during a rolling upgrade, with either version as the meta leader.
func TestSingletonsBesideTheLastRelease(t *testing.T) {
	r := beginReplays(t, peerOf(t, lastRelease))
	r.kinds = []string{"singleton"}
	old, upgraded := r.Peers[:2], r.Peers[2:]
	today := sameHost(upgraded[0])
	today.Binary = tools.peer
	if out, err := today.Command(t.Context(), "upgrade", "--here"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	polling.Until(t, often, soon, "a log search reads the nodes of the release", func(ctx context.Context) error {
		_, err := today.Command(ctx, "logs", "-A")
		return err
	})
	for _, test := range []struct {
		name             string
		leaders, victims []*lab.Peer
		fault            replayFault
		moves            bool
	}{
		{"an old leader replaces the pod of a new peer", old, upgraded, isolateUntilReplaced, true},
		{"a new leader replaces the pod of an old peer", upgraded, old[:1], isolateUntilReplaced, true},
		{"an old leader succeeds a new one whose disk stalls", upgraded, upgraded, stallStores, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			r.stock(t, test.victims[0])
			r.elect(t, test.leaders)
			seen := r.play(t, test.fault, test.victims, 22*time.Second)
			if test.moves && !slices.ContainsFunc(seen.killed(), func(c sighting) bool { return c.host == test.victims[0] && seen.replaced(c) }) {
				t.Error("no singleton was replaced, so nothing is proven")
			}
		})
	}
}

// elect stalls meta leaders until one of these peers leads.
func (r *replaying) elect(t *testing.T, wanted []*lab.Peer) {
	for range 20 {
		r.awaitCalm(t)
		leader := r.metaLeader(t)
		if slices.Contains(wanted, leader) {
			return
		}
		stallProcesses(t, r, []*lab.Peer{leader}, 1300*time.Millisecond)
	}
	t.Fatal("none of the wanted peers was elected")
}

func stallStores(t *testing.T, _ *replaying, victims []*lab.Peer, lasts time.Duration) {
	for _, peer := range victims {
		resume, err := faults.HangStore(peer)
		must(t, err)
		defer func() { must(t, resume()) }()
	}
	time.Sleep(lasts) // wall time: the length of the fault
}

func pauseHosts(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
	for _, peer := range victims {
		defer func() {
			r.resumed.Store(peer, time.Now())
			must(t, faults.ResumeHost(peer))
		}()
		must(t, faults.PauseHost(peer))
	}
	if len(victims) == 1 {
		losePackets(1)(t, r, victims, lasts)
		return
	}
	time.Sleep(lasts) // wall time: the length of the fault
}

func stallProcesses(t *testing.T, _ *replaying, victims []*lab.Peer, lasts time.Duration) {
	for _, peer := range victims {
		must(t, faults.Pause(peer))
		defer func() { must(t, faults.Resume(peer)) }()
	}
	time.Sleep(lasts) // wall time: the length of the fault
}

func killProcess(t *testing.T, _ *replaying, victims []*lab.Peer, lasts time.Duration) {
	must(t, victims[0].KillProcess())
	time.Sleep(lasts) // wall time: the length of the fault
	must(t, victims[0].Start())
}

// stutter lets peer processes run for 0.3 s in every 2.5.
func stutter(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
	for begun := time.Now(); time.Since(begun) < lasts; time.Sleep(300 * time.Millisecond) {
		stallProcesses(t, r, victims, 2200*time.Millisecond)
	}
}

// losePackets drops a share of the packets to and from the victims.
func losePackets(share float64) replayFault {
	return func(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
		var paths []faults.Path
		for _, peer := range victims {
			paths = append(paths, apart(peer, r.Peers...)...)
		}
		for i := range paths {
			paths[i].Loss = share
		}
		r.lose(t, paths, lasts)
	}
}

// isolateUntilReplaced cuts a host off for the given time, and longer until one of its workloads runs on another host. That takes up to
// deadlines.Restart longer if the host's peer has just stalled or restarted, and has not withdrawn its restart announcement yet.
func isolateUntilReplaced(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
	isolated := sightContainers(victims[0])
	defer func() { must(t, r.SetLoss()) }()
	must(t, r.SetLoss(apart(victims[0], r.Peers...)...))
	time.Sleep(lasts) // wall time: the length of the fault
	polling.Until(t, often, deadlines.Restart, "a workload of "+victims[0].Name+" runs on another host", func(context.Context) error {
		seen := sightings{now: sightContainers(r.Peers...)}
		if !slices.ContainsFunc(isolated, seen.replaced) {
			return fmt.Errorf("the containers are %v", seen.now)
		}
		return nil
	})
}

func cutFromLeader(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
	r.lose(t, apart(victims[0], r.metaLeader(t)), lasts)
}

// dropInbound drops the packets to a host, whose own packets still arrive.
func dropInbound(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
	r.lose(t, slices.DeleteFunc(apart(victims[0], r.Peers...), func(p faults.Path) bool { return p.To != victims[0] }), lasts)
}

// flapLink takes a host's link down for 3.5 s in every 10.
func flapLink(t *testing.T, r *replaying, victims []*lab.Peer, lasts time.Duration) {
	for begun := time.Now(); time.Since(begun) < lasts; time.Sleep(6500 * time.Millisecond) {
		losePackets(1)(t, r, victims, 3500*time.Millisecond)
	}
}

func (r *replaying) lose(t *testing.T, paths []faults.Path, lasts time.Duration) {
	err := r.SetLoss(paths...)
	time.Sleep(lasts) // wall time: the length of the fault
	must(t, errors.Join(err, r.SetLoss()))
}
