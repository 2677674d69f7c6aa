package workload

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/placement"
)

// newBudgets makes a world with a Deployment of ten and a budget named guard over it.
func newBudgets(t *testing.T, edit func(*policyv1.PodDisruptionBudget)) cluster {
	t.Helper()
	c := newCluster(t, makeDeployment(10, "v1", intstr.FromInt32(1), intstr.FromInt32(1)))
	b := &policyv1.PodDisruptionBudget{}
	b.Name, b.Namespace = "guard", "default"
	b.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	edit(b)
	c.Put(b)
	c.settle()
	return c
}

func (c cluster) budget() *policyv1.PodDisruptionBudget {
	b, _ := c.View.Budgets.Get("default", "guard")
	return b
}

// guard plans the budget and returns its status as text.
func (c cluster) guard() string {
	c.t.Helper()
	plan := Plan(c.View, placement.Ref{Kind: placement.KindBudget, NamespacedName: keyOf(c.budget())}, c.Now)
	if err := c.Apply(plan); err != nil {
		c.t.Fatalf("apply: %v", err)
	}
	s := c.budget().Status
	return fmt.Sprintf("%d of %d healthy, %d wanted, %d may go: %s", s.CurrentHealthy, s.ExpectedPods, s.DesiredHealthy, s.DisruptionsAllowed, s.Conditions[0].Reason)
}

func TestBudgets(t *testing.T) {
	for _, test := range []struct {
		name string
		edit func(*policyv1.PodDisruptionBudget)
		want string
	}{
		{"min", func(b *policyv1.PodDisruptionBudget) { b.Spec.MinAvailable = new(intstr.FromInt32(8)) },
			"10 of 10 healthy, 8 wanted, 2 may go: SufficientPods"},
		{"min share", func(b *policyv1.PodDisruptionBudget) { b.Spec.MinAvailable = new(intstr.FromString("75%")) },
			"10 of 10 healthy, 8 wanted, 2 may go: SufficientPods"},
		{"max", func(b *policyv1.PodDisruptionBudget) { b.Spec.MaxUnavailable = new(intstr.FromInt32(3)) },
			"10 of 10 healthy, 7 wanted, 3 may go: SufficientPods"},
		{"max share", func(b *policyv1.PodDisruptionBudget) { b.Spec.MaxUnavailable = new(intstr.FromString("25%")) },
			"10 of 10 healthy, 7 wanted, 3 may go: SufficientPods"},
		{"none", func(b *policyv1.PodDisruptionBudget) { b.Spec.MaxUnavailable = new(intstr.FromInt32(0)) },
			"10 of 10 healthy, 10 wanted, 0 may go: InsufficientPods"},
		{"everybody", func(b *policyv1.PodDisruptionBudget) {
			b.Spec.Selector, b.Spec.MinAvailable = &metav1.LabelSelector{}, new(intstr.FromInt32(1))
		}, "10 of 10 healthy, 1 wanted, 9 may go: SufficientPods"},
		{"nobody", func(b *policyv1.PodDisruptionBudget) {
			b.Spec.Selector, b.Spec.MinAvailable = nil, new(intstr.FromInt32(1))
		}, "0 of 0 healthy, 1 wanted, 0 may go: InsufficientPods"},
		{"nonsense", func(b *policyv1.PodDisruptionBudget) { b.Spec.MinAvailable = new(intstr.FromString("x")) },
			"0 of 0 healthy, 0 wanted, 0 may go: SyncFailed"},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := newBudgets(t, test.edit).guard(); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// TestBudgetFollows: unhealthy pods, evictions in progress and the size of the Deployment all take effect at once.
func TestBudgetFollows(t *testing.T) {
	c := newBudgets(t, func(b *policyv1.PodDisruptionBudget) { b.Spec.MaxUnavailable = new(intstr.FromInt32(3)) })
	c.guard()
	c.View.TakeDirty()
	c.Run(c.Pods("default")[0], false)
	dirty := false
	for _, ref := range c.View.TakeDirty() {
		dirty = dirty || ref.Kind == placement.KindBudget
	}
	if !dirty {
		t.Error("a pod's readiness asks for no plan of its budget")
	}
	if got := c.guard(); got != "9 of 10 healthy, 7 wanted, 2 may go: SufficientPods" {
		t.Error(got)
	}
	// The eviction API has granted two, of which one is never executed.
	b := c.budget().DeepCopy()
	b.Status.DisruptedPods = map[string]metav1.Time{c.Pods("default")[1].Name: metav1.NewTime(c.Now), c.Pods("default")[2].Name: metav1.NewTime(c.Now)}
	c.Put(b)
	if got := c.guard(); got != "7 of 10 healthy, 7 wanted, 0 may go: InsufficientPods" {
		t.Error(got)
	}
	c.DeleteNow(c.Pods("default")[1])
	plan := PlanBudget(c.View, c.budget(), c.Now)
	if want := c.Now.Add(evictionTimeout); !plan.Recheck.Equal(want) {
		t.Errorf("asks again at %s, want %s", plan.Recheck, want)
	}
	c.Now = c.Now.Add(evictionTimeout + time.Second)
	if got := c.guard(); got != "8 of 10 healthy, 7 wanted, 1 may go: SufficientPods" || c.budget().Status.DisruptedPods != nil {
		t.Error(got, c.budget().Status.DisruptedPods)
	}
}

// TestBudgetOverPodsWithoutSize: the expected number of pods is unknown if no scalable workload owns them.
func TestBudgetOverPodsWithoutSize(t *testing.T) {
	c := newBudgets(t, func(b *policyv1.PodDisruptionBudget) { b.Spec.MaxUnavailable = new(intstr.FromInt32(3)) })
	c.guard()
	p := &corev1.Pod{}
	p.Name, p.Namespace, p.Labels = "daemon", "default", map[string]string{"app": "web"}
	p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: placement.KindDaemonSet, Name: "d", UID: "d", Controller: new(true)}}
	c.Put(p)
	if got := c.guard(); got != "10 of 10 healthy, 7 wanted, 0 may go: SyncFailed" {
		t.Error(got)
	}
}

// TestBudgetOverACustomResource: the expected number of pods is the owner's scale, not the number of existing pods.
func TestBudgetOverACustomResource(t *testing.T) {
	c := newBudgets(t, func(b *policyv1.PodDisruptionBudget) {
		b.Spec.Selector, b.Spec.MaxUnavailable = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}, new(intstr.FromInt32(1))
	})
	// The owner has the name of a built-in kind, but another group.
	owner := placement.Scaled{Namespace: "default", APIVersion: "example.com/v1", Kind: placement.KindStatefulSet, Name: "db", UID: "db-uid"}
	for i := range 3 {
		p := &corev1.Pod{}
		p.Name, p.Namespace, p.Labels = fmt.Sprint("db-", i), "default", map[string]string{"app": "db"}
		p.OwnerReferences = []metav1.OwnerReference{{
			APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name, UID: owner.UID, Controller: new(true),
		}}
		c.Put(p)
		c.Run(p, true)
	}
	plan := PlanBudget(c.View, c.budget(), c.Now)
	if len(plan.Changes) != 0 || len(plan.Scales) != 1 || plan.Scales[0] != owner {
		t.Fatalf("before the size is known: %d changes, asks for %v", len(plan.Changes), plan.Scales)
	}
	c.View.TakeDirty()
	c.View.LearnScale(owner, placement.Scale{Replicas: 3})
	if dirty := c.View.TakeDirty(); len(dirty) != 1 || dirty[0].Kind != placement.KindBudget {
		t.Errorf("a size asks for %v", dirty)
	}
	if got := c.guard(); got != "3 of 3 healthy, 2 wanted, 1 may go: SufficientPods" {
		t.Error(got)
	}
	// One is evicted, and its operator has not replaced it yet.
	c.Remove(c.Pods("default")[0])
	if got := c.guard(); got != "2 of 3 healthy, 2 wanted, 0 may go: InsufficientPods" {
		t.Error(got)
	}
	c.View.LearnScale(owner, placement.Scale{Wrong: "no scale"})
	if got := c.guard(); got != "2 of 3 healthy, 2 wanted, 0 may go: SyncFailed" || c.budget().Status.Conditions[0].Message != "no scale" {
		t.Error(got, c.budget().Status.Conditions)
	}
}

// TestBudgetOverHugeDeployments: sizes whose sum overflows allow no disruption.
func TestBudgetOverHugeDeployments(t *testing.T) {
	c := newBudgets(t, func(b *policyv1.PodDisruptionBudget) { b.Spec.MaxUnavailable = new(intstr.FromInt32(3)) })
	for i := range 4 {
		rs := &appsv1.ReplicaSet{}
		rs.Name, rs.Namespace, rs.UID, rs.Spec.Replicas = fmt.Sprint("huge", i), "default", types.UID(fmt.Sprint("huge", i)), new(int32(1<<30))
		c.Put(rs)
		p := &corev1.Pod{}
		p.Name, p.Namespace, p.Labels = rs.Name, "default", map[string]string{"app": "web"}
		p.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(rs, replicaSetKind)}
		c.Put(p)
	}
	if got := c.guard(); got != "10 of 2147483647 healthy, 2147483644 wanted, 0 may go: InsufficientPods" {
		t.Error(got)
	}
}
