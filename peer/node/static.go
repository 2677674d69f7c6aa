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

// staticPods runs the pods defined in a directory of this host, independently of the API. Each has a mirror pod in the API, which no node
// runs and which shows users the static pod's status.
//
// See https://kubernetes.io/docs/tasks/configure-pod-container/static-pod/.
type staticPods struct {
	node     string
	client   *client
	bindings *bindings // holds the mirror pods
	agent    *pods.Agent
	ledger   *capacity.Ledger
	standing *standing // during a host shutdown, mirror pods are left unchanged
	log      *slog.Logger

	known chan struct{} // closed once the desired pods are known
	poked signal

	mu      sync.Mutex
	told    bool
	want    podsByName
	running podsByName // given to the agent; a changed pod is a new pod, and starts when the old one has stopped
}

type podsByName map[types.NamespacedName]*corev1.Pod

func nameOf(pod *corev1.Pod) types.NamespacedName {
	return types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}
}

// newStaticPods initializes the remaining fields of s. The desired pods are unknown until take is called.
func newStaticPods(s *staticPods) *staticPods {
	s.known, s.poked, s.running = make(chan struct{}), newSignal(), podsByName{}
	return s
}

// take sets the desired static pods.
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

// mirrored is called after a mirror pod has changed or was deleted. another means that the mirror is new, and so needs the pod's status.
func (s *staticPods) mirrored(mirror *corev1.Pod, another bool) {
	s.mu.Lock()
	shown := s.running[nameOf(mirror)]
	s.mu.Unlock()
	if another && shown != nil {
		s.agent.ReportAgain(shown)
	}
	s.poked.give()
}

// all returns the running static pods, in no particular order.
func (s *staticPods) all() []*corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.running))
}

const (
	endPause       = 200 * time.Millisecond // how often to check whether a removed pod has stopped
	mirrorRetry    = time.Second
	mirrorRetryMax = time.Minute
)

// Run reconciles the static pods and their mirrors with the desired pods, until ctx is done.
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

// bring stops and starts pods to match the desired ones. It reports whether a removed pod is still terminating.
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
		s.agent.Remove(pod.UID) // after the ledger, because Remove makes pods with a pending resize retry at once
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

// reflect creates and deletes mirror pods.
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

// create creates a static pod's mirror, which is owned by the Node.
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
		return nil // the feed will deliver the existing mirror, which is replaced if it is wrong
	}
	return err
}

// planMirrors returns the static pods that have no mirror, and the mirrors to delete: those of a removed or changed pod, those of a pod
// that stopped with the host, and those that a user has begun to delete. A mirror is re-created only after the old one is gone.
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
