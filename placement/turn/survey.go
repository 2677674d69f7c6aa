package turn

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/placement"
	"shoal/placement/schedule"
)

// maxSurvey bounds the nodes that are asked in one turn whom a pod could displace there.
const maxSurvey = 256

// budgetsRef stands for the waiting pods that could not be decided about without the disruption budgets of other shards.
var budgetsRef = placement.Ref{Kind: placement.KindPod}

// survey holds back decisions to displace pods until this leader knows whom it could displace anywhere. What other shards' pods a node runs it
// knows from when it has asked last, if it ever has, and the least important pods of the cluster may be on any of them. What was said a second
// before the pod first needed it will do.
func (l *Leader) survey(t *Turn, now time.Time) {
	var latest time.Time
	for _, d := range t.decisions {
		key := keyOf(d.Pod)
		if !displacesMore(d) {
			delete(l.displacing, key)
			continue
		}
		if _, known := l.displacing[key]; !known {
			l.displacing[key] = now.Add(-refreshUsage)
		}
		if since := l.displacing[key]; since.After(latest) {
			latest = since
		}
	}
	if latest.IsZero() {
		return
	}
	unheard := l.unheardSince(latest)
	for _, d := range t.decisions {
		since, displaces := l.displacing[keyOf(d.Pod)]
		if !displaces {
			continue
		}
		if len(unheard) > 0 && l.heard[unheard[0]].Before(since) {
			t.held[d.Pod.UID] = now
		}
		if len(l.reports)+len(unheard) > 0 && l.budgetsAt.Before(since) {
			t.work.Budgets = true
			if len(l.reports) > 0 {
				t.held[d.Pod.UID] = now.Add(RetryReservation) // LearnBudgets may come before
			}
		}
	}
	t.holdGangs()
	t.refresh = append(t.refresh, unheard[:min(len(unheard), maxSurvey)]...)
}

// displacesMore reports whether a decision wants pods to go that are not on their way yet.
func displacesMore(d schedule.Decision) bool {
	return d.Preempt != nil && slices.ContainsFunc(d.Preempt.Victims, func(victim *corev1.Pod) bool { return victim.DeletionTimestamp == nil })
}

// unheardSince are the nodes that have neither said what they run since a moment nor left the question unanswered, the longest unheard first.
func (l *Leader) unheardSince(since time.Time) []string {
	var names []string
	for _, node := range l.view.Slots() {
		// Who is lost would only be waited for.
		if l.heard[node.Name].Before(since) && !node.Lost() {
			names = append(names, node.Name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(l.heard[a].Compare(l.heard[b]), cmp.Compare(a, b)) })
	return names
}

// LearnBudgets takes in the disruption budgets of all shards, as they were read at a moment or later, or that they could not be read: then
// every labelled pod of another shard is taken for protected. It answers Work.Budgets, between two turns.
func (l *Leader) LearnBudgets(all []*policyv1.PodDisruptionBudget, known bool, at time.Time) {
	l.view.LearnOthersBudgets(all, known)
	l.budgetsAt = at
	if len(l.displacing) > 0 {
		l.due.add(budgetsRef, time.Time{})
	}
}

// keepRoom has nodes keep the room that others are leaving for a pod: leaders of other shards do not know for whom it is made, and whoever
// replaces the pods that have to go would take it.
func (t *Turn) keepRoom(now time.Time, on func(node string) *Request) {
	l, kept := t.leader, map[types.UID]time.Time{}
	keep := func(node string, pod *corev1.Pod) {
		if at, asked := l.keptAt[pod.UID]; asked && now.Sub(at) < refreshUsage {
			kept[pod.UID] = at
			return
		}
		kept[pod.UID] = now
		request := on(node)
		request.Keep = append(request.Keep, pod)
	}
	elsewhere := map[types.UID]bool{}
	for _, d := range t.decisions {
		displaces := d.Preempt != nil && t.held[d.Pod.UID].IsZero()
		elsewhere[d.Pod.UID] = d.Node != "" || d.Withdraw || displaces
		if displaces {
			keep(d.Preempt.Node, d.Pod)
		}
	}
	l.view.EachNominated(func(n *placement.Node, p *placement.Pod) {
		if !elsewhere[p.Object.UID] {
			keep(n.Name, p.Object)
		}
	})
	l.keptAt = kept
	for i := range t.work.Reserve {
		slices.SortFunc(t.work.Reserve[i].Keep, func(a, b *corev1.Pod) int { return strings.Compare(string(a.UID), string(b.UID)) })
	}
}

// surprises reports whether a node has refused a pod for which it has room by its own report, beside those that it has just taken.
func (t *Turn) surprises(name string) bool {
	node, known := t.leader.view.Node(name)
	if !known {
		return true
	}
	given := node.Requested
	asked := t.reservations()
	for _, d := range asked {
		if d.Node == name && !t.refused[d.Pod.UID] {
			given = given.Plus(placement.Requests(d.Pod))
		}
	}
	return slices.ContainsFunc(asked, func(d schedule.Decision) bool {
		return d.Node == name && t.refused[d.Pod.UID] && schedule.HasRoom(node, given, d.Pod)
	})
}
