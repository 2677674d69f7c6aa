package workload

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/composepod"
	"shoal/internal/testkit/safety"
	"shoal/internal/writers"
	"shoal/placement"
	"shoal/placement/internal/world"
)

// claimsInUse returns the claims of the active pods, and "" for each pod without one. No two pods may have the same, also while one exits.
func (c cluster) claimsInUse() (active []string) {
	c.t.Helper()
	var all []string
	for _, pod := range c.Pods("default") {
		claim := ""
		for _, target := range writers.Of(&pod.Spec) {
			if claim = target.Claim; slices.Contains(all, claim) {
				c.t.Fatalf("%v", safety.TwoWriters.Errorf("two pods have the claim %s", claim))
			}
			all = append(all, claim)
		}
		if placement.Active(pod) {
			active = append(active, claim)
		}
	}
	slices.Sort(active)
	return active
}

func TestReplicasHandOnTheirClaims(t *testing.T) {
	c := cluster{world.New(), t}
	ready := corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}
	c.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}, Status: ready})
	for _, name := range []string{"data", "data-2", "data-3"} {
		c.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}})
	}
	d := makeDeployment(3, "v1", intstr.FromInt32(0), intstr.FromInt32(1))
	template := &corev1.PersistentVolumeClaimTemplate{}
	template.Annotations = map[string]string{composepod.ReplicaClaimAnnotation: "data"}
	source := corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: template}}
	d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
	d.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	c.Put(d)
	// Each deleted pod is still exiting in several turns.
	settle := func(step string, want ...string) {
		t.Helper()
		for round := range 60 {
			c.plan()
			c.claimsInUse()
			for _, pod := range c.Pods("default") {
				if pod.Spec.NodeName == "" {
					c.Bind(pod, "node")
				} else if placement.Active(pod) && !placement.Ready(pod) {
					c.Run(pod, true)
				}
			}
			if round%4 == 3 {
				c.EndTerminating(func(*corev1.Pod) bool { return false })
			}
		}
		if got, status := c.claimsInUse(), c.deployment().Status; !slices.Equal(got, want) || int(status.UpdatedReplicas) != len(want) {
			t.Fatalf("%s: %d pods are updated, and the pods have the claims %q, want %q", step, status.UpdatedReplicas, got, want)
		}
	}
	change := func(replicas int32, image string) {
		c.edit(func(d *appsv1.Deployment) {
			d.Spec.Replicas, d.Spec.Template.Spec.Containers[0].Image = &replicas, image
		})
	}
	settle("the start", "data", "data-2", "data-3")
	change(3, "v2")
	settle("an update", "data", "data-2", "data-3")
	c.DeleteNow(c.Pods("default")[1])
	settle("an eviction", "data", "data-2", "data-3")
	change(2, "v2")
	settle("fewer replicas", "data", "data-2")
	change(4, "v2")
	settle("more replicas than claims", "", "data", "data-2", "data-3")
	change(4, "v3")
	settle("an update of those", "", "data", "data-2", "data-3")
	change(3, "v3")
	settle("as many replicas as claims", "data", "data-2", "data-3")
	change(2, "v4")
	settle("an update with fewer replicas", "data", "data-2")
}
