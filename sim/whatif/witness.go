package whatif

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/hostdata"
	"shoal/placement"
	"shoal/sim/model"
)

// leastQuiet is longer than any of the cluster's own delays.
const leastQuiet = deadlines.Replace + 5*time.Second

// observer follows the events of one run.
type observer struct {
	*cluster
	fault   model.Fault
	targets []string
	// The run continues at least to until, and then for as long as the last event is less than quiet ago.
	until, quiet, last time.Duration

	workloads map[string]*service
	shards    map[uint64]*service
	readyAt   map[types.UID]time.Duration
	brake     string
}

// service is a workload or shard, which is available while at least one of its parts is.
type service struct {
	parts       map[string]string // the node of each part, by UID
	since, down time.Duration
}

func (s *service) lose(part string, at time.Duration) {
	if _, had := s.parts[part]; had {
		delete(s.parts, part)
		s.since = at
	}
}

func (s *service) gain(part, node string, at time.Duration) {
	if len(s.parts) == 0 && s.since > 0 {
		s.down += at - s.since
	}
	s.parts[part] = node
}

// outage returns the service's downtime, or false if it was never down.
func (s *service) outage(name string) (Outage, bool) {
	if len(s.parts) == 0 && s.since > 0 {
		return Outage{Name: name, Lasting: true}, true
	}
	return Outage{Name: name, For: seconds(s.down)}, s.down > 0
}

func seconds(d time.Duration) float64 { return math.Ceil(d.Seconds()*10) / 10 }

// workloadOf returns the name of a pod's workload, or "" for a DaemonSet, static or Job pod.
func workloadOf(pod *corev1.Pod) string {
	owner := cmp.Or(metav1.GetControllerOfNoCopy(pod), &metav1.OwnerReference{Name: pod.Name})
	if owner.Kind == placement.KindDaemonSet || owner.Kind == placement.KindNode || owner.Kind == placement.KindJob {
		return ""
	}
	return pod.Namespace + "/" + strings.TrimSuffix(owner.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
}

func newObserver(c *cluster, fault model.Fault, targets []string) *observer {
	w := &observer{
		cluster: c, fault: fault, targets: targets, until: fault.At, quiet: leastQuiet,
		workloads: map[string]*service{}, shards: map[uint64]*service{}, readyAt: map[types.UID]time.Duration{},
	}
	if fault.Kind == model.Upgrade {
		w.until += time.Duration(len(c.nodes)) * (restartTime + 3*time.Second)
	}
	for _, pod := range c.pods {
		if name := workloadOf(pod); name != "" && placement.Active(pod) && placement.Ready(pod) {
			w.workloads[name] = cmp.Or(w.workloads[name], &service{parts: map[string]string{}})
			w.workloads[name].gain(string(pod.UID), pod.Spec.NodeName, 0)
		}
		if took, known := model.StartOf(pod); known {
			w.quiet = max(w.quiet, leastQuiet+took)
		}
		if !slices.Contains(targets, pod.Spec.NodeName) {
			continue
		}
		for _, t := range pod.Spec.Tolerations {
			if t.TolerationSeconds != nil && fault.Kind == model.Crash {
				stays := max(time.Duration(min(*t.TolerationSeconds, int64(longest/time.Second)))*time.Second, c.live.EvictAfter)
				if !fencing.IsReplica(pod) { // regardless of the toleration that version 0.3 stored
					stays = max(stays, deadlines.LongToleration)
				}
				w.until = max(w.until, fault.At+min(stays, longest/2))
			}
		}
	}
	return w
}

func (w *observer) enough(now time.Duration) bool { return now > max(w.until, w.last)+w.quiet }

// Sample implements model.Observer.
func (*observer) Sample(model.Sample) {}

// Event implements model.Observer.
func (w *observer) Event(e model.Event) {
	w.last = e.At
	switch e.Kind {
	case model.EventFault:
		for _, s := range w.workloads {
			for uid, node := range s.parts {
				if e.Fault.Kind == model.Crash && slices.Contains(w.targets, node) { // down at once, before the cluster notices
					s.lose(uid, e.At)
				}
			}
		}
	case model.EventPodDown:
		if s := w.workloads[workloadOf(e.Object)]; s != nil {
			s.lose(string(e.Object.UID), e.At)
		}
	case model.EventPodReady:
		if w.missingImage(e.Object, e.Node) != "" { // the model has no images, and would start the pod
			return
		}
		w.readyAt[e.Object.UID] = e.At
		if w.workloads[workloadOf(e.Object)] != nil {
			w.workloads[workloadOf(e.Object)].gain(string(e.Object.UID), e.Node, e.At)
		}
	case model.EventLeads:
		w.shards[e.Shard] = cmp.Or(w.shards[e.Shard], &service{parts: map[string]string{}})
		w.shards[e.Shard].gain("leader", e.Node, e.At)
	case model.EventLeaderless:
		w.shards[e.Shard].lose("leader", e.At)
	case model.EventBraked:
		w.brake = e.Text
	}
}

// forecast compares the pods at the end with those at the beginning.
func (w *observer) forecast(end []*corev1.Pod) *Forecast {
	f := &Forecast{Moves: []Move{}, Homeless: []Fate{}, Stuck: []Fate{}, Down: []Outage{}, Shards: []Outage{}}
	for name, s := range w.workloads {
		if outage, was := s.outage(name); was {
			f.Down = append(f.Down, outage)
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(w.shards)) {
		if outage, was := w.shards[shard].outage(fmt.Sprint("shard ", shard)); was {
			f.Shards = append(f.Shards, outage)
		}
	}
	for _, o := range w.live.Objects {
		if namespace, is := o.(*corev1.Namespace); is && w.isStopped(namespace.Name, f) {
			f.StoppedNamespaces = append(f.StoppedNamespaces, namespace.Name)
		}
	}
	slices.Sort(f.StoppedNamespaces)
	old, left := map[types.UID]bool{}, map[types.UID]bool{}
	for _, pod := range w.pods {
		old[pod.UID] = true
	}
	made := map[string][]*corev1.Pod{}
	for _, pod := range end {
		left[pod.UID] = placement.Active(pod)
		if left[pod.UID] && !old[pod.UID] {
			made[replacementKey(pod)] = append(made[replacementKey(pod)], pod)
		}
	}
	for _, pod := range w.pods {
		owner, name := metav1.GetControllerOfNoCopy(pod), pod.Namespace+"/"+pod.Name
		ofItsNode := owner != nil && (owner.Kind == placement.KindDaemonSet || owner.Kind == placement.KindNode)
		if !placement.Active(pod) || pod.Spec.NodeName == "" || ofItsNode || left[pod.UID] && !slices.Contains(w.targets, pod.Spec.NodeName) {
			continue
		}
		if data := localData(pod); data != "" && !left[pod.UID] {
			f.Lost = append(f.Lost, Fate{name, data})
		} else if data != "" && w.fault.Kind == model.Drain {
			f.Lost = append(f.Lost, Fate{name, data + " once its eviction is allowed"})
		}
		replacements := made[replacementKey(pod)]
		if left[pod.UID] || len(replacements) == 0 {
			f.Stuck = append(f.Stuck, Fate{name, w.whyStuck(pod, left[pod.UID], f)})
			continue
		}
		replacement := replacements[0]
		made[replacementKey(pod)] = replacements[1:]
		if replacement.Spec.NodeName == "" {
			why, _, _ := strings.Cut(cmp.Or(placement.PodCondition(replacement, corev1.PodScheduled), &corev1.PodCondition{}).Message, " preemption:")
			f.Homeless = append(f.Homeless, Fate{name, why})
			continue
		}
		if why := w.missingImage(replacement, replacement.Spec.NodeName); why != "" {
			f.NoImage = append(f.NoImage, Fate{name, why})
			continue
		}
		if why := w.imageWarning(replacement, pod.Spec.NodeName); why != "" {
			f.ImageWarnings = append(f.ImageWarnings, Fate{name, why})
		}
		f.Moves = append(f.Moves, Move{name, pod.Spec.NodeName, replacement.Spec.NodeName, seconds(max(w.readyAt[replacement.UID]-w.fault.At, 0))})
	}
	return f
}

// replacementKey is equal for a pod and its possible replacements.
func replacementKey(pod *corev1.Pod) string {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind != placement.KindStatefulSet {
		return string(owner.UID)
	}
	return pod.Namespace + "/" + pod.Name
}

// isStopped reports whether a namespace's shard, or the meta shard, stays without quorum.
func (w *observer) isStopped(namespace string, f *Forecast) bool {
	return slices.ContainsFunc(f.Shards, func(o Outage) bool {
		return o.Lasting && (o.Name == "shard 0" || o.Name == fmt.Sprint("shard ", w.live.ShardOf[namespace]))
	})
}

func (w *observer) whyStuck(pod *corev1.Pod, left bool, f *Forecast) string {
	switch owner := metav1.GetControllerOfNoCopy(pod); {
	case w.isStopped(pod.Namespace, f):
		return "pods are not rescheduled without quorum"
	case left && w.fault.Kind == model.Drain:
		return "a PodDisruptionBudget blocks the eviction, so the drain does not finish"
	case left && w.brake == "" && w.pinned(pod):
		return "the pod's local volume is on that node"
	case left:
		return cmp.Or(w.brake, "the pod tolerates an unreachable node")
	case owner == nil:
		return "the pod has no controller, so it is deleted permanently"
	default:
		return "its " + owner.Kind + " creates no replacement"
	}
}

// pinned reports whether a pod has a volume that exists only on its node.
func (w *observer) pinned(pod *corev1.Pod) bool {
	return hostdata.Ties(pod) || fencing.Classify(pod, func(name string) (claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) {
		for _, o := range w.live.Objects {
			if c, is := o.(*corev1.PersistentVolumeClaim); is && c.Namespace == pod.Namespace && c.Name == name {
				claim = c
			}
		}
		for _, o := range w.live.Objects {
			if v, is := o.(*corev1.PersistentVolume); is && claim != nil && v.Name == claim.Spec.VolumeName {
				volume = v
			}
		}
		return claim, volume
	}, "") == fencing.Pinned
}
