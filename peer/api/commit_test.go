package api_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/api"
	"shoal/peer/node/events"
	"shoal/placement"
)

const leader = "system:shoal:leader"

// changing returns a change of an object, with its UID and version as preconditions.
func changing(verb placement.Verb, object placement.Object) placement.Change {
	return placement.Updating(verb, object, object)
}

func committed(t *testing.T, changes ...placement.Change) {
	t.Helper()
	revision, errs := shared.Server.CommitEach(t.Context(), leader, changes)
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	if revision == 0 {
		t.Error("committed at no revision")
	}
}

func replicaSet(namespace, name string) *appsv1.ReplicaSet {
	labels := map[string]string{"app": name}
	return &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec: appsv1.ReplicaSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: boundPod(namespace, name, "").Spec},
		},
	}
}

// TestCommitOneDecision commits a ReplicaSet and its already bound pods at once, as a leader does.
func TestCommitOneDecision(t *testing.T) {
	namespace(t, "decided")
	changes := []placement.Change{{Verb: placement.Create, Object: replicaSet("decided", "rs")}}
	for i := range 20 {
		changes = append(changes, placement.Change{Verb: placement.Create, Object: boundPod("decided", fmt.Sprint("p", i), "somewhere")})
	}
	changes[1].Object.SetOwnerReferences([]metav1.OwnerReference{
		{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "rs", UID: "rs", Controller: new(true)},
	})
	begin := time.Now()
	committed(t, changes...)
	t.Logf("%d objects in %v", len(changes), time.Since(begin))

	pod := must(admin.CoreV1().Pods("decided").Get(t.Context(), "p7", metav1.GetOptions{}))(t)
	if pod.Spec.NodeName != "somewhere" || pod.Spec.ServiceAccountName != "default" || pod.Status.Phase != corev1.PodPending {
		t.Errorf("defaults and admission did not run: %+v", pod.Spec)
	}
	for name, want := range map[string]int64{"p0": api.DefaultTolerationSeconds, "p7": 300} { // a replica and a bare pod
		tolerations := must(admin.CoreV1().Pods("decided").Get(t.Context(), name, metav1.GetOptions{}))(t).Spec.Tolerations
		if len(tolerations) != 2 || *tolerations[0].TolerationSeconds != want || *tolerations[1].TolerationSeconds != want {
			t.Errorf("%s has the tolerations %+v, want two of %d s", name, tolerations, want)
		}
	}
	if len(pod.Spec.Tolerations) != 2 || len(pod.Spec.Volumes) != 1 {
		t.Errorf("%d tolerations, %d volumes", len(pod.Spec.Tolerations), len(pod.Spec.Volumes))
	}

	pod.Status.Phase, pod.Status.PodIP = corev1.PodRunning, "10.32.0.7"
	unscheduled := boundPod("decided", "late", "")
	committed(t, changing(placement.UpdateStatus, pod), placement.Change{Verb: placement.Create, Object: unscheduled})
	late := must(admin.CoreV1().Pods("decided").Get(t.Context(), "late", metav1.GetOptions{}))(t)
	late.Spec.NodeName = "there"
	pod.ResourceVersion = "" // its status changed meanwhile
	zero := int64(0)
	ended := changing(placement.Delete, pod)
	ended.GracePeriodSeconds = &zero
	committed(t, changing(placement.Bind, late), ended)
	late = must(admin.CoreV1().Pods("decided").Get(t.Context(), "late", metav1.GetOptions{}))(t)
	if late.Spec.NodeName != "there" {
		t.Errorf("bound to %q", late.Spec.NodeName)
	}
}

// TestCommitDisruption deletes a pod gracefully and records the reason in the same transaction, also from a stale copy of the pod.
func TestCommitDisruption(t *testing.T) {
	namespace(t, "disrupted")
	committed(t, placement.Change{Verb: placement.Create, Object: boundPod("disrupted", "p", "somewhere")})
	seen := must(admin.CoreV1().Pods("disrupted").Get(t.Context(), "p", metav1.GetOptions{}))(t)
	running := seen.DeepCopy()
	running.Status.Phase = corev1.PodRunning
	must(admin.CoreV1().Pods("disrupted").UpdateStatus(t.Context(), running, metav1.UpdateOptions{}))(t)

	seen.ResourceVersion = ""
	why := &corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler,
		Message: "for a test"}
	other := seen.DeepCopy()
	other.UID = "another"
	ending := func(pod *corev1.Pod) placement.Change {
		change := changing(placement.Delete, pod)
		change.Disruption = why
		return change
	}
	_, errs := shared.Server.CommitEach(t.Context(), leader, []placement.Change{ending(other)})
	if !apierrors.IsConflict(errs[0]) {
		t.Errorf("another pod of that name: %v, want a conflict", errs[0])
	}
	committed(t, ending(seen))
	pod := must(admin.CoreV1().Pods("disrupted").Get(t.Context(), "p", metav1.GetOptions{}))(t)
	if pod.DeletionTimestamp == nil || pod.Status.Phase != corev1.PodRunning {
		t.Errorf("deletion %v, phase %s", pod.DeletionTimestamp, pod.Status.Phase)
	}
	for _, condition := range pod.Status.Conditions {
		if condition.Type == corev1.DisruptionTarget && condition.Reason == why.Reason && condition.Message == why.Message &&
			!condition.LastTransitionTime.IsZero() {
			return
		}
	}
	t.Errorf("conditions %+v", pod.Status.Conditions)
}

// TestCommitIsAtomic checks that nothing of a decision is stored if one of its changes is refused or conflicts.
func TestCommitIsAtomic(t *testing.T) {
	namespace(t, "atomic")
	good := func(name string) placement.Change {
		return placement.Change{Verb: placement.Create, Object: configMap("atomic", name)}
	}
	absent := func(name string) {
		t.Helper()
		if _, err := admin.CoreV1().ConfigMaps("atomic").Get(t.Context(), name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("%s: %v, want NotFound", name, err)
		}
	}

	_, errs := shared.Server.CommitEach(t.Context(), leader, []placement.Change{good("one"), good("Not A Name")})
	if !errors.Is(errs[0], api.ErrNotCommitted) || !apierrors.IsInvalid(errs[1]) {
		t.Errorf("refused: %v", errs)
	}
	absent("one")

	committed(t, good("two"))
	stale := must(admin.CoreV1().ConfigMaps("atomic").Get(t.Context(), "two", metav1.GetOptions{}))(t)
	changed := stale.DeepCopy()
	changed.Data = map[string]string{"a": "b"}
	must(admin.CoreV1().ConfigMaps("atomic").Update(t.Context(), changed, metav1.UpdateOptions{}))(t)
	_, errs = shared.Server.CommitEach(t.Context(), leader, []placement.Change{good("three"), changing(placement.Update, stale)})
	if !errors.Is(errs[0], api.ErrNotCommitted) || !apierrors.IsConflict(errs[1]) {
		t.Errorf("stale: %v", errs)
	}
	absent("three")
	_, errs = shared.Server.CommitEach(t.Context(), leader, []placement.Change{good("two"), good("four")})
	if !apierrors.IsAlreadyExists(errs[0]) || !errors.Is(errs[1], api.ErrNotCommitted) {
		t.Errorf("exists: %v", errs)
	}
	absent("four")
}

// TestWriteActsLikeARequest writes what a node does: pod statuses and events.
func TestWriteActsLikeARequest(t *testing.T) {
	namespace(t, "written")
	ctx, pods := t.Context(), admin.CoreV1().Pods("written")
	pod := must(pods.Create(ctx, boundPod("written", "web", "somewhere"), metav1.CreateOptions{}))(t)
	pod.Status.Phase = corev1.PodRunning
	pod.Spec.Containers[0].Image = "ignored"
	if err := shared.Server.Write(ctx, changing(placement.UpdateStatus, pod)); err != nil {
		t.Fatal(err)
	}
	stored := must(pods.Get(ctx, "web", metav1.GetOptions{}))(t)
	if stored.Status.Phase != corev1.PodRunning || stored.Spec.Containers[0].Image == "ignored" {
		t.Errorf("phase %s, image %s", stored.Status.Phase, stored.Spec.Containers[0].Image)
	}
	if err := shared.Server.Write(ctx, changing(placement.UpdateStatus, pod)); !apierrors.IsConflict(err) {
		t.Errorf("a stale version: %v", err)
	}
	stored.Status.PodIP = "no address"
	if err := shared.Server.Write(ctx, changing(placement.UpdateStatus, stored)); !apierrors.IsInvalid(err) {
		t.Errorf("an invalid status: %v", err)
	}
	if err := pods.Delete(ctx, "web", *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
	if err := shared.Server.Write(ctx, changing(placement.UpdateStatus, pod)); !apierrors.IsNotFound(err) {
		t.Errorf("a deleted pod: %v", err)
	}

	recorders, end := events.Source{Client: admin, Node: "somewhere", Write: shared.Server.Write}.Recorders(ctx)
	defer end()
	for range 2 { // a create and a patch
		recorders("kubelet").Event(pod, corev1.EventTypeNormal, "Started", "Container started")
	}
	polling.Soon(t, "one event with the count 2", func(ctx context.Context) error {
		list, err := admin.CoreV1().Events("written").List(ctx, metav1.ListOptions{FieldSelector: "reason=Started"})
		if err == nil && (len(list.Items) != 1 || list.Items[0].Count != 2 || list.Items[0].UID == "") {
			return fmt.Errorf("events: %+v", list.Items)
		}
		return err
	})
}
