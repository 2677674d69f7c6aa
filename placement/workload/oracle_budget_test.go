package workload

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	discoveryfake "k8s.io/client-go/discovery/fake"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	scalefake "k8s.io/client-go/scale/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/disruption"
	"pgregory.net/rapid"

	"shoal/placement"
	"shoal/placement/internal/world"
)

var databaseKind = schema.GroupVersionKind{Group: "example.com", Version: "v1", Kind: "Database"}

// TestBudgetsAreUpstreams compares the disruptions that a budget allows with upstream's controller, over pods of all kinds of owners.
func TestBudgetsAreUpstreams(t *testing.T) {
	handlers := utilruntime.ErrorHandlers
	utilruntime.ErrorHandlers = nil // one handler sleeps on a clock outside the synctest bubble
	defer func() { utilruntime.ErrorHandlers = handlers }()
	synctest.Test(t, func(t *testing.T) {
		rapid.Check(struct{ testing.TB }{t}, func(t *rapid.T) {
			w := world.New()
			w.Now = time.Now()
			sizes := map[string]int32{}
			for i := range rapid.IntRange(0, 4).Draw(t, "owners") {
				genOwned(t, w, fmt.Sprint("o", i), sizes)
			}
			budget := w.Put(genBudget(t, w)).(*policyv1.PodDisruptionBudget)
			want := upstreamBudget(t, w, budget, sizes)
			if plan := PlanBudget(w.View, budget, w.Now); len(plan.Changes) == 0 {
				for _, of := range plan.Scales {
					w.View.LearnScale(of, placement.Scale{Replicas: sizes[of.Name]})
				}
			}
			if err := w.Apply(PlanBudget(w.View, budget, w.Now)); err != nil {
				t.Fatal(err)
			}
			after, _ := w.View.Budgets.Get("default", budget.Name)
			if got := budgetPicture(after); got != want {
				t.Fatalf("%+v\nours:       %s\nupstream's: %s", budget.Spec, got, want)
			}
		})
	})
}

func budgetPicture(b *policyv1.PodDisruptionBudget) string {
	s, c := b.Status, b.Status.Conditions[0]
	return fmt.Sprintf("%d of %d healthy, %d wanted, %d may go, leaving %v, %s %s", s.CurrentHealthy, s.ExpectedPods, s.DesiredHealthy, s.DisruptionsAllowed,
		len(s.DisruptedPods), c.Status, c.Reason)
}

// genOwned creates pods and their controller.
func genOwned(t *rapid.T, w *world.World, name string, sizes map[string]int32) {
	size := rapid.Int32Range(0, 5).Draw(t, "size")
	object := metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}
	var owner *metav1.OwnerReference
	switch kind := rapid.SampledFrom([]string{"none", "Deployment", "ReplicaSet", "gone", "ReplicationController", "StatefulSet", "DaemonSet", "Database"}).Draw(t, "kind"); kind {
	case "Deployment":
		d := &appsv1.Deployment{ObjectMeta: object, Spec: appsv1.DeploymentSpec{Replicas: &size}}
		rs := &appsv1.ReplicaSet{ObjectMeta: object, Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(1))}}
		rs.UID, rs.OwnerReferences = "set-"+rs.UID, []metav1.OwnerReference{*metav1.NewControllerRef(d, deploymentKind)}
		w.Put(d)
		owner = metav1.NewControllerRef(w.Put(rs), replicaSetKind)
	case "ReplicaSet":
		owner = metav1.NewControllerRef(w.Put(&appsv1.ReplicaSet{ObjectMeta: object, Spec: appsv1.ReplicaSetSpec{Replicas: &size}}), replicaSetKind)
	case "gone":
		owner = metav1.NewControllerRef(&object, replicaSetKind)
	case "ReplicationController":
		owner = metav1.NewControllerRef(w.Put(&corev1.ReplicationController{ObjectMeta: object, Spec: corev1.ReplicationControllerSpec{Replicas: &size}}), replicationKind)
	case "StatefulSet":
		owner = metav1.NewControllerRef(w.Put(&appsv1.StatefulSet{ObjectMeta: object, Spec: appsv1.StatefulSetSpec{Replicas: &size}}), statefulSetKind)
	case "DaemonSet":
		owner = metav1.NewControllerRef(w.Put(&appsv1.DaemonSet{ObjectMeta: object}), daemonSetKind)
	case "Database":
		sizes[name] = size
		owner = metav1.NewControllerRef(&object, databaseKind)
	}
	for i := range rapid.IntRange(0, 5).Draw(t, "pods") {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(name, "-", i), Namespace: "default", Labels: map[string]string{"app": rapid.SampledFrom([]string{"a", "a", "b"}).Draw(t, "app")}}}
		if owner != nil {
			p.OwnerReferences = []metav1.OwnerReference{*owner}
		}
		p.Spec.NodeName, p.Status.Phase = "n", corev1.PodRunning
		world.SetReady(p, rapid.IntRange(0, 3).Draw(t, "ready") > 0, w.Now)
		if rapid.IntRange(0, 5).Draw(t, "ends") == 0 {
			p.DeletionTimestamp = new(metav1.NewTime(w.Now))
		}
		w.Put(p)
	}
}

func genBudget(t *rapid.T, w *world.World) *policyv1.PodDisruptionBudget {
	b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Name: "guard", Namespace: "default"}}
	bound := new(rapid.SampledFrom([]intstr.IntOrString{
		intstr.FromInt32(0), intstr.FromInt32(1), intstr.FromInt32(4), intstr.FromString("0%"), intstr.FromString("30%"), intstr.FromString("100%"),
	}).Draw(t, "bound"))
	if rapid.Bool().Draw(t, "max") {
		b.Spec.MaxUnavailable = bound
	} else {
		b.Spec.MinAvailable = bound
	}
	b.Spec.Selector = rapid.SampledFrom([]*metav1.LabelSelector{{MatchLabels: map[string]string{"app": "a"}}, {}, nil}).Draw(t, "selector")
	for _, p := range w.Pods("default") {
		if rapid.IntRange(0, 6).Draw(t, "evicted") == 0 {
			if b.Status.DisruptedPods == nil {
				b.Status.DisruptedPods = map[string]metav1.Time{}
			}
			b.Status.DisruptedPods[p.Name] = metav1.NewTime(w.Now.Add(-time.Duration(rapid.SampledFrom([]int{1, 300}).Draw(t, "seconds ago")) * time.Second))
		}
	}
	return b
}

// upstreamBudget returns the budget as upstream's controller computes it in the same world.
func upstreamBudget(t *rapid.T, w *world.World, budget *policyv1.PodDisruptionBudget, sizes map[string]int32) string {
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), logr.Discard()))
	defer synctest.Wait()
	defer cancel()
	objects := []runtime.Object{budget}
	for _, p := range w.Pods("default") {
		objects = append(objects, p)
	}
	objects = append(objects, slices.Concat(
		asObjects(w.View.Deployments.All()), asObjects(w.View.ReplicaSets.All()), asObjects(w.View.Replication.All()), asObjects(w.View.StatefulSets.All()))...)
	client := fake.NewSimpleClientset(objects...) //nolint:staticcheck // the newer one needs schemas of all kinds
	client.PrependReactor("update", "poddisruptionbudgets", func(action clienttesting.Action) (bool, runtime.Object, error) {
		next := action.(clienttesting.UpdateAction).GetObject()
		stored, err := client.Tracker().Get(action.GetResource(), "default", budget.Name)
		return err != nil || apiequality.Semantic.DeepEqual(stored, next), next, err // as in the API, a no-op causes no event
	})
	client.Discovery().(*discoveryfake.FakeDiscovery).Resources = []*metav1.APIResourceList{
		{GroupVersion: "apps/v1", APIResources: []metav1.APIResource{{Name: "replicasets/scale"}, {Name: "daemonsets"}}},
	}
	mapper := meta.NewDefaultRESTMapper(nil)
	for _, kind := range []schema.GroupVersionKind{replicaSetKind, daemonSetKind, databaseKind} {
		mapper.Add(kind, meta.RESTScopeNamespace)
	}
	scales := &scalefake.FakeScaleClient{}
	scales.AddReactor("get", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		get := action.(clienttesting.GetAction)
		size, ok := sizes[get.GetName()]
		if !ok || get.GetResource().Group != databaseKind.Group {
			return true, nil, apierrors.NewNotFound(get.GetResource().GroupResource(), get.GetName())
		}
		return true, &autoscalingv1.Scale{ObjectMeta: metav1.ObjectMeta{UID: types.UID(get.GetName())}, Spec: autoscalingv1.ScaleSpec{Replicas: size}}, nil
	})
	factory := informers.NewSharedInformerFactory(client, 0)
	core, apps := factory.Core().V1(), factory.Apps().V1()
	controller := disruption.NewDisruptionController(ctx, core.Pods(), factory.Policy().V1().PodDisruptionBudgets(), core.ReplicationControllers(),
		apps.ReplicaSets(), apps.Deployments(), apps.StatefulSets(), client, mapper, scales, client.Discovery())
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	go controller.Run(ctx, 1)
	time.Sleep(time.Second)
	synctest.Wait()
	b, err := client.PolicyV1().PodDisruptionBudgets("default").Get(ctx, budget.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return budgetPicture(b)
}

func asObjects[T runtime.Object](list []T) (objects []runtime.Object) {
	for _, o := range list {
		objects = append(objects, o)
	}
	return objects
}
