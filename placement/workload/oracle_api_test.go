package workload

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"shoal/placement"
	"shoal/placement/internal/world"
)

// upstreamAPI is what upstream's controllers work with in tests: a client that keeps versions, generations and statuses as the API does.
type upstreamAPI struct {
	client *fake.Clientset
	lock   *sync.Mutex
	last   *int // version
	t      fataler
}

func newUpstreamAPI(t fataler, kinds ...string) upstreamAPI {
	client := fake.NewSimpleClientset() //nolint:staticcheck // the newer one needs schemas of all kinds
	u := upstreamAPI{client, &sync.Mutex{}, new(int), t}
	for _, kind := range kinds {
		client.PrependReactor("create", kind, u.create)
		client.PrependReactor("update", kind, u.update)
		client.PrependReactor("delete", kind, u.remove)
	}
	return u
}

func (u upstreamAPI) version() string {
	*u.last++
	return strconv.Itoa(*u.last)
}

func (u upstreamAPI) create(action clienttesting.Action) (bool, runtime.Object, error) {
	u.lock.Lock()
	defer u.lock.Unlock()
	create := action.(clienttesting.CreateAction)
	o := create.GetObject().DeepCopyObject().(placement.Object)
	o.SetResourceVersion(u.version())
	o.SetGeneration(1)
	o.SetNamespace("default")
	o.SetCreationTimestamp(metav1.Now())
	if o.GetName() == "" {
		o.SetName(fmt.Sprintf("%s%05d", o.GetGenerateName(), *u.last))
	}
	if o.GetUID() == "" {
		o.SetUID(types.UID("uid-" + o.GetResourceVersion()))
	}
	if pod, isPod := o.(*corev1.Pod); isPod {
		pod.Status.Phase = corev1.PodPending
	}
	return true, o, u.client.Tracker().Create(create.GetResource(), o, "default")
}

func (u upstreamAPI) update(action clienttesting.Action) (bool, runtime.Object, error) {
	u.lock.Lock()
	defer u.lock.Unlock()
	update := action.(clienttesting.UpdateAction)
	next := update.GetObject().DeepCopyObject().(placement.Object)
	stored, err := u.client.Tracker().Get(update.GetResource(), "default", next.GetName())
	if err != nil {
		return true, nil, err
	}
	old := stored.(placement.Object)
	if next.GetResourceVersion() != old.GetResourceVersion() {
		return true, nil, apierrors.NewConflict(update.GetResource().GroupResource(), next.GetName(), fmt.Errorf("it has changed"))
	}
	onlyStatus := action.GetSubresource() == "status"
	changed := false
	switch next := next.(type) {
	case *appsv1.Deployment:
		changed = keepOther(&next.Spec, &next.Status, &old.(*appsv1.Deployment).Spec, &old.(*appsv1.Deployment).Status, onlyStatus)
	case *appsv1.ReplicaSet:
		changed = keepOther(&next.Spec, &next.Status, &old.(*appsv1.ReplicaSet).Spec, &old.(*appsv1.ReplicaSet).Status, onlyStatus)
	case *batchv1.CronJob:
		changed = keepOther(&next.Spec, &next.Status, &old.(*batchv1.CronJob).Spec, &old.(*batchv1.CronJob).Status, onlyStatus)
	case *appsv1.DaemonSet:
		changed = keepOther(&next.Spec, &next.Status, &old.(*appsv1.DaemonSet).Spec, &old.(*appsv1.DaemonSet).Status, onlyStatus)
	}
	next.SetGeneration(old.GetGeneration())
	if changed {
		next.SetGeneration(old.GetGeneration() + 1)
	}
	next.SetResourceVersion(u.version())
	return true, next, u.client.Tracker().Update(update.GetResource(), next, "default")
}

// keepOther preserves the part (spec or status) that an update does not address, and reports whether the spec changes.
func keepOther[S, T any](spec *S, status *T, oldSpec *S, oldStatus *T, onlyStatus bool) bool {
	if onlyStatus {
		*spec = *oldSpec
		return false
	}
	*status = *oldStatus
	return !apiequality.Semantic.DeepEqual(*spec, *oldSpec)
}

func (u upstreamAPI) remove(action clienttesting.Action) (bool, runtime.Object, error) {
	u.lock.Lock()
	defer u.lock.Unlock()
	gone := action.(clienttesting.DeleteAction)
	stored, err := u.client.Tracker().Get(gone.GetResource(), "default", gone.GetName())
	if err != nil {
		return true, nil, err
	}
	o := stored.DeepCopyObject().(placement.Object)
	if o.GetDeletionTimestamp() == nil {
		o.SetDeletionTimestamp(new(metav1.NewTime(time.Now().Add(30 * time.Second))))
	}
	o.SetResourceVersion(u.version()) // upstream orders events by version, so a deletion needs one too
	if err := u.client.Tracker().Update(gone.GetResource(), o, "default"); err != nil {
		return true, nil, err
	}
	if pod, isPod := o.(*corev1.Pod); isPod && pod.Spec.NodeName != "" && !placement.Finished(pod) && gone.GetDeleteOptions().GracePeriodSeconds == nil {
		return true, nil, nil
	}
	return true, nil, u.client.Tracker().Delete(gone.GetResource(), "default", gone.GetName())
}

func (u upstreamAPI) must(err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatalf("%v", err)
	}
}

// resource is what the typed clients have in common.
type resource[T any] interface {
	Get(ctx context.Context, name string, options metav1.GetOptions) (*T, error)
	Update(ctx context.Context, object *T, options metav1.UpdateOptions) (*T, error)
}

// get reads an object that must be there.
func get[T any](u upstreamAPI, from resource[T], name string) *T {
	object, err := from.Get(context.Background(), name, metav1.GetOptions{})
	u.must(err)
	return object
}

// edit changes an object that must be there.
func edit[T any](u upstreamAPI, in resource[T], name string, change func(*T)) {
	object := get(u, in, name)
	change(object)
	_, err := in.Update(context.Background(), object, metav1.UpdateOptions{})
	u.must(err)
}

// all returns pointers to the items of a list.
func all[T any](items []T) []*T {
	pointers := make([]*T, len(items))
	for i := range items {
		pointers[i] = &items[i]
	}
	return pointers
}

func (u upstreamAPI) pods() []*corev1.Pod {
	list, err := u.client.CoreV1().Pods("default").List(context.Background(), metav1.ListOptions{})
	u.must(err)
	return all(list.Items)
}

func (u upstreamAPI) editPod(name string, change func(*corev1.Pod)) {
	for _, p := range u.pods() {
		if p.Name == name {
			change(p)
			_, err := u.client.CoreV1().Pods("default").Update(context.Background(), p, metav1.UpdateOptions{})
			u.must(err)
		}
	}
}

func (u upstreamAPI) deletePod(name string) {
	u.must(u.client.CoreV1().Pods("default").Delete(context.Background(), name, metav1.DeleteOptions{}))
}

func (u upstreamAPI) endPods() {
	for _, p := range u.pods() {
		if p.DeletionTimestamp != nil {
			u.must(u.client.CoreV1().Pods("default").Delete(context.Background(), p.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}))
		}
	}
}

// livePlans lets time pass in one of our worlds, and plans an object whenever a plan has asked for it.
func livePlans(w *world.World, t fataler, ref placement.Ref, length time.Duration) {
	t.Helper()
	for end := time.Now().Add(length); time.Now().Before(end); {
		var again time.Time
		for round := 0; ; round++ {
			w.Now = time.Now().Add(time.Duration(round) * time.Microsecond) // no two plans have the same time
			plan := Plan(w.View, ref, w.Now)
			if err := w.Apply(plan); err != nil {
				t.Fatalf("apply: %v", err)
			}
			again = plan.Recheck
			if len(plan.Changes) == 0 {
				break
			}
			if round > 100 {
				t.Fatalf("100 plans and still no rest")
			}
		}
		if again.IsZero() || again.After(end) {
			again = end
		}
		time.Sleep(max(time.Until(again), time.Millisecond))
	}
}

// withPod applies do to a pod of our world, if the pod still exists.
func withPod(w *world.World, name string, do func(*corev1.Pod)) {
	if p, ok := w.View.Pod("default", name); ok {
		do(p.Object)
	}
}
