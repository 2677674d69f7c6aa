package workload

import (
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/onewriter"
	"shoal/internal/rules/protocol"
	"shoal/placement"
	"shoal/placement/internal/world"
)

var (
	onClaim = corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "rows"}}
	onNFS   = corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/db"}}
	onHost  = corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/db"}}
)

type deploymentEdit = func(*appsv1.Deployment)

func mount(t *corev1.PodTemplateSpec, source corev1.VolumeSource) {
	t.Spec.Volumes = []corev1.Volume{{Name: "files", VolumeSource: source}}
	t.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "files", MountPath: "/files"}}
}

func writing(source corev1.VolumeSource) deploymentEdit {
	return func(d *appsv1.Deployment) { mount(&d.Spec.Template, source) }
}

func defaultStrategy(d *appsv1.Deployment) {
	d.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.Parse("25%")), MaxUnavailable: new(intstr.Parse("25%"))}
}

func annotated(key, value string) deploymentEdit {
	return func(d *appsv1.Deployment) { d.Annotations[key] = value }
}

func sized(n int32) deploymentEdit { return func(d *appsv1.Deployment) { d.Spec.Replicas = &n } }

func withImage(image string) deploymentEdit {
	return func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image }
}

// runningSingle returns a Deployment of one replica with the API's default strategy, whose pod runs on n0.
func runningSingle(t *testing.T, edits ...deploymentEdit) cluster {
	d := makeDeployment(1, "v1", intstr.FromInt32(1), intstr.FromInt32(0))
	d.Annotations = map[string]string{}
	defaultStrategy(d)
	for _, edit := range edits {
		edit(d)
	}
	c := cluster{world.New(), t}
	c.Put(d)
	c.settle()
	return c
}

// overlaps reports whether a successor is created while the old pods exist. It then lets the Deployment settle.
func (c cluster) overlaps() bool {
	before := len(c.Pods("default"))
	for range 3 {
		c.plan()
	}
	overlaps := len(c.Pods("default")) > before
	c.settle()
	return overlaps
}

// https://github.com/helm/charts/pull/6343, https://github.com/stategraph/stategraph/issues/526
func TestOnlyWriterIsRecreatedByDefault(t *testing.T) {
	readOnly := func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].VolumeMounts[0].ReadOnly = true }
	statedSurge := func(d *appsv1.Deployment) { d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromInt32(1)) }
	socket := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/agent.sock"}}
	for name, test := range map[string]struct {
		edits []deploymentEdit
		rolls bool
	}{
		"a claim":            {edits: []deploymentEdit{writing(onClaim)}},
		"an NFS share":       {edits: []deploymentEdit{writing(onNFS)}},
		"a host path":        {edits: []deploymentEdit{writing(onHost)}},
		"no volume":          {rolls: true},
		"a socket":           {edits: []deploymentEdit{writing(socket)}, rolls: true},
		"a reader":           {edits: []deploymentEdit{writing(onClaim), readOnly}, rolls: true},
		"two replicas":       {edits: []deploymentEdit{writing(onClaim), sized(2)}, rolls: true},
		"a stated maxSurge":  {edits: []deploymentEdit{writing(onClaim), statedSurge}, rolls: true},
		"concurrent writers": {edits: []deploymentEdit{writing(onClaim), annotated(onewriter.Concurrent, "true")}, rolls: true},
	} {
		c := runningSingle(t, test.edits...)
		for _, image := range []string{"v2", "v1"} { // the second is an undo
			c.edit(withImage(image))
			if got := c.overlaps(); got != test.rolls {
				t.Errorf("%s: the update to %s rolls: %t", name, image, got)
			}
			size := *c.deployment().Spec.Replicas
			if s := c.deployment().Status; s.UpdatedReplicas != size || s.Replicas != size || s.AvailableReplicas != size {
				t.Errorf("%s: the update to %s ends with %+v", name, image, s)
			}
		}
	}
}

func TestRollbackRecreatesTheOnlyWriter(t *testing.T) {
	for _, image := range []string{"crash", "missing", "unready"} {
		g := newGuarded(t, 1, func(d *appsv1.Deployment) {
			defaultStrategy(d)
			writing(onClaim)(d)
		})
		g.broken = func(*corev1.Pod) string {
			if pods := g.Pods("default"); len(pods) > 1 {
				t.Fatalf("%s: there are %d pods", image, len(pods))
			}
			return ""
		}
		g.deploy(image)
		g.run(15 * time.Minute)
		g.expect("v1:1", "RolledBack")
	}
}

// A leader of the last release has begun the update, and its new pod never becomes ready.
func TestBegunRollingUpdateKeepsItsOldPod(t *testing.T) {
	c := runningSingle(t, writing(onClaim), annotated(onewriter.Concurrent, "true"))
	old := c.Pods("default")[0].Name
	c.edit(withImage("v2"))
	c.plan()
	c.edit(annotated(onewriter.Concurrent, "false"))
	c.plan()
	if pod, found := c.View.Pod("default", old); !found || !placement.Active(pod.Object) {
		t.Error("the only pod that works was stopped")
	}
}

func TestOnlyWorkerStopsBeforeItsSuccessor(t *testing.T) {
	converted := func(d *appsv1.Deployment) {
		d.Labels = map[string]string{composepod.ProjectLabel: "shop"}
		d.Annotations[composepod.OverlapAnnotation] = composepod.IfListening
	}
	for name, test := range map[string]struct {
		edits     []deploymentEdit
		listening corev1.ConditionStatus
		overlaps  bool
	}{
		"a worker":               {edits: []deploymentEdit{converted}, listening: corev1.ConditionFalse},
		"a server":               {edits: []deploymentEdit{converted}, listening: corev1.ConditionTrue, overlaps: true},
		"a node does not say":    {edits: []deploymentEdit{converted}, overlaps: true},
		"several workers":        {edits: []deploymentEdit{converted, sized(2)}, listening: corev1.ConditionFalse, overlaps: true},
		"without the annotation": {listening: corev1.ConditionFalse, overlaps: true},
	} {
		for how, replace := range map[string]func(cluster){
			"an update":   func(c cluster) { c.edit(withImage("v2")) },
			"an eviction": func(c cluster) { c.terminate(c.Pods("default")[0]) },
		} {
			c := runningSingle(t, test.edits...)
			c.putNode("n0", corev1.ConditionTrue, protocol.Current)
			for _, pod := range c.Pods("default") {
				if test.listening != "" {
					c.EditPod(pod, func(p *corev1.Pod) {
						p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: composepod.Listening, Status: test.listening})
					})
				}
			}
			replace(c)
			if got := c.overlaps(); got != test.overlaps {
				t.Errorf("%s, %s: the pods overlap: %t", name, how, got)
			}
			if _, available := c.counts(); available != *c.deployment().Spec.Replicas {
				t.Errorf("%s, %s: %d pods are available", name, how, available)
			}
		}
	}
}

func (c cluster) terminate(pod *corev1.Pod) {
	c.EditPod(pod, func(p *corev1.Pod) {
		p.DeletionTimestamp = new(p.CreationTimestamp)
		p.DeletionTimestamp.Time = c.Now.Add(30 * time.Second)
	})
}

func (c cluster) putNode(name string, ready corev1.ConditionStatus, level protocol.Level) {
	node := &corev1.Node{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	node.Status.DeclaredFeatures = []string{level.NodeFeature()}
	c.Put(node)
}

func (c cluster) isMarked() bool { return slices.ContainsFunc(c.Pods("default"), fencing.IsOnlyWriter) }

func TestOnlyWriterOfSharedStorageIsMarked(t *testing.T) {
	for name, test := range map[string]struct {
		edits []deploymentEdit
		mode  corev1.PersistentVolumeAccessMode
		want  bool
	}{
		"an NFS share":       {edits: []deploymentEdit{writing(onNFS)}, want: true},
		"a shared claim":     {edits: []deploymentEdit{writing(onClaim)}, mode: corev1.ReadWriteMany, want: true},
		"an exclusive claim": {edits: []deploymentEdit{writing(onClaim)}, mode: corev1.ReadWriteOnce},
		"a host path":        {edits: []deploymentEdit{writing(onHost)}},
		"two replicas":       {edits: []deploymentEdit{writing(onNFS), sized(2)}},
		"concurrent writers": {edits: []deploymentEdit{writing(onNFS), annotated(onewriter.Concurrent, "true")}},
	} {
		c := runningSingle(t, test.edits...)
		c.Put(&corev1.PersistentVolume{Name: "pv", Spec: corev1.PersistentVolumeSpec{NFS: onNFS.NFS}})
		c.Put(&corev1.PersistentVolumeClaim{Namespace: "default", Name: "rows", Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: "pv", AccessModes: []corev1.PersistentVolumeAccessMode{test.mode},
		}})
		c.settle()
		if c.isMarked() != test.want {
			t.Errorf("%s: the running pod is marked: %t", name, !test.want)
		}
		c.Remove(c.Pods("default")[0])
		c.plan()
		if c.isMarked() != test.want {
			t.Errorf("%s: a new pod is marked: %t", name, !test.want)
		}
	}
}

func TestMarkFollowsTheReplicasAndAwaitsTheUpgrade(t *testing.T) {
	c := runningSingle(t, writing(onNFS))
	first := c.Pods("default")[0].UID
	c.edit(sized(2))
	c.settle()
	if c.isMarked() {
		t.Error("one of two replicas is marked")
	}
	c.putNode("n1", corev1.ConditionTrue, protocol.Oldest)
	c.edit(sized(1))
	c.settle()
	if c.isMarked() || PlanDeployment(c.View, c.deployment(), c.Now).Recheck.IsZero() {
		t.Error("beside an older node, a running pod is marked, or is not looked at again")
	}
	c.putNode("n1", corev1.ConditionTrue, protocol.Current)
	c.settle()
	if !c.isMarked() || c.Pods("default")[0].UID != first {
		t.Error("after the upgrade, the running pod is not marked")
	}
}

func TestSuccessorWaitsForAnOnlyWriterOnAnUnreachableNode(t *testing.T) {
	c := runningSingle(t, writing(onNFS))
	c.putNode("n0", corev1.ConditionUnknown, protocol.Current)
	c.terminate(c.Pods("default")[0])
	if c.overlaps() {
		t.Error("the successor was created before the pod was fenced")
	}
	if _, available := c.counts(); available != 1 {
		t.Errorf("%d pods are available", available)
	}
}
