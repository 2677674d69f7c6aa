package workload

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/deployment"
	"k8s.io/kubernetes/pkg/controller/replicaset"
	"pgregory.net/rapid"

	"shoal/placement"
	"shoal/placement/internal/world"
)

// rolloutWorld is a world that events are applied to: ours or upstream's.
type rolloutWorld interface {
	deployment() *appsv1.Deployment
	sets() []*appsv1.ReplicaSet
	pods() []*corev1.Pod
	edit(change func(*appsv1.Deployment))
	editPod(name string, change func(*corev1.Pod))
	deletePod(name string)
	endPods()
}

// ourRollouts is a world with one Deployment, planned by this package.
type ourRollouts struct {
	cluster
	podDeleted *bool // by an event since the last pause or resume
}

func (w ourRollouts) sets() []*appsv1.ReplicaSet { return w.View.ReplicaSets.In("default") }
func (w ourRollouts) pods() []*corev1.Pod        { return w.Pods("default") }
func (w ourRollouts) endPods()                   { w.EndTerminating(nil) }

func (w ourRollouts) editPod(name string, change func(*corev1.Pod)) {
	withPod(w.World, name, func(p *corev1.Pod) { w.EditPod(p, change) })
}

func (w ourRollouts) deletePod(name string) {
	*w.podDeleted = true
	withPod(w.World, name, func(p *corev1.Pod) { w.DeleteNow(p) })
}

func (w ourRollouts) live(length time.Duration) {
	w.t.Helper()
	livePlans(w.World, w.t, placement.Ref{Kind: placement.KindDeployment, NamespacedName: types.NamespacedName{Namespace: "default", Name: "web"}},
		length)
}

// upstreamRollouts is the same under upstream's controllers of Deployments and ReplicaSets.
type upstreamRollouts struct{ upstreamAPI }

func startUpstreamRollouts(ctx context.Context, t fataler, d *appsv1.Deployment) upstreamRollouts {
	t.Helper()
	u := upstreamRollouts{newUpstreamAPI(t, "pods", "replicasets", "deployments")}
	client := u.client
	if _, err := client.AppsV1().Deployments("default").Create(ctx, d.DeepCopy(), metav1.CreateOptions{}); err != nil {
		t.Fatalf("%v", err)
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	apps, pods := factory.Apps().V1(), factory.Core().V1().Pods()
	rollouts, err := deployment.NewDeploymentController(ctx, apps.Deployments(), apps.ReplicaSets(), pods, client)
	if err != nil {
		t.Fatalf("%v", err)
	}
	sets := replicaset.NewReplicaSetController(ctx, apps.ReplicaSets(), pods, client, 500)
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	synctest.Wait() // until the informers watch, too
	go rollouts.Run(ctx, 1)
	go sets.Run(ctx, 1)
	return u
}

func (u upstreamRollouts) deployment() *appsv1.Deployment {
	return get(u.upstreamAPI, u.client.AppsV1().Deployments("default"), "web")
}

func (u upstreamRollouts) sets() []*appsv1.ReplicaSet {
	list, err := u.client.AppsV1().ReplicaSets("default").List(context.Background(), metav1.ListOptions{})
	u.must(err)
	return all(list.Items)
}

func (u upstreamRollouts) edit(change func(*appsv1.Deployment)) {
	edit(u.upstreamAPI, u.client.AppsV1().Deployments("default"), "web", change)
}

func rolloutPodFace(p *corev1.Pod) string {
	return fmt.Sprintf("%s %s ready %v", p.Spec.Containers[0].Image, p.Status.Phase, placement.Ready(p))
}

// rolloutPods lists the non-terminating pods, in an order that is the same in equal worlds.
func rolloutPods(w rolloutWorld) []*corev1.Pod {
	pods := slices.DeleteFunc(w.pods(), func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	slices.SortFunc(pods, func(a, b *corev1.Pod) int {
		return cmp.Or(strings.Compare(rolloutPodFace(a), rolloutPodFace(b)), a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
			strings.Compare(a.Name, b.Name))
	})
	return pods
}

func copies(sets []*appsv1.ReplicaSet) (own []*appsv1.ReplicaSet) {
	for _, rs := range sets {
		own = append(own, rs.DeepCopy())
	}
	return own
}

// rolloutPicture is everything that users see of the Deployment, except pod names and times.
func rolloutPicture(w rolloutWorld) string {
	var b strings.Builder
	d := w.deployment()
	s := d.Status
	fmt.Fprintf(&b, "revision %s observed %v replicas %d updated %d ready %d available %d unavailable %d\n", d.Annotations[revisionAnnotation],
		s.ObservedGeneration == d.Generation, s.Replicas, s.UpdatedReplicas, s.ReadyReplicas, s.AvailableReplicas, s.UnavailableReplicas)
	s.Conditions = slices.Clone(s.Conditions) // the view owns the slice
	slices.SortFunc(s.Conditions, func(a, b appsv1.DeploymentCondition) int { return cmp.Compare(a.Type, b.Type) })
	for _, c := range s.Conditions {
		if c.Type != appsv1.DeploymentProgressing {
			fmt.Fprintf(&b, "%s %s %s %s\n", c.Type, c.Status, c.Reason, c.Message)
		}
	}
	sets := slices.SortedFunc(slices.Values(copies(w.sets())), func(a, b *appsv1.ReplicaSet) int { return cmp.Compare(a.Name, b.Name) })
	for _, rs := range sets {
		st := rs.Status
		delete(rs.Annotations, maxAnnotation) // upstream leaves it stale if the size is unchanged; its effects show in the sizes
		delete(rs.Annotations, desiredAnnotation)
		fmt.Fprintf(&b, "%s %s size %d annotations %v observed %v replicas %d labelled %d ready %d available %d conditions %v\n", rs.Name,
			rs.Spec.Template.Spec.Containers[0].Image, *rs.Spec.Replicas, rs.Annotations, st.ObservedGeneration == rs.Generation,
			st.Replicas, st.FullyLabeledReplicas, st.ReadyReplicas, st.AvailableReplicas, st.Conditions)
	}
	for _, p := range rolloutPods(w) {
		b.WriteString(rolloutPodFace(p) + "\n")
	}
	return b.String()
}

// progress is the condition for which kubectl rollout status waits.
func progress(w rolloutWorld) string {
	c := conditionOf(&w.deployment().Status, appsv1.DeploymentProgressing)
	switch {
	case c == nil:
		return ""
	case slices.Contains([]string{"NewReplicaSetCreated", "FoundNewReplicaSet", "ReplicaSetUpdated"}, c.Reason):
		return "goes on" // upstream passes through several reasons where we write once
	default:
		return fmt.Sprint(c.Status, c.Reason)
	}
}

// sameProgress tolerates two differences. Upstream may keep the previous rollout's success: whether it notices the start of a rollout to an
// existing set, or of one that waits for old pods to terminate, depends on which changes its controllers see together, and otherwise its deadline
// never expires. Upstream also counts a re-created pod as progress, which extends the deadline and replaces the reason DeploymentResumed.
func sameProgress(t fataler, ours, theirs rolloutWorld, podDeleted bool) {
	t.Helper()
	got, want := progress(ours), progress(theirs)
	if podDeleted && got == "UnknownDeploymentResumed" && want == "goes on" {
		return
	}
	if got != want && want != "TrueNewReplicaSetAvailable" && got != "FalseProgressDeadlineExceeded" {
		t.Fatalf("progress %s, upstream's %s\n%s", got, want, rolloutPicture(ours))
	}
}

// TestDeploymentsAreUpstreams drives two equal worlds through the same events, one by our plans and one by upstream's controllers, and
// compares everything after each.
func TestDeploymentsAreUpstreams(t *testing.T) {
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = nil // one handler sleeps on a clock outside the synctest bubble
	defer func() { utilruntime.ErrorHandlers = handlers }()
	synctest.Test(t, func(t *testing.T) {
		rapid.Check(struct{ testing.TB }{t}, playRollout) // runs for one virtual day, as in TestJobsAreUpstreams
	})
}

func playRollout(t *rapid.T) {
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), logr.Discard()))
	defer synctest.Wait()
	defer cancel()
	d := makeDeployment(rapid.Int32Range(0, 6).Draw(t, "size"), "v1", genBound(t, "surge"), genBound(t, "unavailable"))
	d.Spec.MinReadySeconds = rapid.SampledFrom([]int32{0, 5}).Draw(t, "minReadySeconds")
	d.Spec.RevisionHistoryLimit = new(int32(10)) // keep all: upstream deletes at random times
	if d.Spec.Strategy.RollingUpdate.MaxSurge.String() == "0" && d.Spec.Strategy.RollingUpdate.MaxUnavailable.String() == "0" {
		d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromInt32(1)) // the API refuses two zeros
	}
	ours := ourRollouts{cluster{world.New(), t}, new(bool)}
	ours.Now = time.Now()
	ours.Put(d)
	theirs := startUpstreamRollouts(ctx, t, d)
	for range rapid.IntRange(1, 12).Draw(t, "steps") {
		ours.live(time.Duration(rapid.SampledFrom([]int{1, 1, 1, 11}).Draw(t, "minutes")) * time.Minute)
		synctest.Wait()
		if got, want := rolloutPicture(ours), rolloutPicture(theirs); got != want {
			t.Fatalf("ours:\n%s\nupstream's:\n%s", got, want)
		}
		sameProgress(t, ours, theirs, *ours.podDeleted)
		times, event := genRolloutEvent(t)
		for range times { // one at a time: a rollout's progress depends on which changes it sees together
			paused := ours.deployment().Spec.Paused
			event(ours)
			event(theirs)
			*ours.podDeleted = *ours.podDeleted && paused == ours.deployment().Spec.Paused
			if ours.deployment().Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
				// While old pods terminate, upstream may mistake a new size for the old one, if a set happens to have recorded that size.
				ours.live(10 * time.Second)
				ours.endPods()
				theirs.endPods()
			}
			ours.live(10 * time.Second)
		}
	}
}

// genRolloutEvent draws an event that is valid in both worlds, and how often it is repeated.
func genRolloutEvent(t *rapid.T) (times int, event func(rolloutWorld)) {
	edit := func(change func(*appsv1.Deployment)) (int, func(rolloutWorld)) {
		return 1, func(w rolloutWorld) { w.edit(change) }
	}
	some := func() int { return rapid.IntRange(1, 6).Draw(t, "pods") }
	switch rapid.IntRange(0, 12).Draw(t, "event") {
	case 0, 1:
		size := rapid.Int32Range(0, 8).Draw(t, "size")
		return edit(func(d *appsv1.Deployment) { d.Spec.Replicas = &size })
	case 2, 3, 4:
		image := rapid.SampledFrom([]string{"v1", "v2", "v3"}).Draw(t, "image")
		return edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image })
	case 5:
		return edit(func(d *appsv1.Deployment) { d.Spec.Paused = !d.Spec.Paused })
	case 6:
		return edit(func(d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		})
	case 7:
		return some(), onFirst(true, func(w rolloutWorld, p *corev1.Pod) {
			w.editPod(p.Name, func(p *corev1.Pod) { world.SetReady(p, false, time.Now()) })
		})
	case 8:
		return 1, onFirst(rapid.Bool().Draw(t, "ready"), func(w rolloutWorld, p *corev1.Pod) { w.deletePod(p.Name) })
	case 9:
		return 1, func(w rolloutWorld) { w.endPods() }
	case 10:
		return some(), onFirst(false, start)
	default:
		return 9, onFirst(false, start)
	}
}

func start(w rolloutWorld, p *corev1.Pod) { w.editPod(p.Name, runPod) }

// onFirst applies act to the first ready pod, or to the first unready one.
func onFirst(ready bool, act func(rolloutWorld, *corev1.Pod)) func(rolloutWorld) {
	return func(w rolloutWorld) {
		pods := rolloutPods(w)
		if i := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return placement.Ready(p) == ready }); i >= 0 {
			act(w, pods[i])
		}
	}
}
