package evacuate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/moves"
	"shoal/internal/rules/onewriter"
	"shoal/placement"
)

// Snapshot has the objects from which a plan is made.
type Snapshot struct {
	Nodes   []corev1.Node
	Volumes []corev1.PersistentVolume
	Claims  []corev1.PersistentVolumeClaim
	Pods    []corev1.Pod
	// Controllers are ReplicaSets and StatefulSets, by UID.
	Controllers map[types.UID]Controller
	// Idle are the pods that stopped workloads and CronJobs would create.
	Idle    []*corev1.Pod
	Budgets []policyv1.PodDisruptionBudget
	// Others are further objects that the scheduler reads.
	Others []placement.Object
	// Guests is the setting guest-namespaces, which [ReadCluster] leaves off.
	Guests guest.Namespaces
	Now    time.Time

	deployments  []appsv1.Deployment
	statefulSets []appsv1.StatefulSet
}

// Controller is what matters about a pod's controller.
type Controller struct {
	// Workload is "KIND NAMESPACE/NAME". That of a Deployment's ReplicaSet is the Deployment.
	Workload        string
	Replicas        int
	MinReadySeconds int32
	// NodeName is that of the pod template.
	NodeName string
	// MaySurge says that the workload allows more pods than its replicas for a while, and that they may write side by side.
	MaySurge bool
	// OnlyIfListening restricts MaySurge to pods that listen on a port.
	OnlyIfListening bool
}

// View returns the snapshot as the scheduler sees it.
func (s *Snapshot) View() *placement.View {
	view := placement.NewView()
	view.LearnGuestNamespaces(s.Guests)
	for _, object := range slices.Concat(objects(s.Nodes), s.Others, objects(s.Volumes), objects(s.Claims), objects(s.deployments), objects(s.Pods)) {
		view.Upsert(object)
	}
	return view
}

func objects[T any, P interface {
	*T
	placement.Object
}](items []T) (all []placement.Object) {
	for i := range items {
		all = append(all, P(&items[i]))
	}
	return all
}

func controllersOf(deployments []appsv1.Deployment, replicaSets []appsv1.ReplicaSet, statefulSets []appsv1.StatefulSet) map[types.UID]Controller {
	owners := map[types.UID]*appsv1.Deployment{}
	for i := range deployments {
		owners[deployments[i].UID] = &deployments[i]
	}
	all := map[types.UID]Controller{}
	for i := range replicaSets {
		set := &replicaSets[i]
		c := Controller{
			Workload: moves.WorkloadName("replicaset", set.Namespace, set.Name), Replicas: int(ptr.Deref(set.Spec.Replicas, 1)),
			MinReadySeconds: set.Spec.MinReadySeconds, NodeName: set.Spec.Template.Spec.NodeName, MaySurge: !onewriter.Applies(set, nil),
		}
		if owner := metav1.GetControllerOfNoCopy(set); owner != nil {
			c.Workload = moves.WorkloadName(owner.Kind, set.Namespace, owner.Name)
			d := owners[owner.UID]
			c.MaySurge = d != nil && allowsSurge(d.Spec.Strategy) && !onewriter.Applies(set, d)
			c.OnlyIfListening = onewriter.OverlapsOnlyIfListening(d)
		}
		all[set.UID] = c
	}
	for i := range statefulSets {
		set := &statefulSets[i]
		all[set.UID] = Controller{
			Workload: moves.WorkloadName("statefulset", set.Namespace, set.Name), Replicas: int(ptr.Deref(set.Spec.Replicas, 1)),
			NodeName: set.Spec.Template.Spec.NodeName,
		}
	}
	return all
}

func allowsSurge(strategy appsv1.DeploymentStrategy) bool {
	if strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return false
	}
	rolling := strategy.RollingUpdate
	return rolling == nil || rolling.MaxSurge == nil || strings.TrimSuffix(rolling.MaxSurge.String(), "%") != "0"
}

// controllerOf describes a pod's controller. Of a kind that the snapshot lacks, and of a pod without a controller, it knows only the name.
func (s *Snapshot) controllerOf(pod *corev1.Pod) Controller {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return Controller{Workload: moves.WorkloadName("pod", pod.Namespace, pod.Name)}
	}
	if c, known := s.Controllers[owner.UID]; known {
		return c
	}
	return Controller{Workload: moves.WorkloadName(owner.Kind, pod.Namespace, owner.Name)}
}

// WorkloadOf names a pod's workload: "KIND NAMESPACE/NAME".
func (s *Snapshot) WorkloadOf(pod *corev1.Pod) string { return s.controllerOf(pod).Workload }

// ReadinessOf returns how ready the workloads of some pods are. It leaves out those without a ready pod, and those that replace no pod.
func (s *Snapshot) ReadinessOf(pods []*corev1.Pod) (all []moves.Readiness) {
	for _, pod := range pods {
		name := s.WorkloadOf(pod)
		if ready := s.progressOf(name).ready; ready > 0 && isReplaced(pod) {
			all = merge(all, moves.Readiness{Namespace: pod.Namespace, Workload: name, Ready: ready})
		}
	}
	return all
}

// merge adds workloads to a list. Of two entries for one workload the higher one counts.
func merge(list []moves.Readiness, more ...moves.Readiness) []moves.Readiness {
	for _, r := range more {
		if i := slices.IndexFunc(list, func(other moves.Readiness) bool { return other.Workload == r.Workload }); i >= 0 {
			list[i].Ready = max(list[i].Ready, r.Ready)
		} else {
			list = append(list, r)
		}
	}
	return list
}

// progress is the state of a workload.
type progress struct {
	// ready does not count a surge, and most is the number of pods that the workload wants.
	ready, most int
	// unschedulable is the scheduler's message about one of the pods, and failing the reason why a container of one cannot be created.
	unschedulable, failing string
}

// lacks says how a workload falls short of its earlier readiness, or returns "".
func (p progress) lacks(before moves.Readiness) string {
	if p.ready >= min(before.Ready, p.most) {
		return ""
	}
	text := fmt.Sprintf("has %d of %d ready pods", p.ready, before.Ready)
	if why := cmp.Or(p.unschedulable, p.failing); why != "" {
		text += ": " + why
	}
	return text
}

func (s *Snapshot) progressOf(workload string) (p progress) {
	known := false
	for _, c := range s.Controllers {
		if c.Workload == workload {
			known = true
			p.most += c.Replicas
		}
	}
	for i := range s.Pods {
		pod := &s.Pods[i]
		if !placement.Active(pod) || s.WorkloadOf(pod) != workload {
			continue
		}
		if !known {
			p.most++
		}
		if placement.Ready(pod) {
			p.ready++
		}
		p.unschedulable = cmp.Or(p.unschedulable, whyUnschedulable(pod))
		p.failing = cmp.Or(p.failing, whyNotCreated(pod))
	}
	p.ready = min(p.ready, p.most)
	return p
}

// creationErrors are the kubelet's reasons for a container that cannot be created.
var creationErrors = []string{
	"ErrImageNeverPull", "ErrImagePull", "ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError", "CreateContainerError",
}

func whyNotCreated(pod *corev1.Pod) string {
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if w := c.State.Waiting; w != nil && slices.Contains(creationErrors, w.Reason) {
			return fmt.Sprintf("%s on %s: %s", w.Reason, pod.Spec.NodeName, w.Message)
		}
	}
	return ""
}

// HasStarted reports whether a container of a pod is known to have run.
func HasStarted(pod *corev1.Pod) bool {
	return slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), func(c corev1.ContainerStatus) bool {
		return c.State.Running != nil || c.State.Terminated != nil || c.LastTerminationState.Terminated != nil
	})
}

// whyUnschedulable returns "" also for a pod that has a nominated node: preemption, or the copying of its volumes, is under way.
func whyUnschedulable(pod *corev1.Pod) string {
	c := placement.PodCondition(pod, corev1.PodScheduled)
	if pod.Spec.NodeName != "" || pod.Status.NominatedNodeName != "" || c == nil || c.Reason != corev1.PodReasonUnschedulable {
		return ""
	}
	message, _, _ := strings.Cut(c.Message, " preemption: ")
	return strings.TrimSuffix(message, ".")
}

// BelongsToNode reports whether a pod runs on its node for that node's sake: it is static, or of a DaemonSet.
func BelongsToNode(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	_, static := pod.Annotations[corev1.MirrorPodAnnotationKey]
	return static || owner != nil && owner.Kind == "DaemonSet"
}

// claimsOf returns a pod's claims as NAMESPACE/NAME. Those of ephemeral volumes are left out: a successor gets new ones.
func claimsOf(pod *corev1.Pod) (claims []string) {
	for _, v := range pod.Spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			claims = append(claims, pod.Namespace+"/"+v.PersistentVolumeClaim.ClaimName)
		}
	}
	return claims
}

func keyOf(object metav1.Object) string { return object.GetNamespace() + "/" + object.GetName() }
