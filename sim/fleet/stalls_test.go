package fleet

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// scripted returns a plan with three peers and few clients.
func scripted(steps ...Step) Plan {
	return Plan{
		Seed: 1, Peers: 3, Workload: Workload{Namespaces: 1, Deployment: 3, StatefulSet: 1}, Script: steps, Settle: time.Minute,
		Users: Users{Writers: 2, Readers: 1, Wide: 1, Namespaces: 2, MinPerMinute: 30},
	}
}

// expected returns a step with the cluster's guarantees for that fault.
func expected(fault Fault, target Target, length time.Duration) Step {
	step := Step{Fault: fault, Target: target, For: length, WritesWithin: 5 * time.Second}
	// A node whose disk stalls keeps its lease until it has failed. When all hosts fail together, none is a better place for a pod. A host that is
	// unreachable for even a second may be marked lost, because the interval between renewals and TCP's backoff add to the gap.
	step.Unnoticed = target == All || fault.Name == DiskStall.Name && length < 25*time.Second
	step.Harmless = step.Unnoticed || length <= 3*time.Second
	return step
}

// TestStalls sweeps each fault over five lengths and three targets, in one fleet. SHOAL_FLEET_FOR=20s chooses one other length.
func TestStalls(t *testing.T) {
	lengths := []time.Duration{time.Second, 3 * time.Second, 7 * time.Second, 15 * time.Second, 40 * time.Second}
	if wanted := virtualWanted(t, 0); wanted > 0 {
		lengths = []time.Duration{wanted}
	}
	for _, fault := range Stalls {
		t.Run(fault.Name, func(t *testing.T) {
			var steps []Step
			for _, length := range lengths {
				for _, target := range []Target{Follower, Leader, All} {
					steps = append(steps, expected(fault, target, length))
				}
			}
			play(t, scripted(steps...))
		})
	}
}

// TestEachStallOnce is the fast tier's case of TestStalls. It has each fault, and each target.
func TestEachStallOnce(t *testing.T) {
	play(t, scripted(
		expected(Pause, Leader, 15*time.Second), expected(DiskStall, Follower, 7*time.Second),
		expected(Outage, All, 7*time.Second), expected(Starvation, Follower, 3*time.Second),
	))
}

// leaderUnreachable drops only the packets between a follower and the meta leader.
func leaderUnreachable() Step {
	var leader *Machine
	return Step{Target: Follower, For: 20 * time.Second, Harmless: true, Unnoticed: true, Fault: Fault{
		Name: "outage towards the leader",
		begin: each(func(f *Fleet, m *Machine) {
			leader = f.choose(Leader)[0]
			f.dropBetween(m, leader, true)
		}),
		end: each(func(f *Fleet, m *Machine) { f.dropBetween(m, leader, false) }),
	}}
}

// guestsPause pauses three guests at once, for longer than a lease.
var guestsPause = Step{Fault: Pause, Target: Guests, For: 3 * time.Second, Harmless: true, Unnoticed: true}

// heardButStalled gets a follower marked lost, and lets its renewals resume while its disk still stalls.
var heardButStalled = Step{Target: Follower, For: 6 * time.Second, Harmless: true, Fault: Fault{
	Name: "outage with a longer disk stall",
	begin: func(f *Fleet, victims []*Machine) {
		DiskStall.begin(f, victims)
		Outage.begin(f, victims)
		time.Sleep(3 * time.Second)
		Outage.end(f, victims)
	},
	end: DiskStall.end,
}}

// heardButHeld gets a follower marked lost and lets its renewals resume, but delays its Ready status until the toleration has expired.
var heardButHeld = Step{Target: Follower, For: 8 * time.Second, Harmless: true, Fault: Fault{
	Name: "outage after which only renewals pass",
	begin: func(f *Fleet, victims []*Machine) {
		f.Network.HoldRequests(victims[0].Address, time.Now().Add(11*time.Second))
		Outage.begin(f, victims)
		time.Sleep(3 * time.Second)
		Outage.end(f, victims)
	},
	end: func(*Fleet, []*Machine) {},
}}

// death cuts a machine's power, and expects the successors of its replica and its singleton at the given times after that.
func death(t *testing.T, target Target, replica, singleton [2]time.Duration) Step {
	begin := func(f *Fleet, victim *Machine) {
		had, begun := victim.instances(), time.Now()
		took := map[string]time.Duration{}
		f.Crash(victim)
		for time.Since(begun) < singleton[1] {
			time.Sleep(50 * time.Millisecond)
			for _, m := range f.Machines() {
				for _, i := range m.instances() {
					kind, _, _ := strings.Cut(strings.TrimPrefix(i.pod, stockNamespace+"/"), "-")
					if took[kind] == 0 && slices.ContainsFunc(had, func(old instance) bool { return old.workload == i.workload }) {
						took[kind] = time.Since(begun)
					}
				}
			}
		}
		for kind, want := range map[string][2]time.Duration{kindReplica: replica, kindSingleton: singleton} {
			t.Logf("the %s of %s runs elsewhere after %s", kind, target, took[kind])
			if took[kind] < want[0] || took[kind] > want[1] {
				t.Errorf("want %s to %s; 0s is never", want[0], want[1])
			}
		}
	}
	end := func(f *Fleet, m *Machine) {
		f.Isolate(m, false)
		f.Start(m)
	}
	return Step{Target: target, Fault: Fault{Name: "death", power: true, begin: each(begin), end: each(end)}}
}

// TestFailover checks that tolerance for stalled hosts does not slow the failover from dead ones. The last renewal is up to half a second older than
// the crash, and a dead leader adds an election.
func TestFailover(t *testing.T) {
	const ms = time.Millisecond
	plan := scripted(
		leaderUnreachable(), heardButStalled, heardButHeld, guestsPause,
		death(t, Follower, [2]time.Duration{4000 * ms, 6000 * ms}, [2]time.Duration{11000 * ms, 13000 * ms}),
		death(t, Leader, [2]time.Duration{4000 * ms, 7000 * ms}, [2]time.Duration{11000 * ms, 14000 * ms}),
	)
	plan.Guests = 3
	play(t, plan)
}

// TestStallsInAStorm overlaps stalls with each other and with all other faults. SHOAL_FLEET_SEEDS=1-20 runs other seeds.
func TestStallsInAStorm(t *testing.T) {
	for _, seed := range seeds(t, 1, 1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			plan := scripted()
			plan.Seed, plan.Mode, plan.Workload.StatefulSet = seed, Safety, 3
			plan.Faults = slices.Concat(slices.Repeat(Stalls, 4), Faults)
			plan.For, plan.Settle = virtualWanted(t, time.Minute), 3*time.Minute
			play(t, plan)
		})
	}
}
