package fault

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/raftio"

	"shoal/internal/testkit/polling"
)

// TestABrokenInvariantInACallOfOursIsAnError: Guard is recognized by its name in the stack. An unguarded goroutine would block forever.
func TestABrokenInvariantInACallOfOursIsAnError(t *testing.T) {
	SetLogger(slog.New(slog.DiscardHandler))
	tracer := Trace(nil, func(f Fault) { t.Errorf("the host was told: %v", f) })
	defer tracer.Close()
	err := Guard(func() error {
		logger.GetLogger("raft").Panicf("invalid commitTo index %d", 7)
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "invalid commitTo index 7") {
		t.Errorf("it gave %v", err)
	}
}

// TestAFaultFindsItsReplica: a fault that dragonboat logs in its own goroutines reaches the right one of two hosts in a process.
func TestAFaultFindsItsReplica(t *testing.T) {
	type report struct {
		host string
		Fault
	}
	got := make(chan report, 2)
	hosts := map[string]*Tracer{}
	for _, name := range []string{"a", "b"} {
		hosts[name] = Trace(nil, func(f Fault) { got <- report{name, f} })
		defer hosts[name].Close()
	}
	traced.started(hosts["a"], raftio.NodeInfo{ShardID: 1, ReplicaID: 3}, []uintptr{0xa1})
	traced.started(hosts["b"], raftio.NodeInfo{ShardID: 1, ReplicaID: 4}, []uintptr{0xb1})
	const stack = "github.com/lni/dragonboat/v4.(*node).stepNode(0xb1)\n"
	for name, c := range map[string]struct {
		text, stack string
		want        Fault
		hosts       int
	}{
		"an object of one host":   {"broken", stack, Fault{Shard: 1, Replica: 4, Kind: Raft, What: "broken"}, 1},
		"nobody's object":         {"broken", "", Fault{Kind: Raft, What: "broken"}, 2},
		"named in the text":       {"[00007:00009] broken", "", Fault{Shard: 7, Replica: 9, Kind: Raft, What: "[00007:00009] broken"}, 2},
		"a disk that is full":     {"no space left on device\nmore", stack, Fault{Kind: Disk, What: "no space left on device"}, 2},
		"an object that was used": {"broken", strings.ReplaceAll(stack, "0xb1", "0xc1"), Fault{Kind: Raft, What: "broken"}, 2},
	} {
		if !traced.tell(c.text, c.stack) {
			t.Errorf("%s: nobody was told", name)
		}
		for range c.hosts {
			select {
			case r := <-got:
				if r.Fault != c.want || c.hosts == 1 && r.host != "b" {
					t.Errorf("%s: host %s was told %+v, want %+v", name, r.host, r.Fault, c.want)
				}
			case <-time.After(polling.Timeout()):
				t.Fatalf("%s: only some hosts were told", name)
			}
		}
	}
}

func TestTooManyFaults(t *testing.T) {
	now := time.Now()
	at := func(ago time.Duration, kind Kind) Fault {
		return Fault{At: now.Add(-ago), Shard: 1, Replica: 2, Kind: kind, What: "x"}
	}
	for name, c := range map[string]struct {
		faults []Fault
		want   bool
	}{
		"none":                    {nil, false},
		"two":                     {[]Fault{at(0, Raft), at(time.Minute, Apply)}, false},
		"three":                   {[]Fault{at(0, Raft), at(time.Minute, Apply), at(2*time.Minute, Raft)}, true},
		"one of them long ago":    {[]Fault{at(0, Raft), at(time.Minute, Apply), at(Window, Raft)}, false},
		"one of another kind":     {[]Fault{at(0, Raft), at(time.Minute, Apply), at(0, Renewed)}, false},
		"from a clock set back":   {[]Fault{at(-time.Minute, Raft), at(-time.Minute, Apply), at(-time.Minute, Raft)}, true},
		"from a far future":       {[]Fault{at(-Window, Raft), at(-Window, Apply), at(-Window, Raft)}, false},
		"one of another replica":  {[]Fault{at(0, Raft), at(0, Raft), {At: now, Shard: 1, Replica: 3, Kind: Raft}}, false},
		"more, of which some old": {[]Fault{at(2*Window, Raft), at(0, Raft), at(0, Raft), at(0, Raft)}, true},
	} {
		if why := TooMany(c.faults, 1, 2, now); (why != "") != c.want {
			t.Errorf("%s: %q", name, why)
		}
	}
}
