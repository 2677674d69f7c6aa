package workload

import (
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
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/daemon"
	"pgregory.net/rapid"

	"shoal/placement"
	"shoal/placement/internal/world"
)

// daemonWorld is a world that events are applied to: ours or upstream's.
type daemonWorld interface {
	set() *appsv1.DaemonSet
	nodes() []*corev1.Node
	revisions() []*appsv1.ControllerRevision
	pods() []*corev1.Pod
	edit(change func(*appsv1.DaemonSet))
	putNode(*corev1.Node)
	editPod(name string, change func(*corev1.Pod))
	deletePod(name string)
	endPods()
}

// ourDaemons is a world with one DaemonSet, planned by this package.
type ourDaemons struct{ daemons }

func (w ourDaemons) revisions() []*appsv1.ControllerRevision { return w.View.Revisions.In("default") }
func (w ourDaemons) pods() []*corev1.Pod                     { return w.Pods("default") }
func (w ourDaemons) putNode(n *corev1.Node)                  { w.Put(n) }
func (w ourDaemons) endPods()                                { w.EndTerminating(nil) }

func (w ourDaemons) nodes() (nodes []*corev1.Node) {
	for _, n := range w.View.Nodes() {
		nodes = append(nodes, n.Object)
	}
	return nodes
}

func (w ourDaemons) edit(change func(*appsv1.DaemonSet)) {
	set := w.set().DeepCopy()
	change(set)
	w.Put(set)
}

func (w ourDaemons) editPod(name string, change func(*corev1.Pod)) {
	withPod(w.World, name, func(p *corev1.Pod) { w.EditPod(p, change) })
}

func (w ourDaemons) deletePod(name string) {
	withPod(w.World, name, func(p *corev1.Pod) { w.DeleteNow(p) })
}

func (w ourDaemons) live(length time.Duration) {
	w.t.Helper()
	livePlans(w.World, w.t, placement.Ref{Kind: placement.KindDaemonSet, NamespacedName: types.NamespacedName{Namespace: "default", Name: "agent"}}, length)
}

// upstreamDaemons is the same under upstream's controller.
type upstreamDaemons struct{ upstreamAPI }

func startUpstreamDaemons(ctx context.Context, t fataler, set *appsv1.DaemonSet, nodes []*corev1.Node) upstreamDaemons {
	t.Helper()
	u := upstreamDaemons{newUpstreamAPI(t, "pods", "daemonsets", "controllerrevisions")}
	for _, n := range nodes {
		u.putNode(n)
	}
	_, err := u.client.AppsV1().DaemonSets("default").Create(ctx, set.DeepCopy(), metav1.CreateOptions{})
	u.must(err)
	factory := informers.NewSharedInformerFactory(u.client, 0)
	apps, core := factory.Apps().V1(), factory.Core().V1()
	controller, err := daemon.NewDaemonSetsController(ctx, apps.DaemonSets(), apps.ControllerRevisions(), core.Pods(), core.Nodes(), u.client,
		flowcontrol.NewBackOff(time.Second, 15*time.Minute))
	u.must(err)
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	synctest.Wait() // until the informers watch, too
	go controller.Run(ctx, 1)
	return u
}

func (u upstreamDaemons) set() *appsv1.DaemonSet {
	return get(u.upstreamAPI, u.client.AppsV1().DaemonSets("default"), "agent")
}

func (u upstreamDaemons) nodes() []*corev1.Node {
	list, err := u.client.CoreV1().Nodes().List(context.Background(), metav1.ListOptions{})
	u.must(err)
	return all(list.Items)
}

func (u upstreamDaemons) revisions() []*appsv1.ControllerRevision {
	list, err := u.client.AppsV1().ControllerRevisions("default").List(context.Background(), metav1.ListOptions{})
	u.must(err)
	return all(list.Items)
}

func (u upstreamDaemons) edit(change func(*appsv1.DaemonSet)) {
	edit(u.upstreamAPI, u.client.AppsV1().DaemonSets("default"), "agent", change)
}

func (u upstreamDaemons) putNode(n *corev1.Node) {
	_, err := u.client.CoreV1().Nodes().Get(context.Background(), n.Name, metav1.GetOptions{})
	if err != nil {
		_, err = u.client.CoreV1().Nodes().Create(context.Background(), n.DeepCopy(), metav1.CreateOptions{})
	} else {
		_, err = u.client.CoreV1().Nodes().Update(context.Background(), n.DeepCopy(), metav1.UpdateOptions{})
	}
	u.must(err)
}

// daemonPlace is a node with its non-terminating pods. Upstream picks randomly among equal nodes, so places are compared by their visible
// state (face), not by name.
type daemonPlace struct {
	face string
	node *corev1.Node
	pods []*corev1.Pod
}

func daemonPlaces(w daemonWorld) []daemonPlace {
	var places []daemonPlace
	present := w.set().Spec.Template.Spec.Containers[0].Image
	for _, n := range w.nodes() {
		place := daemonPlace{node: n}
		var faces []string
		for _, p := range w.pods() {
			if targetNode(p) == n.Name && p.DeletionTimestamp == nil {
				place.pods = append(place.pods, p)
				faces = append(faces, fmt.Sprintf("[new %v %s ready %v]", p.Spec.Containers[0].Image == present, p.Status.Phase, placement.Ready(p)))
			}
		}
		slices.Sort(faces)
		slices.SortFunc(place.pods, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
		place.face = fmt.Sprint(n.Labels, n.Spec.Taints, faces)
		places = append(places, place)
	}
	slices.SortFunc(places, func(a, b daemonPlace) int { return strings.Compare(a.face, b.face) })
	return places
}

// quiet reports whether no pod is pending or terminating.
func quiet(w daemonWorld) bool {
	return !slices.ContainsFunc(w.pods(), func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil || p.Spec.NodeName == "" })
}

// daemonPicture is everything that users see of the DaemonSet, except times and the names of pods and nodes.
func daemonPicture(w daemonWorld) string {
	var b strings.Builder
	set := w.set()
	s := set.Status
	fmt.Fprintf(&b, "observed %v desired %d current %d misscheduled %d ready %d updated %d available %d unavailable %d\n", s.ObservedGeneration == set.Generation,
		s.DesiredNumberScheduled, s.CurrentNumberScheduled, s.NumberMisscheduled, s.NumberReady, s.UpdatedNumberScheduled, s.NumberAvailable, s.NumberUnavailable)
	revisions := slices.SortedFunc(slices.Values(w.revisions()), func(a, b *appsv1.ControllerRevision) int { return strings.Compare(a.Name, b.Name) })
	for _, r := range revisions {
		fmt.Fprintf(&b, "revision %s %d %v %s\n", r.Name, r.Revision, r.Labels, r.Data.Raw)
	}
	for _, place := range daemonPlaces(w) {
		b.WriteString(place.face + "\n")
	}
	return b.String()
}

// TestDaemonSetsAreUpstreams drives two equal worlds through the same events, one by our plans and one by upstream's controller, and
// compares everything after each.
func TestDaemonSetsAreUpstreams(t *testing.T) {
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = nil // one handler sleeps on a clock outside the synctest bubble
	defer func() { utilruntime.ErrorHandlers = handlers }()
	synctest.Test(t, func(t *testing.T) {
		rapid.Check(struct{ testing.TB }{t}, playDaemons)
	})
}

func playDaemons(t *rapid.T) {
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), logr.Discard()))
	defer synctest.Wait()
	defer cancel()
	surges := rapid.Bool().Draw(t, "surges")
	set := makeDaemonSet(func(d *appsv1.DaemonSet) {
		d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "ssd"}
		d.Spec.MinReadySeconds = rapid.SampledFrom([]int32{0, 5}).Draw(t, "minReadySeconds")
		d.Spec.UpdateStrategy = genDaemonStrategy(t, surges)
		d.Spec.RevisionHistoryLimit = new(int32(100)) // keep all: which old revisions pods still use is random
	})
	ours := ourDaemons{newDaemons(t, set, rapid.IntRange(1, 6).Draw(t, "nodes"))}
	theirs := startUpstreamDaemons(ctx, t, set, ours.nodes())
	compare := func() {
		t.Helper()
		ours.live(time.Minute)
		// Upstream ignores node changes that neither create nor delete a pod, so its status would be stale.
		theirs.edit(func(d *appsv1.DaemonSet) {
			d.Annotations = map[string]string{"looked": time.Now().String()}
		})
		ours.live(time.Minute)
		synctest.Wait()
		if got, want := daemonPicture(ours), daemonPicture(theirs); got != want {
			t.Fatalf("ours:\n%s\nupstream's:\n%s", got, want)
		}
	}
	for range rapid.IntRange(1, 15).Draw(t, "steps") {
		compare()
		// The scheduler and the nodes finish before the next event. Upstream picks its next node randomly, which is
		// comparable only among nodes in the same state.
		for !quiet(ours) || !quiet(theirs) {
			for _, w := range []daemonWorld{ours, theirs} {
				w.endPods()
				for _, p := range w.pods() {
					w.editPod(p.Name, func(p *corev1.Pod) { p.Spec.NodeName = targetNode(p) })
				}
			}
			compare()
		}
		times, event := genDaemonEvent(t, surges, ours)
		for range times {
			event(ours)
			event(theirs)
			ours.live(20 * time.Second)
		}
	}
}

func genDaemonStrategy(t *rapid.T, surges bool) appsv1.DaemonSetUpdateStrategy {
	if rapid.IntRange(0, 4).Draw(t, "strategy") == 0 {
		return appsv1.DaemonSetUpdateStrategy{Type: appsv1.OnDeleteDaemonSetStrategyType}
	}
	bound := new(rapid.SampledFrom([]intstr.IntOrString{
		intstr.FromInt32(1), intstr.FromInt32(2), intstr.FromString("10%"), intstr.FromString("60%"), intstr.FromString("100%"),
	}).Draw(t, "bound"))
	r := &appsv1.RollingUpdateDaemonSet{MaxUnavailable: bound, MaxSurge: new(intstr.FromInt32(0))}
	if surges {
		r.MaxUnavailable, r.MaxSurge = r.MaxSurge, r.MaxUnavailable
	}
	return appsv1.DaemonSetUpdateStrategy{Type: appsv1.RollingUpdateDaemonSetStrategyType, RollingUpdate: r}
}

// genDaemonEvent draws an event that is valid in both worlds, and how often it is repeated.
func genDaemonEvent(t *rapid.T, surges bool, now daemonWorld) (times int, event func(daemonWorld)) {
	nodes := len(now.nodes())
	edit := func(change func(*appsv1.DaemonSet)) (int, func(daemonWorld)) {
		return 1, func(w daemonWorld) { w.edit(change) }
	}
	onNode := func(change func(*corev1.Node)) (int, func(daemonWorld)) {
		which := rapid.IntRange(0, nodes-1).Draw(t, "node")
		return 1, func(w daemonWorld) {
			n := daemonPlaces(w)[which].node.DeepCopy()
			change(n)
			w.putNode(n)
		}
	}
	run := func(p *corev1.Pod) {
		p.Status.Phase = corev1.PodRunning
		world.SetReady(p, true, time.Now())
	}
	switch rapid.IntRange(0, 13).Draw(t, "event") {
	case 0, 1, 2:
		image := fmt.Sprint("v", len(now.revisions())+1)
		// With two old templates, the result would depend on which of them becomes current again.
		if images := daemonImages(now); len(images) == 1 {
			image = rapid.SampledFrom([]string{image, "v1", "v2"}).Draw(t, "image")
		}
		return edit(func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].Image = image })
	case 3:
		strategy := genDaemonStrategy(t, surges)
		return edit(func(d *appsv1.DaemonSet) { d.Spec.UpdateStrategy = strategy })
	case 4:
		return onNode(func(n *corev1.Node) { n.Name = fmt.Sprint("n", nodes) }) // another one like it
	case 5:
		return onNode(func(n *corev1.Node) { n.Labels = map[string]string{"disk": "hdd"} })
	case 6:
		return onNode(func(n *corev1.Node) { n.Labels, n.Spec.Taints = map[string]string{"disk": "ssd"}, nil })
	case 7:
		effect := corev1.TaintEffectNoExecute
		if surges { // otherwise it is random whether upstream's rollout takes this node or one that gets another pod
			effect = rapid.SampledFrom([]corev1.TaintEffect{corev1.TaintEffectNoExecute, corev1.TaintEffectNoSchedule}).Draw(t, "effect")
		}
		return onNode(func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "k", Effect: effect}} })
	case 8:
		return 1, onDaemon(true, func(w daemonWorld, p *corev1.Pod) {
			w.editPod(p.Name, func(p *corev1.Pod) { world.SetReady(p, false, time.Now()) })
		})
	case 9:
		return 1, onDaemon(rapid.Bool().Draw(t, "ready"), func(w daemonWorld, p *corev1.Pod) {
			w.editPod(p.Name, func(p *corev1.Pod) {
				p.Status.Phase = corev1.PodFailed
				world.SetReady(p, false, time.Now())
			})
		})
	case 10:
		return 1, onDaemon(rapid.Bool().Draw(t, "ready"), func(w daemonWorld, p *corev1.Pod) { w.deletePod(p.Name) })
	case 11:
		return 1, func(w daemonWorld) { w.endPods() }
	default:
		return rapid.IntRange(1, nodes).Draw(t, "pods"), onDaemon(false, func(w daemonWorld, p *corev1.Pod) { w.editPod(p.Name, run) })
	}
}

// onDaemon applies act to the first ready pod, or to the first unready one.
func onDaemon(ready bool, act func(daemonWorld, *corev1.Pod)) func(daemonWorld) {
	return func(w daemonWorld) {
		for _, place := range daemonPlaces(w) {
			for _, p := range place.pods {
				if p.DeletionTimestamp == nil && p.Spec.NodeName != "" && !placement.Finished(p) && placement.Ready(p) == ready {
					act(w, p)
					return
				}
			}
		}
	}
}

func daemonImages(w daemonWorld) map[string]bool {
	images := map[string]bool{}
	for _, p := range w.pods() {
		images[p.Spec.Containers[0].Image] = true
	}
	return images
}
