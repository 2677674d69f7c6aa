//go:build deliberatebugs

package fleet

import (
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/consensus/bugs"
	"shoal/sim/model"
)

// kinds returns the faults with the given names.
func kinds(names ...string) []Fault {
	return slices.DeleteFunc(slices.Clone(Faults), func(f Fault) bool { return !slices.Contains(names, f.Name) })
}

// deliberate lists the planted bugs, each with the checkers that must find it and the faults that expose it.
var deliberate = []struct {
	bug    bugs.Bug
	found  []string // one of these checkers must find it
	says   string   // a part of the violation's message, to rule out an unrelated violation
	seed   uint64
	peers  int
	zones  []string
	faults []Fault
	users  Users
	tries  int // further seeds to try until it is found, because the requests in flight at a fault differ between runs
	calm   time.Duration
}{
	// Only a write that is in flight when its leader fails, and is lost with it, exposes this bug: so many clients, and a flapping link.
	{
		bug: bugs.AcknowledgeUnknown, found: []string{"durable", "linearizable", "reads", "reliable", "resumable"},
		seed: 1, tries: 9, peers: 3, faults: kinds("flap"), users: Users{Writers: 10, Pause: 100 * time.Millisecond},
	},
	{bug: bugs.StaleReads, found: []string{"linearizable", "reads", "monotonic"}, seed: 1, peers: 3, faults: kinds("split")},
	// Only an isolated leader exposes this bug, while clients also use other peers. At first peer-1 leads all shards, and it is isolated for 17 s.
	{
		bug: bugs.EndlessLease, found: []string{"linearizable", "reads", "monotonic"},
		seed: 4, tries: 4, peers: 3, faults: kinds("split"), users: Users{Readers: 4, Objects: 1, Pause: 300 * time.Millisecond},
	},
	{bug: bugs.SkipAtBoundary, found: []string{"reliable", "resumable"}, seed: 1, peers: 3},
	{bug: bugs.ForgetEntry, found: []string{"replicas"}, seed: 1, peers: 3},
	// One crash of 16 s; replicas are rebuilt elsewhere 5 s after their peer is declared dead. The checker samples twice a second, and can miss a
	// shorter period with too few voters, so each seed finds the bug about half of the time.
	{bug: bugs.RemoveFirst, found: []string{"voters"}, says: "has 2 voters", seed: 5, tries: 9, peers: 4, faults: kinds("crash")},
	{bug: bugs.KeepRemoved, found: []string{"convergence"}, seed: 5, peers: 4, faults: kinds("crash")},
	// One machine is isolated for 13 s, and its pods are replaced meanwhile. In 1 of 40 runs, none of them leaks a reservation.
	{bug: bugs.KeepReservations, found: []string{"claims"}, seed: 16, tries: 3, peers: 3, faults: kinds("isolate"), calm: 20 * time.Second},
	// The zone with three of the seven machines loses power for 16 s.
	{bug: bugs.NoBrake, found: []string{"brake"}, seed: 3, peers: 7, zones: []string{"a", "b", "c"}, faults: kinds("zone")},
}

// TestDeliberateBugs enables one planted bug at a time, once the fleet has converged. One of the listed checkers must find it.
func TestDeliberateBugs(t *testing.T) {
	t.Run("in stalls", bugsInStalls)
	t.Run(string(bugs.CountOwnPause), judgeCountsOwnPause)
	t.Run("in an overload", bugsInOverload)
	for _, test := range deliberate {
		t.Run(string(test.bug), func(t *testing.T) {
			defer bugs.Stop()
			found := func(v Violation) bool {
				return slices.Contains(test.found, v.Checker) && strings.Contains(v.Message, test.says)
			}
			plan := Plan{
				Seed: test.seed, Peers: test.peers, Zones: test.zones, Workload: Workload{Namespaces: 2, Deployment: 3, StatefulSet: 2},
				Faults: test.faults, Users: test.users, For: 15 * time.Second, Settle: 20 * time.Second, Calm: test.calm, ReplaceAfter: 5 * time.Second,
				Enough: found, ReadLeases: test.bug == bugs.EndlessLease,
			}
			if slices.Contains(test.found, "convergence") {
				// Many things can prevent convergence, so the fleet must first converge under the same faults without the bug.
				play(t, plan)
			}
			plan.Settled = func() { bugs.Make(test.bug) }
			report, err := try(t, plan)
			for tried := 0; tried < test.tries && !slices.ContainsFunc(report.Violations, found); tried++ {
				bugs.Stop()
				plan.Seed++
				report, err = try(t, plan)
			}
			if !slices.ContainsFunc(report.Violations, found) {
				t.Errorf("not found by %v; found were %v, and %v", test.found, report.Violations, err)
			}
			for _, v := range report.Violations[:min(3, len(report.Violations))] {
				t.Log(v)
			}
		})
	}
}

// bugsInStalls plants a bug in each mechanism that makes a stall harmless. Without it, its step passes in TestStalls or TestFailover.
func bugsInStalls(t *testing.T) {
	for _, test := range []struct {
		bug           bugs.Bug
		checker, says string
		step          Step
	}{
		{bugs.EndlessAuthority, "identity", "", expected(DiskStall, Leader, 40*time.Second)},
		{bugs.KillToFence, "kills", "", expected(Outage, All, 15*time.Second)},
		{bugs.ThawUnverified, "identity", "", expected(Outage, Follower, 15*time.Second)},
		{bugs.EvictJobsEarly, "kills", kindJob, expected(Pause, Follower, 7*time.Second)},
		{bugs.EvictWithoutSuccessor, "kills", kindPinned, expected(Pause, Follower, 7*time.Second)},
		{bugs.EvictHeard, "kills", kindReplica, heardButHeld},
		{bugs.MarkTogether, "verdicts", "", guestsPause},
		{bugs.NoRelay, "verdicts", "", leaderUnreachable()},
		{bugs.NoRedial, "recovery", "", expected(Outage, All, 15*time.Second)},
	} {
		t.Run(string(test.bug), func(t *testing.T) {
			bugs.Make(test.bug) // some bugs are read when a term begins
			defer bugs.Stop()
			plan := scripted(test.step, test.step, test.step) // the work in flight at a fault differs between runs
			plan.Enough = func(v Violation) bool { return v.Checker == test.checker && strings.Contains(v.Message, test.says) }
			if test.step.Target == Guests {
				plan.Guests = 3
			}
			if report, err := try(t, plan); !slices.ContainsFunc(report.Violations, plan.Enough) {
				t.Errorf("not found by %s; found were %v, and %v", test.checker, report.Violations, err)
			}
		})
	}
}

// judgeCountsOwnPause uses the model, because in a fleet the timers of a paused failure detector keep firing. Two nodes are too few to trigger the
// detector's grace period.
func judgeCountsOwnPause(t *testing.T) {
	lost := func() int {
		cfg := model.Config{Seed: 1, Nodes: 2, Shards: 1, NoClients: true, Length: time.Minute}
		for at := 10 * time.Second; at < 50*time.Second; at += 7100 * time.Millisecond {
			cfg.Faults = append(cfg.Faults, model.Fault{At: at, Kind: model.Pause, Target: "all", For: 3 * time.Second})
		}
		outcome, err := model.Run(cfg)
		if err != nil {
			t.Fatal(err)
		}
		return outcome.Lost
	}
	without := lost()
	bugs.Make(bugs.CountOwnPause)
	defer bugs.Stop()
	if with := lost(); without > 0 || with == 0 {
		t.Errorf("%d nodes were marked lost without the bug, and %d with it", without, with)
	}
}

// bugsInOverload plants a bug in each mechanism that bounds the work of a recovery. Without them, TestOverloadEnds passes.
func bugsInOverload(t *testing.T) {
	for _, bug := range []bugs.Bug{bugs.AskAllVoters, bugs.UnboundedHandshakes} {
		t.Run(string(bug), func(t *testing.T) {
			defer bugs.Stop()
			got, err := overload(t, overloadGuests, func() { bugs.Make(bug) })
			t.Logf("%+v, %v", got, err)
			if got.check() == nil {
				t.Error("not found")
			}
		})
	}
}
