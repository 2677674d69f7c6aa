package model

import (
	"slices"
	"testing"
	"time"
)

// deliberateBugs lists every bug with the checker that must find it, and the seed and scenario in which the checker does.
var deliberateBugs = []struct {
	bug, checker string
	seed         uint64
	scenario     func(*Config)
}{
	{bugCommitAlone, checkerReplicas, 3, storeUnder(Cut, Part, Crash)},
	{bugTwoVotes, checkerReplicas, 4, storeUnder(SlowDisk, Part, Crash)},
	{bugReplicaDrifts, checkerReplicas, 1, storeUnder(Crash)},
	{bugEarlyRemoval, checkerReplicas, 1, twoDiePermanently},
	{bugStaleRead, "linearizable", 4, leaderCutRepeatedly},
	{bugOldRevision, checkerRevisions, 2, storeUnder(Part)},
	{bugEventSkipped, "resumable", 5, storeUnder(Cut, Crash)},
	{bugBoundarySkipped, "reliable", 1, storeUnder(Crash)},
	{bugInconsistentList, "reads", 1, storeUnder(Crash)},
	{bugAnyClock, checkerClock, 1, storeUnder(Jump)},
	{bugFenceSecondLate, checkerFencing, 2, threeCutInTurn},
	{bugFenceLate, checkerIdentity, 1, threeCutInTurn},
	{bugFenceTooLittle, checkerFencing, 1, threeCutInTurn},
	{bugFenceTooLittle, checkerIdentity, 1, threeCutInTurn},
	{bugNoFencingTime, checkerIdentity, 5, threeCutInTurn},
	{bugUnfenceTooEarly, checkerIdentity, 1, threeCutInTurn},
	{bugVouchPastGrace, checkerIdentity, 1, awayTooLong},
	{bugEndlessAuthority, checkerIdentity, 1, leadersDiskStalls},
	{bugEvictWithoutReread, checkerIdentity, 20, returnUnnoticed},
	{bugBrokenLease, checkerIdentity, 1, heardButNeverReady},
	{bugReadyWithoutLease, checkerCalm, 1, faultsOf(Slow)},
	{bugRestartKills, checkerRestarts, 1, faultsOf(Kill)},
	{bugReservationKept, checkerReservations, 1, faultsOf(Crash, Freeze, Cut)},
	{bugEverythingFits, checkerCapacity, 1, tooSmall},
	{bugEndpointsKept, checkerVIP, 1, oneDies},
	{bugNoEvictions, checkerConvergence, 1, oneDies},
	{bugActsOnEvents, checkerOperators, 1, withOperators},
	{bugNoBrake, checkerBrake, 1, zoneCut},
	{bugNoSync, checkerAcknowledged, 1, volumeUnder()},
	{bugUnsureLate, checkerAcknowledged, 3, recoveredBesideOldPrimary},
	{bugDirtyExtentsLost, checkerEqual, 4, primaryCrashesRepeatedly},
	{bugNoSync, checkerOneDisk, 1, volumeUnder(Fault{At: 15 * time.Second, Kind: Crash, Target: "n7,n8", For: 5 * time.Second})},
	{bugNoFreezing, checkerIdentity, 1, volumeUnder(Fault{At: 15 * time.Second, Kind: Cut, Target: "primary db", For: 10 * time.Second})},
	{bugNoHeir, checkerConvergence, 1, primaryHearsOnlyBackup},
	{bugNoRepair, checkerConvergence, 1, volumeUnder(
		Fault{At: 15 * time.Second, Kind: Drain, Target: "n7,n8"}, Fault{At: 20 * time.Second, Kind: Uncordon, Target: "n6"})},
	{bugNoRebuild, checkerConvergence, 1, volumeUnder(Fault{At: 15 * time.Second, Kind: Crash, Target: "backup db"})},
}

// TestCheckersCatchDeliberateBugs enables one bug at a time. The named checker must find the bug, with a seed that passes without it.
func TestCheckersCatchDeliberateBugs(t *testing.T) {
	for _, c := range deliberateBugs {
		t.Run(c.bug, func(t *testing.T) {
			t.Parallel()
			cfg := swarm(c.seed)
			cfg.Random, cfg.Length = Swarm{}, 75*time.Second
			c.scenario(&cfg)
			for ; cfg.Seed < c.seed+furtherSeeds; cfg.Seed++ {
				buggy := cfg
				buggy.bug = c.bug
				bad, err := Run(buggy)
				if err != nil {
					t.Fatal(err)
				}
				if !slices.ContainsFunc(bad.Violations, func(v Violation) bool { return v.Checker == c.checker }) {
					t.Logf("seed %d: the checker %q has found nothing; all that was found: %v", cfg.Seed, c.checker, bad.Violations)
					continue
				}
				if good, err := Run(cfg); err != nil || len(good.Violations) > 0 {
					t.Fatalf("seed %d, without the bug: %v, %v", cfg.Seed, good.Violations, err)
				}
				if attempts := cfg.Seed - c.seed + 1; attempts > 1 {
					t.Logf("simulated: the checker %q needed %d of %d seeds for %s", c.checker, attempts, furtherSeeds, t.Name())
				}
				return
			}
			t.Errorf("no seed finds the bug")
		})
	}
}

// furtherSeeds is how many seeds a bug gets. Any changed decision shifts all later random choices, so the listed seed may stop finding it.
const furtherSeeds = 20

// volumeUnder configures a database whose volume has replicas on n7 and n8, where no shard has a voter. A lost pod is replaced at once.
func volumeUnder(faults ...Fault) func(*Config) {
	return func(c *Config) {
		c.Nodes, c.Shards, c.NoClients, c.ReplaceAfter, c.ReadyWithin = 8, 1, true, 15*time.Second, 30*time.Second
		c.Workloads = []Workload{{Name: "db", Stateful: true, Replicas: 1, Copies: 2, Tolerates: new(time.Duration)}}
		c.Faults = append([]Fault{{At: 600 * time.Millisecond, Kind: Drain, Target: "n1,n2,n3,n4,n5,n6"}}, faults...)
	}
}

// primaryCrashesRepeatedly leaves writes on the primary's disk that no other replica has.
func primaryCrashesRepeatedly(c *Config) {
	volumeUnder()(c)
	for at := 10 * time.Second; at < 60*time.Second; at += 12 * time.Second {
		c.Faults = append(c.Faults, Fault{At: at, Kind: Mute, Target: "primary db", For: 2 * time.Second},
			Fault{At: at + 900*time.Millisecond, Kind: Crash, Target: "primary db", For: 4 * time.Second})
	}
}

// primaryHearsOnlyBackup partitions the primary so that it never learns of its pod's deletion, and keeps requesting leases.
func primaryHearsOnlyBackup(c *Config) {
	volumeUnder(Fault{At: 15 * time.Second, Kind: Part, Target: "primary db", Other: "n1,n2,n3,n4,n5,n6"})(c)
}

// recoveredBesideOldPrimary recovers the meta shard from a voter that was cut off together with a volume's primary. The old primary has been trying
// ever since to mark the other replica out of sync, although that replica has served the volume in the meantime.
func recoveredBesideOldPrimary(c *Config) {
	volumeUnder(
		Fault{At: 10 * time.Second, Kind: Cut, Target: "n3,n8", For: 12 * time.Second},
		Fault{At: 20 * time.Second, Kind: Crash, Target: "n1,n2,n7", For: 10 * time.Second},
		Fault{At: 25 * time.Second, Kind: Recover, Target: "n3"},
	)(c)
}

// faultsOf configures a cluster of nine under twelve random faults of the given kinds.
func faultsOf(kinds ...FaultKind) func(*Config) {
	return func(c *Config) {
		c.Random = Swarm{Faults: 12, From: 5 * time.Second, Until: 50 * time.Second, Kinds: kinds}
		c.Length = 110 * time.Second
	}
}

// storeUnder is faultsOf without pods, to test the store and its clients.
func storeUnder(kinds ...FaultKind) func(*Config) {
	return func(c *Config) {
		faultsOf(kinds...)(c)
		c.Workloads = nil
	}
}

// withOperators configures a cluster without pods in which operators work under faults.
func withOperators(c *Config) {
	storeUnder(Crash, Cut, Lose)(c)
	c.Operators, c.Length = true, 130*time.Second
}

func oneDies(c *Config) { c.Faults = []Fault{{At: 20 * time.Second, Kind: Crash, Target: "n8"}} }

func zoneCut(c *Config) {
	c.Faults = []Fault{{At: 20 * time.Second, Kind: Cut, Target: "zone c", For: 20 * time.Second}}
}

// twoDiePermanently configures a cluster that soon replaces lost shard replicas, over slow and lossy connections.
func twoDiePermanently(c *Config) {
	c.ReplaceAfter = 5 * time.Second
	c.Random = Swarm{Faults: 6, From: 10 * time.Second, Until: 20 * time.Second, Kinds: []FaultKind{SlowDisk, Delay, Lose}}
	c.Faults = []Fault{{At: 10 * time.Second, Kind: Crash, Target: "leader 1"}, {At: 25 * time.Second, Kind: Crash, Target: "n8"}}
}

// leaderCutRepeatedly configures a cluster of three whose clients read through a deposed leader.
func leaderCutRepeatedly(c *Config) {
	c.Nodes, c.Shards, c.Workloads, c.ReadyWithin, c.Length = 3, 1, nil, 0, 120*time.Second
	for i := range 30 {
		c.Faults = append(c.Faults, Fault{At: time.Duration(5000+3500*i) * time.Millisecond, Kind: Cut, Target: "leader 1", For: 1800 * time.Millisecond})
	}
}

// returnUnnoticed configures a cluster in which a lost node returns, but the data shards' leaders learn only of the loss. They are partitioned from
// the meta leader by then, while most voters are not.
func returnUnnoticed(c *Config) {
	c.Nodes, c.Shards, c.ReadyWithin, c.Length = 6, 2, 0, 60*time.Second
	c.Allocatable = list("16", "32Gi", "110")
	c.Faults = []Fault{
		{At: 15 * time.Second, Kind: Cut, Target: "n6", For: 9 * time.Second},
		{At: 22 * time.Second, Kind: Part, Target: "leader 0", Other: "leader 1", For: 20 * time.Second},
		{At: 22 * time.Second, Kind: Part, Target: "leader 0", Other: "leader 2", For: 20 * time.Second},
	}
}

// heardButNeverReady configures a cluster in which a lost node renews its lease again, but cannot report ready because its clock is far off. The
// node's pods are replaced when its reprieve expires.
func heardButNeverReady(c *Config) {
	c.Nodes = 3
	c.Shards = 2
	c.Length = 100 * time.Second
	c.Allocatable = list("16", "32Gi", "110")
	c.Faults = []Fault{
		{At: 15 * time.Second, Kind: Cut, Target: "n3", For: 3 * time.Second},
		{At: 16 * time.Second, Kind: Jump, Target: "n3", By: time.Hour, For: 60 * time.Second},
	}
}

// awayTooLong configures a cluster of three with a database. The peers stop in turn, each for longer than the restart grace period.
func awayTooLong(c *Config) {
	c.Nodes, c.Shards, c.Length = 3, 2, 145*time.Second
	c.Allocatable = list("16", "32Gi", "110")
	for i := range 3 {
		c.Faults = append(c.Faults, Fault{
			At: time.Duration(10+40*i) * time.Second, Kind: Away, Target: "n" + string(rune('1'+i)), By: 5 * time.Second, For: 35 * time.Second,
		})
	}
}

// leadersDiskStalls configures a cluster of three with a database on each node, and stalls the meta leader's disk.
func leadersDiskStalls(c *Config) {
	c.Nodes, c.Shards = 3, 2
	c.Allocatable = list("16", "32Gi", "110")
	c.Faults = []Fault{{At: 15 * time.Second, Kind: StallDisk, Target: "leader 0", For: 30 * time.Second}}
}

// tooSmall configures a cluster whose pods request more than its capacity.
func tooSmall(c *Config) { c.Allocatable, c.ReadyWithin = list("1700m", "8Gi", "110"), 0 }

// threeCutInTurn configures a cluster of three with a database. The nodes are cut off in turn, for long enough that their pods are replaced.
func threeCutInTurn(c *Config) {
	c.Nodes, c.Shards, c.Length = 3, 2, 145*time.Second
	c.Allocatable = list("16", "32Gi", "110")
	for i := range 6 {
		at, name := time.Duration(10+22*i)*time.Second, "n"+string(rune('1'+i%3))
		c.Faults = append(c.Faults, Fault{At: at, Kind: Cut, Target: name, For: 18 * time.Second})
	}
}
