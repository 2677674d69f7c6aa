package console

import (
	"context"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/consensus/store"
	"shoal/internal/rules/exits"
	"shoal/peer/diagnose"
	"shoal/peer/diagnose/answer"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
	"shoal/placement"
	"shoal/runtime/stats"
)

// explain finds the subject of the request, an object or a URL, and explains it.
func (q *question) explain() (e *diagnose.Explanation, pod *corev1.Pod, seen, whole *diagnose.Snapshot, err error) {
	rollout := q.query.Has(answer.RolloutParameter)
	if !rollout { // a wait asks again soon
		q.backends.expire() // the user may have seen a 502 since the last report
	}
	if q.about.Kind != diagnose.KindURL {
		seen, whole, err = q.having(func(seen *diagnose.Snapshot) bool {
			seen, _ = q.withConditions(seen)
			if rollout {
				seen = seen.WithoutOutdatedPods()
			}
			e, pod = seen.Explain(q.about)
			return e != nil
		})
		return e, pod, seen, whole, err
	}
	address, err := answer.ParseURL(q.query.Get("url"))
	if err != nil {
		return nil, nil, nil, nil, apierrors.NewBadRequest(err.Error())
	}
	if seen, whole, err = q.snapshots(); err == nil {
		seen, _ = q.withConditions(seen)
		e, pod = seen.ExplainURL(address, q.about.Namespace)
	}
	return e, pod, seen, whole, err
}

func (q *question) explanation() (any, error) {
	e, pod, seen, whole, err := q.explain()
	if err != nil {
		return nil, err
	}
	if e.Severity == diagnose.Well && !q.query.Has(answer.RolloutParameter) {
		e.Notes = q.notesOn(seen.SeparationsBehind(e), seen.Historical)
	}
	switch {
	case pod == nil || e.Fix.Kind == "PersistentVolumeClaim" || e.Fix.Kind == "StorageClass": // no node would help
	case pod.Spec.NodeName == "" && placement.Active(pod) && !exits.IsTombstone(pod):
		var most stats.Minute
		if !seen.Historical && q.mayMeasure("pods", pod.Namespace) {
			most = q.day(seen, whole, e.Workload).Most
		}
		seen.Placing(e, pod, whole, most)
	case pod.Spec.NodeName != "" && (seen.Historical || q.query.Has("replay")):
		if err := q.replay(seen, e, pod); err != nil {
			e.Choice = fmt.Sprintf("Scheduled to %s. The decision cannot be replayed: %v.", pod.Spec.NodeName, err)
		}
	}
	return e, nil
}

// replay finds the change that bound a pod to its node, and runs the scheduler on the state just before it.
func (q *question) replay(seen *diagnose.Snapshot, e *diagnose.Explanation, pod *corev1.Pod) error {
	// Timestamps in objects are whole seconds, and come from other clocks.
	const slack = 5 * time.Second
	from, until := pod.CreationTimestamp.Time, seen.At
	if c := placement.PodCondition(pod, corev1.PodScheduled); c != nil && c.LastTransitionTime.Add(slack).Before(until) {
		until = c.LastTransitionTime.Add(slack)
	}
	key := feed.Pods + pod.Namespace + "/" + pod.Name
	scope := history.Scope{Prefixes: []string{key}, Namespace: pod.Namespace}
	changes, whole := q.History.Changes(q.ctx, scope, store.At(from.Add(-slack)), history.End(until), false)
	unbound := false
	for _, c := range changes {
		o, _ := feed.Decode(c.Value, c.Revision)
		version, is := o.(*corev1.Pod)
		if !is || version.UID != pod.UID {
			continue
		}
		if version.Spec.NodeName == "" {
			unbound = true
			continue
		}
		if !unbound && !c.Created {
			break
		}
		then, err := q.past.snapshot(q.ctx, q.History, "", c.Revision-1)
		if err == nil {
			seen.Replay(e, version, then)
		}
		return err
	}
	return history.Unknown{At: from, Next: whole.Time()}
}

const (
	dayTimeout = time.Second
	// allAsked is the size of a cluster up to which every node is queried for usage history, including nodes on which a workload has no
	// pod any more.
	allAsked = 16
	// maxPoints limits the points of a curve. Each point covers as many minutes as necessary.
	maxPoints = 288
)

// day returns the resource usage of a pod or workload over the last day, from the nodes that respond.
func (q *question) day(seen, whole *diagnose.Snapshot, of diagnose.Ref) (sum stats.Curve) {
	uids, nodes, _ := seen.Measured(of)
	if all := whole.NodeNames(); len(all) <= allAsked && len(uids) > 1 {
		nodes = all
	}
	ctx, cancel := context.WithTimeout(q.ctx, dayTimeout)
	defer cancel()
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, node := range nodes {
		asking.Go(func() {
			if curve, err := q.Nodes.Day(ctx, node, uids); err == nil {
				mu.Lock()
				defer mu.Unlock()
				sum.Add(curve)
			}
		})
	}
	asking.Wait()
	return sum
}

// Curves are the resource usage of a pod or of a workload's pods.
type Curves struct {
	// From is the second of the first point, and Step the seconds between two.
	From int64 `json:"from"`
	Step int64 `json:"step"`
	// Points are the maxima of their intervals: cores, bytes of memory, and bytes per second of disk and network
	// I/O.
	Points []stats.Minute `json:"points"`
	// Requests and Limits are the current totals, in cores and bytes of memory. 0 means none.
	Requests [2]float64 `json:"requests"`
	Limits   [2]float64 `json:"limits"`
}

func (q *question) curves() (any, error) {
	seen, whole, err := q.found()
	if err != nil {
		return nil, err
	}
	if !q.mayMeasure("pods", q.about.Namespace) {
		return nil, q.forbidden("curves", fmt.Sprintf("list pods.metrics.k8s.io in the namespace %q", q.about.Namespace))
	}
	day := q.day(seen, whole, q.about)
	each := max(1, (len(day.Minutes)+maxPoints-1)/maxPoints)
	out := Curves{From: day.First * 60, Step: int64(each) * 60, Points: make([]stats.Minute, (len(day.Minutes)+each-1)/each)}
	out.Requests, out.Limits = seen.Bounds(q.about)
	for at, minute := range day.Minutes {
		for i := range minute {
			out.Points[at/each][i] = max(out.Points[at/each][i], minute[i])
		}
	}
	return out, nil
}
