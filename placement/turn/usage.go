package turn

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
	"shoal/placement/schedule"
)

const (
	// refreshUsage is how old a node's report may be while pods wait for room.
	refreshUsage = time.Second
	// maxUnanswered is how often in a row a node may leave reservations unanswered.
	maxUnanswered = 2
	// maxSurprises is how often in a row a node may refuse pods for which it seems to have room, before those for which others had to leave it
	// look elsewhere. Once is usual: the leader may have seen before the node that they are gone.
	maxSurprises = 3
	// maxRefresh bounds the nodes that are asked for a report, and nothing else, in one turn.
	maxRefresh = 64
)

// usageRef stands for old reports among the questions.
var usageRef = placement.Ref{Kind: "Usage"}

// report is what a node has said last of pods of other shards.
type report struct {
	usage placement.NodeUsage
	at    time.Time
}

// Why a node is avoided, as FailedScheduling says it of a node that has room by its report.
const (
	reasonRefused = "node(s) recently refused a reservation"
	reasonSilent  = "node(s) did not respond to a reservation"
)

// request asks the chosen nodes for room, and those for a report whose last one is old.
func (t *Turn) request(now time.Time) {
	at := map[string]int{} // in t.work.Reserve
	of := func(name string) *Request {
		i, known := at[name]
		if !known {
			node, _ := t.leader.view.Node(name)
			i = len(t.work.Reserve)
			at[name], t.work.Reserve = i, append(t.work.Reserve, Request{Node: node.Object})
		}
		return &t.work.Reserve[i]
	}
	for _, decision := range t.reservations() {
		if decision.Node != "" {
			request := of(decision.Node)
			request.Pods = append(request.Pods, decision.Pod)
			request.claim(&decision)
		}
	}
	for _, name := range t.refresh {
		of(name)
	}
	t.keepRoom(now, of)
	t.askForMove(of)
	t.releaseStandIns(now, of)
	t.open += len(t.work.Reserve)
}

// chooseRefresh picks the nodes with the oldest reports of foreign pods, as long as some pod waits.
func (l *Leader) chooseRefresh(t *Turn, now time.Time) {
	if len(l.reports)+len(l.keptAt) == 0 || !l.view.AnyPending() {
		return
	}
	t.refresh = l.oldReports(now)
	l.recheck(usageRef, now.Add(refreshUsage))
}

// oldReports returns the nodes whose reports of foreign pods are outdated, the oldest first and at most maxRefresh.
func (l *Leader) oldReports(now time.Time) []string {
	var old []string
	for name, r := range l.reports {
		// Who is lost would only be waited for.
		if node, known := l.view.Node(name); known && !node.Lost() && now.Sub(r.at) >= refreshUsage {
			old = append(old, name)
		}
	}
	slices.SortFunc(old, func(a, b string) int {
		return cmp.Or(l.reports[a].at.Compare(l.reports[b].at), cmp.Compare(a, b))
	})
	return old[:min(len(old), maxRefresh)]
}

// Answered takes in what a node has said at now: what it has given to pods of other shards, and which of the pods it refused.
func (t *Turn) Answered(usage placement.NodeUsage, refused []types.UID, now time.Time) {
	t.open--
	l := t.leader
	delete(l.unanswered, usage.Node)
	l.heard[usage.Node] = now
	l.view.SetUsage(usage)
	if usage.Granted.Pods > 0 {
		l.reports[usage.Node] = report{usage, now}
	} else {
		delete(l.reports, usage.Node)
	}
	if len(refused) == 0 {
		if t.tookAll(usage.Node) {
			delete(l.surprises, usage.Node)
		}
		return
	}
	for _, uid := range refused {
		t.refused[uid] = true
	}
	if t.surprises(usage.Node) {
		l.surprises[usage.Node]++
		l.avoid(usage.Node, reasonRefused, l.surprises[usage.Node] < maxSurprises, now)
	}
}

// tookAll reports whether a node was asked for room in this turn and has refused none.
func (t *Turn) tookAll(node string) bool {
	asked := t.reservations()
	return slices.ContainsFunc(asked, func(d schedule.Decision) bool { return d.Node == node }) &&
		(len(t.refused) == 0 || !slices.ContainsFunc(asked, func(d schedule.Decision) bool { return d.Node == node && t.refused[d.Pod.UID] }))
}

// avoid keeps pods from a node for a while.
func (l *Leader) avoid(node, why string, relents bool, now time.Time) {
	l.avoided[node] = now.Add(AvoidRefusing)
	l.view.Avoid(node, why, relents)
}

// Silent takes in that a node has not answered at now; its pods wait. A message may be lost, and a node that is lost altogether is soon known
// to be. But one that lives and never answers, whose peer is of another version or broken, must not keep pods from nodes that have room: when
// it does not answer reservations twice in a row, it is avoided as if it had refused them.
func (t *Turn) Silent(node string, now time.Time) {
	t.open--
	l := t.leader
	l.heard[node] = now
	if r, known := l.reports[node]; known {
		l.reports[node] = report{r.usage, now} // it is asked again in its turn
	}
	if t.move != nil && t.move.To == node {
		t.refused[standIn(t.move).UID] = true
	}
	asked := false
	for _, decision := range t.reservations() {
		if decision.Node == node {
			t.refused[decision.Pod.UID], asked = true, true
		}
	}
	if !asked {
		return
	}
	if l.unanswered[node]++; l.unanswered[node] >= maxUnanswered {
		l.avoid(node, reasonSilent, false, now)
	}
}

// forgive lets pods go to nodes again that were avoided long enough.
func (l *Leader) forgive(now time.Time) {
	for name, until := range l.avoided {
		if !until.After(now) {
			delete(l.avoided, name)
			l.view.AvoidNoMore(name)
		}
	}
}
