package evacuate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/evacuation"
	"shoal/internal/sleep"
	"shoal/placement"
)

const (
	// successorGrace is how long a successor may be missing or unschedulable. It stays missing under a quota.
	successorGrace = 10 * time.Second
	// surgeMargin lets a surge outlast its timeout, also by the clock of another host.
	surgeMargin = 2 * time.Minute
)

// surge is a ReplicaSet whose pods on the node get successors in advance.
type surge struct {
	set                 types.UID
	namespace, workload string
	pods                []*corev1.Pod
	// ready is how many ready pods the set had, and keeps.
	ready int
	// hopeful is when the set last had all its successors scheduled.
	hopeful time.Time
	// done says that the pods were evicted, and stuck why they will not be.
	done  bool
	stuck string
}

// surgeState is what a snapshot says about a surge.
type surgeState struct {
	// left are the pods that were not evicted yet, of which the set can spare so many.
	left  []*corev1.Pod
	spare int
	// obstacle says why a successor does not start.
	obstacle string
}

func (g *surge) stateIn(s *Snapshot, now time.Time) (state surgeState) {
	set := s.Controllers[g.set]
	var others, serving int
	for i := range s.Pods {
		pod := &s.Pods[i]
		if owner := metav1.GetControllerOfNoCopy(pod); owner == nil || owner.UID != g.set || !placement.Active(pod) {
			continue
		}
		if slices.ContainsFunc(g.pods, func(old *corev1.Pod) bool { return old.UID == pod.UID }) {
			state.left = append(state.left, pod)
			serving++
			continue
		}
		if evacuation.SurgesUntil(pod).After(now) {
			continue // another node is being emptied too
		}
		others++
		if available, _ := placement.Available(pod, set.MinReadySeconds, now); available {
			serving++
		}
		state.obstacle = cmp.Or(state.obstacle, whyUnschedulable(pod))
	}
	if others < set.Replicas { // a set runs its replicas beside all pods that surge
		state.obstacle = cmp.Or(state.obstacle, "no successor was created")
	}
	state.spare = max(0, min(len(state.left), serving-min(g.ready, set.Replicas)))
	return state
}

// ReplaceStateless evicts those of the pods that may run twice, each when its successor is ready. It leaves the others to the caller, and also
// those whose successor does not become ready in time.
func (m Pods) ReplaceStateless(ctx context.Context, pods []*corev1.Pod) error {
	surges, err := m.replace(ctx, pods)
	for _, g := range surges {
		if !g.done && ctx.Err() == nil {
			m.say("%s stops before its successor is ready: %s", g.workload, cmp.Or(g.stuck, "that takes too long"))
		}
	}
	if errors.Is(err, sleep.ErrTimeout) {
		return nil
	}
	return err
}

// replace returns a surge for each ReplicaSet. Unless there is an error, each is done or stuck.
func (m Pods) replace(ctx context.Context, pods []*corev1.Pod) (surges []*surge, err error) {
	defer func() {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		for _, g := range surges {
			if !g.done {
				_ = m.annotate(cleanup, g.pods, time.Time{}) // otherwise the annotations expire
			}
		}
	}()
	if err := m.await(ctx, func() (string, error) {
		found, err := m.findSurges(ctx, pods)
		surges = found
		return retry(err)
	}); err != nil {
		return nil, err
	}
	for _, g := range surges {
		m.say("%s: starting a successor on another node", g.workload)
		if err := m.await(ctx, func() (string, error) { return retry(m.annotate(ctx, g.pods, time.Now().Add(m.Timeout+surgeMargin))) }); err != nil {
			return surges, err
		}
		g.hopeful = time.Now()
	}
	return surges, m.await(ctx, func() (reason string, _ error) {
		snapshots := map[string]*Snapshot{}
		for _, g := range surges {
			if g.done || g.stuck != "" {
				continue
			}
			if snapshots[g.namespace] == nil {
				s, err := ReadWorkloads(ctx, m.Client, g.namespace)
				if err != nil {
					return retry(err)
				}
				snapshots[g.namespace] = s
			}
			reason = cmp.Or(reason, m.advance(ctx, g, snapshots[g.namespace]))
		}
		return reason, nil
	})
}

func (m Pods) findSurges(ctx context.Context, pods []*corev1.Pod) ([]*surge, error) {
	snapshots := map[string]*Snapshot{}
	surges := map[types.UID]*surge{}
	for _, pod := range pods {
		owner := metav1.GetControllerOfNoCopy(pod)
		if owner == nil || owner.Kind != placement.KindReplicaSet {
			continue
		}
		s := snapshots[pod.Namespace]
		if s == nil {
			var err error
			if s, err = ReadWorkloads(ctx, m.Client, pod.Namespace); err != nil {
				return nil, err
			}
			snapshots[pod.Namespace] = s
		}
		if !s.maySurge(pod) {
			continue
		}
		if surges[owner.UID] == nil {
			g := &surge{set: owner.UID, namespace: pod.Namespace, workload: s.controllerOf(pod).Workload}
			g.ready = s.progressOf(g.workload).ready
			surges[owner.UID] = g
		}
		surges[owner.UID].pods = append(surges[owner.UID].pods, pod)
	}
	return slices.SortedFunc(maps.Values(surges), func(a, b *surge) int { return cmp.Compare(a.workload, b.workload) }), nil
}

// advance evicts the pods that a set can spare, and returns what the surge still waits for.
func (m Pods) advance(ctx context.Context, g *surge, s *Snapshot) (reason string) {
	state := g.stateIn(s, time.Now())
	for _, pod := range state.left[:state.spare] {
		if held, err := Evict(ctx, m.Client, pod); err != nil {
			return err.Error()
		} else if held != "" {
			return held
		}
	}
	switch {
	case len(state.left) == 0:
		g.done = true
		return ""
	case state.obstacle == "" || state.spare > 0:
		g.hopeful = time.Now()
	case time.Since(g.hopeful) > successorGrace:
		g.stuck = state.obstacle
		return ""
	}
	return fmt.Sprintf("the successor of %s is not ready", g.workload)
}

// annotate asks for successors until a time. The zero time withdraws the request.
func (m Pods) annotate(ctx context.Context, pods []*corev1.Pod, until time.Time) error {
	for _, pod := range pods {
		var value *string
		if !until.IsZero() {
			value = new(evacuation.SurgeValue(pod, until))
		}
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]*string{evacuation.Surge: value}}})
		if err == nil {
			_, err = m.Client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		}
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	return nil
}
