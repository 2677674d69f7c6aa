package model

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Fault is a failure or an operation that is applied to the cluster at a given time.
type Fault struct {
	At   time.Duration
	Kind FaultKind
	// Target selects the affected nodes, and is resolved when the fault begins. It is a comma-separated list of node names, "zone a" for the nodes of
	// a zone, "shard 2" for a shard's voters, "leader 2" for its leader, "primary db" for the node that serves the volume of the pod db-0, "backup
	// db" for the nodes with the other replicas, "all", or "quorum" (see Model.quorum). Shard 0 is the meta shard. Join, Overload and Calm have no
	// target.
	Target string
	// Other is the other side of Block and Part, in the syntax of Target.
	Other string
	Count int           // of nodes or of clients, see FaultForm
	By    time.Duration // a duration, see FaultForm
	Rate  float64       // see FaultForm
	// For reverts the fault after this time, with the kind FaultForm.Ends; 0 leaves that to another Fault.
	For time.Duration
}

// FaultKind is the type of a Fault.
type FaultKind string

// The kinds of faults.
const (
	Crash   FaultKind = "crash"
	Kill    FaultKind = "kill"
	Away    FaultKind = "away"
	Restart FaultKind = "restart"
	Wipe    FaultKind = "wipe"
	Freeze  FaultKind = "freeze"
	Stall   FaultKind = "stall"
	Pause   FaultKind = "pause"
	Thaw    FaultKind = "thaw"

	Slow      FaultKind = "slow"
	SlowDisk  FaultKind = "slow-disk"
	StallDisk FaultKind = "stall-disk"
	FullDisk  FaultKind = "full-disk"
	FailSync  FaultKind = "fail-sync"
	Mend      FaultKind = "mend"

	Cut       FaultKind = "cut"
	Part      FaultKind = "part"
	Block     FaultKind = "block"
	Deaf      FaultKind = "deaf"
	Mute      FaultKind = "mute"
	Flap      FaultKind = "flap"
	Lose      FaultKind = "lose"
	Delay     FaultKind = "delay"
	Duplicate FaultKind = "duplicate"
	Reorder   FaultKind = "reorder"
	Heal      FaultKind = "heal"

	Jump     FaultKind = "jump"
	Drift    FaultKind = "drift"
	SetClock FaultKind = "set-clock"

	Join     FaultKind = "join"
	Leave    FaultKind = "leave"
	Remove   FaultKind = "remove"
	Drain    FaultKind = "drain"
	Uncordon FaultKind = "uncordon"
	Handover FaultKind = "handover"
	Recover  FaultKind = "recover"
	Accept   FaultKind = "accept"
	Upgrade  FaultKind = "upgrade"
	Overload FaultKind = "overload"
	Calm     FaultKind = "calm"
	Core     FaultKind = "core"
)

// FaultForm describes which fields of a Fault a kind uses, so that other packages can print and parse faults.
type FaultForm struct {
	Kind FaultKind
	// Target and Other are true if the kind uses these fields.
	Target, Other bool
	// Count, By and Rate describe these fields; "" if the kind does not use the field.
	Count, By, Rate string
	// Ends is the kind that reverts this one; "" if the fault has no duration.
	Ends FaultKind
	// Meaning is a one-sentence description for users.
	Meaning string
}

// FaultForms lists all kinds, in the order of the help text.
var FaultForms = []FaultForm{
	{Kind: Crash, Target: true, Ends: Restart, Meaning: "the machine loses its power: peer and containers are gone, its disk keeps what was synced"},
	{Kind: Kill, Target: true, Ends: Restart, Meaning: "the peer's process dies; containers and watchdog keep running"},
	{Kind: Away, Target: true, By: "for which the others wait at most", Ends: Restart,
		Meaning: "the peer's process dies, and its host reports that it is alive, so the other peers wait"},
	{Kind: Restart, Target: true, Meaning: "the peer starts again with its disk"},
	{Kind: Wipe, Target: true, Meaning: "the machine is down and comes back under its name with an empty disk"},
	{Kind: Freeze, Target: true, Ends: Thaw, Meaning: "the peer's process is paused; containers and watchdog keep running"},
	{Kind: Stall, Target: true, Ends: Thaw, Meaning: "the same, and the volume server is paused with its pods"},
	{Kind: Pause, Target: true, Ends: Thaw, Meaning: "the whole machine is paused, with its containers and watchdog, as for a snapshot of a VM"},
	{Kind: Thaw, Target: true, Meaning: "the paused process or machine resumes"},

	{Kind: Slow, Target: true, Rate: "how many times as slow, 1 to 1000", Ends: Mend, Meaning: "everything that the peer does is slower by this " +
		"factor"},
	{Kind: SlowDisk, Target: true, By: "longer for each sync", Ends: Mend, Meaning: "every disk sync takes this much longer"},
	{Kind: StallDisk, Target: true, Ends: Mend, Meaning: "the datastore's disk hangs, and Raft with it; the rest of the peer keeps running"},
	{Kind: FullDisk, Target: true, Ends: Mend, Meaning: "the disk is full: no log entry, no new container"},
	{Kind: FailSync, Target: true, Meaning: "the next sync of each volume replica there fails"},
	{Kind: Mend, Target: true, Meaning: "machine and disk are healthy again"},

	{Kind: Cut, Target: true, Ends: Heal, Meaning: "the targets are partitioned from all other nodes"},
	{Kind: Part, Target: true, Other: true, Ends: Heal, Meaning: "the two sides cannot reach each other; all other nodes reach both"},
	{Kind: Block, Target: true, Other: true, Ends: Heal, Meaning: "messages from the first side to the second are dropped; the other direction " +
		"works"},
	{Kind: Deaf, Target: true, Ends: Heal, Meaning: "messages to the targets are dropped; messages from them arrive"},
	{Kind: Mute, Target: true, Ends: Heal, Meaning: "messages from the targets are dropped; messages to them arrive"},
	{Kind: Flap, Target: true, By: "for each half of a turn", Ends: Heal, Meaning: "the network flaps between partitioned and healthy"},
	{Kind: Lose, Target: true, Rate: "the part of all messages, up to 1 or 100%", Ends: Heal,
		Meaning: "this share of the messages to and from the targets is lost"},
	{Kind: Delay, Target: true, By: "longer for each message", Ends: Heal, Meaning: "messages to and from the targets take this much longer"},
	{Kind: Duplicate, Target: true, Rate: "the part of all messages, up to 1 or 100%", Ends: Heal,
		Meaning: "this share of the messages to and from the targets is duplicated"},
	{Kind: Reorder, Target: true, By: "at most, drawn for each message", Ends: Heal, Meaning: "messages to and from the targets are reordered"},
	{Kind: Heal, Target: true, Meaning: "the network to and from the targets is healthy again"},

	{Kind: Jump, Target: true, By: "forward, or back if negative", Ends: SetClock, Meaning: "the wall clock jumps by this much"},
	{Kind: Drift, Target: true, Rate: "the seconds gained in each second, -0.5 to 1", Ends: SetClock,
		Meaning: "the wall clock runs too fast, or too slow"},
	{Kind: SetClock, Target: true, Meaning: "the wall clock is right again, and runs right"},

	{Kind: Join, Count: "nodes", Meaning: "new machines join"},
	{Kind: Leave, Target: true, Meaning: "the peers leave gracefully: replicas, leaderships and pods move first"},
	{Kind: Remove, Target: true, Meaning: "the machines lose power permanently, and their nodes are deleted (kubectl delete node)"},
	{Kind: Drain, Target: true, Ends: Uncordon, Meaning: "the nodes are cordoned and their pods evicted, as by kubectl drain"},
	{Kind: Uncordon, Target: true, Meaning: "the nodes are uncordoned"},
	{Kind: Handover, Target: true, Meaning: "the targets transfer their leaderships to other voters"},
	{Kind: Recover, Target: true, Meaning: "shards without quorum continue from a replica on the targets, as with peer recover"},
	{Kind: Accept, Target: true, Meaning: "replicated volumes without a reachable in-sync replica continue from their stale replicas on the targets"},
	{Kind: Upgrade, Target: true, By: "down for each",
		Meaning: "a rolling upgrade: each peer restarts with another version when the previous one is back"},
	{Kind: Overload, Count: "clients", By: "between two writes of a client", Ends: Calm, Meaning: "this many more clients write to all shards"},
	{Kind: Calm, Meaning: "the clients of an overload go away"},
	{Kind: Core, Target: true,
		Meaning: "the targets are healed and go on alone: all others stay as they are, out of reach, and no other fault happens any more"},
}

// FormOf returns the form of a kind, and whether the kind is known.
func FormOf(kind FaultKind) (FaultForm, bool) {
	i := slices.IndexFunc(FaultForms, func(f FaultForm) bool { return f.Kind == kind })
	if i < 0 {
		return FaultForm{}, false
	}
	return FaultForms[i], true
}

// Check validates a fault for a cluster with the given numbers of nodes, zones and data shards. Nodes that join later cannot be named.
func (f Fault) Check(nodes, zones, shards int) error {
	form, known := FormOf(f.Kind)
	switch {
	case !known:
		return fmt.Errorf("%q is not a known fault or action", f.Kind)
	case f.At < 0:
		return fmt.Errorf("%s cannot happen before the start", f.Kind)
	case form.Count != "" && f.Count < 1:
		return fmt.Errorf("%s needs a number of %s", f.Kind, form.Count)
	case f.For < 0 || f.For > 0 && form.Ends == "":
		return fmt.Errorf("%s does not last, so it cannot end after %s", f.Kind, f.For)
	case form.By != "" && f.By == 0 || f.By < 0 && f.Kind != Jump:
		return fmt.Errorf("%s needs a duration: %s", f.Kind, form.By)
	case form.Rate != "" && f.Rate == 0:
		return fmt.Errorf("%s needs a rate: %s", f.Kind, form.Rate)
	case form.Rate != "" && !validRate(f.Kind, f.Rate):
		return fmt.Errorf("%s cannot have the rate %g: it is %s", f.Kind, f.Rate, form.Rate)
	}
	for _, side := range []struct {
		wanted bool
		text   string
	}{{form.Target, f.Target}, {form.Other, f.Other}} {
		if !side.wanted {
			continue
		}
		if err := checkTarget(side.text, nodes, zones, shards); err != nil {
			return fmt.Errorf("%s: %w", f.Kind, err)
		}
	}
	return nil
}

func validRate(kind FaultKind, rate float64) bool {
	switch kind {
	case Slow:
		return rate >= 1 && rate <= 1000
	case Drift:
		return rate >= -0.5 && rate <= 1 && rate != 0
	default:
		return rate > 0 && rate <= 1 && !math.IsNaN(rate)
	}
}

func checkTarget(text string, nodes, zones, shards int) error {
	kind, rest, two := strings.Cut(text, " ")
	switch {
	case text == "all", text == "quorum", two && (kind == targetPrimary || kind == targetBackup):
		return nil
	case two && kind == "zone":
		if len(rest) != 1 || rest[0] < 'a' || int(rest[0]-'a') >= min(max(zones, 1), nodes) {
			return fmt.Errorf("there is no zone %q: they are a to %c", rest, 'a'+min(max(zones, 1), nodes)-1)
		}
		return nil
	case two && (kind == "shard" || kind == "leader"):
		if n, err := strconv.Atoi(rest); err != nil || n < 0 || n > max(shards, 1) {
			return fmt.Errorf("there is no shard %q: they are 0, the meta shard, to %d", rest, max(shards, 1))
		}
		return nil
	}
	for _, name := range strings.Split(text, ",") {
		number, isNode := strings.CutPrefix(name, "n")
		if n, err := strconv.Atoi(number); !isNode || err != nil || n < 1 || n > nodes {
			return fmt.Errorf("there is no node %q: they are n1 to n%d", name, nodes)
		}
	}
	return nil
}
