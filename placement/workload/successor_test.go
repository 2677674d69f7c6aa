package workload

import (
	"strconv"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/onewriter"
	"shoal/placement"
	"shoal/placement/internal/world"
	"shoal/placement/replvol"
)

// writerOf returns a Deployment whose pod mounts a claim.
func writerOf(name, claim string) *appsv1.Deployment {
	d := makeDeployment(1, "v1", intstr.FromInt32(1), intstr.FromInt32(0))
	d.Name = name
	d.UID = types.UID(name)
	d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	d.Spec.Selector.MatchLabels["app"] = name
	d.Spec.Template.Labels["app"] = name
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
	d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
	d.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	return d
}

// createsPod plans a workload once, and applies the plan.
func (c cluster) createsPod(kind, name string) bool {
	c.t.Helper()
	before := len(c.Pods("default"))
	plan := Plan(c.View, placement.Ref{Kind: kind, NamespacedName: types.NamespacedName{Namespace: "default", Name: name}}, c.Now)
	if err := c.Apply(plan); err != nil {
		c.t.Fatalf("%v", err)
	}
	created := len(c.Pods("default")) > before
	if !created && plan.Recheck.IsZero() {
		c.t.Fatalf("%s has no pod, and is not planned again", name)
	}
	return created
}

func TestSuccessorIsCreatedAfterTheDeletion(t *testing.T) {
	endings := map[string]func(cluster, *appsv1.Deployment){
		"deleted": func(c cluster, d *appsv1.Deployment) { c.Remove(d) },
		"deleted with its ReplicaSet": func(c cluster, d *appsv1.Deployment) {
			c.Remove(c.View.ReplicaSets.Of(d.UID)[0])
			c.Remove(d)
		},
		"scaled to 0": func(c cluster, d *appsv1.Deployment) {
			d.Spec.Replicas = new(int32(0))
			c.Put(d)
		},
		"given another claim": func(c cluster, _ *appsv1.Deployment) { c.Put(writerOf("db", "other")) },
	}
	for name, end := range endings {
		for _, kind := range []string{placement.KindDeployment, placement.KindStatefulSet} {
			c := cluster{world.New(), t}
			c.Put(writerOf("db", "rows"))
			c.createsPod(placement.KindDeployment, "db")
			c.Bind(c.Pods("default")[0], "node")
			old := c.Pods("default")[0]
			end(c, writerOf("db", "rows"))
			next := writerOf("next", "rows")
			if kind == placement.KindDeployment {
				c.Put(next)
			} else {
				c.Put(&appsv1.StatefulSet{ObjectMeta: next.ObjectMeta, Spec: appsv1.StatefulSetSpec{
					Replicas: next.Spec.Replicas, Selector: next.Spec.Selector, Template: next.Spec.Template,
				}})
			}
			if c.createsPod(kind, "next") {
				t.Errorf("%s: the %s got its pod before the old pod was deleted", name, kind)
				continue
			}
			c.DeleteNow(old) // it stays Terminating, as on a dead node
			if !c.createsPod(kind, "next") {
				t.Errorf("%s: the %s waits for the old pod's node", name, kind)
			}
		}
	}
}

func TestSuccessorRuleLetsWorkloadsShareAClaim(t *testing.T) {
	c := cluster{world.New(), t}
	for _, name := range []string{"db", "backup"} {
		c.Put(writerOf(name, "rows"))
		if !c.createsPod(placement.KindDeployment, name) {
			t.Errorf("%s has no pod", name)
		}
	}
	rolling := writerOf("db", "rows")
	rolling.Spec.Strategy = makeDeployment(1, "", intstr.FromInt32(1), intstr.FromInt32(0)).Spec.Strategy
	rolling.Spec.Template.Spec.Containers[0].Image = "v2"
	c.Put(rolling)
	if !c.createsPod(placement.KindDeployment, "db") {
		t.Error("a rolling update creates no pod beside the old one")
	}
}

func TestSuccessorWaitsForTheRunOfADeletedCronJob(t *testing.T) {
	c := cluster{world.New(), t}
	cronJob := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "dump", UID: "dump"}}
	run := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "dump-1", UID: "dump-1"}}
	run.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(cronJob, cronJobKind)}
	spec := writerOf("next", "rows").Spec.Template.Spec
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "run", UID: "run"}, Spec: spec}
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(run, jobKind)}
	c.Put(cronJob)
	c.Put(run)
	c.Put(pod)
	if awaitsDeletion(c.View, "default", &spec, "next") {
		t.Error("a run holds back a service that shares its claim")
	}
	c.Remove(cronJob)
	if !awaitsDeletion(c.View, "default", &spec, "next") {
		t.Error("the successor does not wait for the deletion of the run")
	}
}

func TestSuccessorOnSharedStorageWaitsForTheExit(t *testing.T) {
	nfs := &corev1.NFSVolumeSource{Server: "nas", Path: "/db"}
	for name, test := range map[string]struct {
		volume             corev1.PersistentVolumeSource
		inline, concurrent bool
		waits              bool
	}{
		"an NFS volume":        {inline: true, waits: true},
		"a claim on NFS":       {volume: corev1.PersistentVolumeSource{NFS: nfs}, waits: true},
		"a local claim":        {volume: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{}}},
		"a replicated claim":   {volume: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: replvol.Driver}}},
		"two writers may meet": {inline: true, concurrent: true},
	} {
		for _, ending := range []string{"the pod exits", "the node is unreachable", "the pod is stuck"} {
			c := cluster{world.New(), t}
			node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}}
			node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
			c.Put(node.DeepCopy())
			c.Put(&corev1.PersistentVolume{
				ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: corev1.PersistentVolumeSpec{PersistentVolumeSource: test.volume},
			})
			c.Put(&corev1.PersistentVolumeClaim{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "rows"}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pv"},
			})
			d := writerOf("db", "rows")
			if test.inline {
				d.Spec.Template.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{NFS: nfs}
			}
			d.Annotations = map[string]string{onewriter.Concurrent: strconv.FormatBool(test.concurrent)}
			c.Put(d)
			c.createsPod(placement.KindDeployment, "db")
			c.Bind(c.Pods("default")[0], "node")
			old := c.Pods("default")[0].DeepCopy()
			old.DeletionTimestamp = &metav1.Time{Time: c.Now.Add(30 * time.Second)}
			c.Put(old)
			if c.createsPod(placement.KindDeployment, "db") == test.waits {
				t.Fatalf("%s: the successor should wait: %t", name, test.waits)
			}
			if !test.waits {
				break
			}
			switch ending {
			case "the pod exits":
				c.Remove(old)
			case "the node is unreachable":
				node.Status.Conditions[0].Status = corev1.ConditionUnknown
				c.Put(node)
				if c.createsPod(placement.KindDeployment, "db") {
					t.Errorf("%s: the successor does not wait until the unreachable node has fenced the pod", name)
				}
				c.Remove(old)
			default:
				c.Now = old.DeletionTimestamp.Add(exitMargin + time.Second)
			}
			if !c.createsPod(placement.KindDeployment, "db") {
				t.Errorf("%s: the successor still waits after %s", name, ending)
			}
		}
	}
}
