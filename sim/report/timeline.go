// Package report presents the result of a simulated scenario: a timeline, the checkers' verdicts, statistics and a diagram.
package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/sim"
	"shoal/sim/model"
)

// Entry is one line of a timeline.
type Entry struct {
	At   time.Duration // since the start
	Kind model.EventKind
	Text string
}

// maxGap is the longest gap between events of one kind that are merged into one line.
const maxGap = 2 * time.Second

// Timeline returns a run's events in order, with related events merged into one entry.
func Timeline(r *sim.Result) []Entry {
	t := &timelineBuilder{open: map[string]*group{}, lastFault: map[string]model.Event{},
		leaderless: map[uint64]model.Event{}, lost: map[string]bool{}}
	for _, e := range r.Events {
		t.add(e)
	}
	for _, number := range slices.Sorted(maps.Keys(t.leaderless)) {
		t.leaderLost(t.leaderless[number])
	}
	for _, g := range t.open {
		t.close(g)
	}
	slices.SortStableFunc(t.entries, func(a, b ordered) int { return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.seq, b.seq)) })
	entries := make([]Entry, len(t.entries))
	for i, e := range t.entries {
		entries[i] = e.Entry
	}
	return entries
}

// ordered is an entry with a sequence number, which keeps entries with equal times in their original order.
type ordered struct {
	Entry
	seq int
}

// group is a run of events of one kind that become one entry.
type group struct {
	seq         int
	kind        model.EventKind
	first, last time.Duration
	nodes, pods []string
	shards      []uint64
	late        []time.Duration // the delays since the causing fault
	after       string
}

type timelineBuilder struct {
	entries    []ordered
	lastSeq    int
	open       map[string]*group
	lastFault  map[string]model.Event // the last fault of each node
	leaderless map[uint64]model.Event // the event at which each leaderless shard lost its leader
	lost       map[string]bool        // nodes that were marked lost
}

func (t *timelineBuilder) addEntry(e model.Event, format string, args ...any) {
	t.lastSeq++
	t.entries = append(t.entries, ordered{Entry{e.At, e.Kind, fmt.Sprintf(format, args...)}, t.lastSeq})
}

// add puts an event into a group, or gives it an entry of its own.
func (t *timelineBuilder) add(e model.Event) {
	switch e.Kind {
	case model.EventFault:
		for _, node := range e.Nodes {
			t.lastFault[node] = e
		}
		// Do not merge events across a fault.
		for _, g := range t.open {
			t.close(g)
		}
		clear(t.open)
		text := sim.FaultText(e.Fault)
		if e.Fault.Kind == model.Core {
			text += ": they are healed and go on alone, for good"
		}
		t.addEntry(e, "%s", text)
	case model.EventLeaderless:
		t.leaderless[e.Shard] = e
	case model.EventLeads:
		since, was := t.leaderless[e.Shard]
		delete(t.leaderless, e.Shard)
		switch {
		case was && e.At-since.At < handover:
			t.addEntry(e, "%s takes %s over from %s", e.Node, shard(e.Shard), since.Node)
			return
		case was:
			t.leaderLost(since)
			t.addEntry(e, "%s leads %s, after %s without a leader", e.Node, shard(e.Shard), short(e.At-since.At))
			return
		}
		g := t.group(e, "")
		g.shards, g.nodes = append(g.shards, e.Shard), append(g.nodes, e.Node)
	case model.EventLost:
		t.lost[e.Node] = true
		fault, hurt := t.lastFault[e.Node]
		hurt = hurt && !isRevert(fault.Fault.Kind)
		g := t.group(e, string(fault.Fault.Kind))
		g.nodes = append(g.nodes, e.Node)
		if hurt {
			g.after, g.late = string(fault.Fault.Kind), append(g.late, e.At-fault.At)
		}
	case model.EventReady:
		again := ""
		if t.lost[e.Node] {
			again = " again"
		}
		g := t.group(e, again)
		g.nodes, g.after = append(g.nodes, e.Node), again
	case model.EventFenced, model.EventConnected:
		g := t.group(e, "")
		g.nodes = append(g.nodes, e.Node)
	case model.EventEvicted:
		g := t.group(e, e.Node)
		g.nodes, g.pods = append(g.nodes, e.Node), append(g.pods, e.Pod)
	case model.EventBound, model.EventPodReady:
		g := t.group(e, "")
		g.nodes, g.pods = append(g.nodes, e.Node), append(g.pods, e.Pod)
	case model.EventBraked:
		t.addEntry(e, "evictions are held back: %s", e.Text)
	case model.EventDesired:
		t.addEntry(e, "everything is as desired")
	case model.EventAstray:
		t.addEntry(e, "not as desired any more: %s", e.Text)
	case model.EventJobEnded, model.EventVolume:
		t.addEntry(e, "%s", e.Text)
	case model.EventViolation:
		t.addEntry(e, "VIOLATION of %s", e.Text)
	default:
		t.addEntry(e, "%s %s%s%s", e.Kind, e.Node, e.Pod, e.Text)
	}
}

// handover is the longest leaderless period that counts as a leadership transfer rather than a lost leader.
const handover = 100 * time.Millisecond

// leaderLost adds an entry for a shard that lost its leader.
func (t *timelineBuilder) leaderLost(e model.Event) {
	t.addEntry(e, "%s has lost its leader, %s", shard(e.Shard), e.Node)
}

// group returns the open group for an event, and starts one if necessary.
func (t *timelineBuilder) group(e model.Event, key string) *group {
	key = string(e.Kind) + "/" + key
	g := t.open[key]
	if g != nil && e.At-g.last > maxGap {
		t.close(g)
		g = nil
	}
	if g == nil {
		t.lastSeq++
		g = &group{seq: t.lastSeq, kind: e.Kind, first: e.At}
		t.open[key] = g
	}
	g.last = e.At
	return g
}

// close turns a group into an entry.
func (t *timelineBuilder) close(g *group) {
	t.entries = append(t.entries, ordered{Entry{g.first, g.kind, g.text()}, g.seq})
}

func (g *group) text() string {
	for _, names := range []*[]string{&g.nodes, &g.pods} {
		slices.SortFunc(*names, natural)
		*names = slices.Compact(*names)
	}
	slices.Sort(g.shards)
	nodes := list(g.nodes, "node")
	switch g.kind {
	case model.EventLeads:
		if len(g.shards) == 1 {
			return nodes + " leads " + shard(g.shards[0])
		}
		return fmt.Sprintf("%d shards are led by %s", len(slices.Compact(g.shards)), nodes)
	case model.EventLost:
		text := nodes + are(g.nodes) + "judged lost"
		if len(g.late) > 0 {
			text += fmt.Sprintf(", %s after the %s", spread(g.late), g.after)
		}
		return text
	case model.EventReady:
		return nodes + are(g.nodes) + "ready" + g.after
	case model.EventFenced:
		return nodes + are(g.nodes) + "fenced: what must not run twice is stopped there"
	case model.EventConnected:
		return nodes + are(g.nodes) + "connected again"
	case model.EventEvicted:
		return list(g.pods, "pod") + are(g.pods) + "evicted from " + nodes
	case model.EventBound:
		return list(g.pods, "pod") + are(g.pods) + "placed on " + nodes
	default:
		return list(g.pods, "pod") + are(g.pods) + "ready" + lasting(g)
	}
}

// lasting returns a suffix with the group's duration, or "" if it was short.
func lasting(g *group) string {
	if g.last-g.first < 500*time.Millisecond {
		return ""
	}
	return ", the last after " + short(g.last-g.first)
}

func are(names []string) string {
	if len(names) == 1 {
		return " is "
	}
	return " are "
}

// list formats a few names, or the count of many.
func list(names []string, what string) string {
	switch n := len(names); {
	case n == 0:
		return "no " + what
	case n <= 4 && (what == "node" || n == 1):
		return strings.Join(names, ", ")
	default:
		return fmt.Sprintf("%d %ss", n, what)
	}
}

func shard(number uint64) string {
	if number == 0 {
		return "the meta shard"
	}
	return fmt.Sprintf("shard %d", number)
}

func spread(of []time.Duration) string {
	least, most := short(slices.Min(of)), short(slices.Max(of))
	if least == most {
		return least
	}
	return least + " to " + most
}

// natural compares names so that n9 comes before n10.
func natural(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b)) }

func trim(text, end, instead string) string {
	if rest, is := strings.CutSuffix(text, end); is {
		return rest + instead
	}
	return text
}

// short formats a duration for people.
func short(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Round(time.Millisecond).Milliseconds())
	case d < time.Minute:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < time.Hour:
		return trim(fmt.Sprintf("%dm%ds", int(d.Minutes()), int(d.Seconds())%60), "m0s", "m")
	default:
		return trim(fmt.Sprintf("%dh%dm", int(d.Hours()), int(d.Minutes())%60), "h0m", "h")
	}
}
