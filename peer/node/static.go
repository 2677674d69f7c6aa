package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/sleep"
	"shoal/runtime/capacity"
	"shoal/runtime/plan"
	"shoal/runtime/pods"
)

// staticPods runs the pods of a directory of this host, without asking anybody. Each has a mirror in the API, where users see it: a pod that nobody
// runs and that has the status of the one that it shows.
// https://kubernetes.io/docs/tasks/configure-pod-container/static-pod/
type staticPods struct {
	node     string
	client   *client
	bindings *bindings // have the mirrors
	agent    *pods.Agent
	ledger   *capacity.Ledger
	standing *standing // what ended with the host stays as it is
	log      *slog.Logger

	known chan struct{} // closed when it is known what should run
	poked signal

	mu      sync.Mutex
	told    bool
	want    podsByName
	running podsByName // those that the agent has; one that was changed is another, which follows when the former has ended
}

type podsByName map[types.NamespacedName]*corev1.Pod

func nameOf(pod *corev1.Pod) types.NamespacedName {
	return types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}
}

// newStaticPods completes them: it is not known yet what should run.
func newStaticPods(s *staticPods) *staticPods {
	s.known, s.poked, s.running = make(chan struct{}), newSignal(), podsByName{}
	return s
}

// take says which pods should run here.
func (s *staticPods) take(all []*corev1.Pod) {
	want := podsByName{}
	for _, pod := range all {
		want[nameOf(pod)] = pod
	}
	s.mu.Lock()
	s.want, s.told = want, true
	s.mu.Unlock()
	s.poked.give()
}

// mirrored is told that the bindings have a mirror as it is stored now, or that it is gone. Another one than before has no status yet.
func (s *staticPods) mirrored(mirror *corev1.Pod, another bool) {
	s.mu.Lock()
	shown := s.running[nameOf(mirror)]
	s.mu.Unlock()
	if another && shown != nil {
		s.agent.ReportAgain(shown)
	}
	s.poked.give()
}

// all lists what runs, in no particular order.
func (s *staticPods) all() []*corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.running))
}

const (
	endPause       = 200 * time.Millisecond // between two looks whether a pod has ended that others wait for
	mirrorRetry    = time.Second
	mirrorRetryMax = time.Minute
)

// Run keeps pods and mirrors as the directory says, until ctx ends.
func (s *staticPods) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.agent.Adopted():
	}
	s.mu.Lock()
	for _, pod := range s.agent.Pods() {
		if plan.IsStatic(pod) {
			s.running[nameOf(pod)] = pod
		}
	}
	s.mu.Unlock()
	retry, said := sleep.Backoff{First: mirrorRetry, Max: mirrorRetryMax}, ""
	for {
		var wait <-chan time.Time
		ending := s.bring()
		switch err := s.reflect(ctx); {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			if err.Error() != said {
				said = err.Error()
				s.log.Warn("static pods run, but the API does not show them all; trying again", "error", err)
			}
			wait = time.After(retry.Next())
		default:
			retry.Reset()
			said = ""
		}
		if ending {
			wait = time.After(endPause)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.poked:
		case <-wait:
		}
	}
}

// bring ends and starts pods as the directory says. It reports whether one that is to go has not ended yet.
func (s *staticPods) bring() (ending bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.told {
		return false
	}
	for name, pod := range s.running {
		if want := s.want[name]; want != nil && want.UID == pod.UID {
			continue
		}
		if _, err := s.agent.Pod(pod.Namespace, pod.Name, pod.UID); err == nil {
			ending = true
		} else {
			s.ledger.Remove(pod.UID)
			delete(s.running, name)
		}
		s.agent.Remove(pod.UID) // after the ledger: it has pods that wait to grow ask at once
	}
	for name, pod := range s.want {
		if s.running[name] == nil {
			s.running[name] = pod
			s.ledger.Upsert(pod)
			s.agent.Upsert(pod)
		}
	}
	select {
	case <-s.known:
	default:
		close(s.known)
	}
	return ending
}

// reflect makes and deletes mirrors.
func (s *staticPods) reflect(ctx context.Context) error {
	s.mu.Lock()
	told := s.told && !s.standing.closing.Load()
	missing, wrong := planMirrors(s.running, s.bindings.allMirrors())
	s.mu.Unlock()
	if !told || len(missing)+len(wrong) == 0 {
		return nil
	}
	api, err := s.client.api()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var failed []error
	for _, mirror := range wrong {
		now := int64(0)
		err := api.CoreV1().Pods(mirror.Namespace).Delete(ctx, mirror.Name,
			metav1.DeleteOptions{GracePeriodSeconds: &now, Preconditions: &metav1.Preconditions{UID: &mirror.UID}})
		if !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			failed = append(failed, err)
		}
	}
	for _, pod := range missing {
		failed = append(failed, s.create(ctx, api, pod))
	}
	return errors.Join(failed...)
}

// create makes a pod's mirror. It goes with the node.
func (s *staticPods) create(ctx context.Context, api kubernetes.Interface, pod *corev1.Pod) error {
	node, err := s.client.node(ctx, s.node)
	if err != nil {
		return err
	}
	controls := true
	mirror := &corev1.Pod{ObjectMeta: *pod.ObjectMeta.DeepCopy(), Spec: *pod.Spec.DeepCopy()}
	mirror.UID, mirror.Annotations[corev1.MirrorPodAnnotationKey] = "", string(pod.UID)
	mirror.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID, Controller: &controls}}
	_, err = api.CoreV1().Pods(pod.Namespace).Create(ctx, mirror, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil // the feed brings it, or that it is another one
	}
	return err
}

// planMirrors finds the static pods that the API does not show, and mirrors that show none: of a pod that is not there any more or was another one,
// of one that had ended with the host, and those that somebody has deleted, which are then made again. The latter go first.
func planMirrors(running, mirrors podsByName) (missing, wrong []*corev1.Pod) {
	for name, mirror := range mirrors {
		shown := running[name]
		if shown == nil || mirror.Annotations[corev1.MirrorPodAnnotationKey] != string(shown.UID) || mirror.DeletionTimestamp != nil ||
			plan.EndedWithHost(mirror) {
			wrong = append(wrong, mirror)
		}
	}
	for name, pod := range running {
		if mirrors[name] == nil {
			missing = append(missing, pod)
		}
	}
	byName := func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	}
	slices.SortFunc(missing, byName)
	slices.SortFunc(wrong, byName)
	return missing, wrong
}
