package turn

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/evacuation"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/fencing"
	"shoal/placement"
	"shoal/placement/internal/world"
)

// exitCluster has the nodes a, b and c, and one workload. Every pod that gets a node counts as a run.
type exitCluster struct {
	jobCluster
	runs map[types.UID]bool
}

func newExitCluster(t *testing.T, workload placement.Object) *exitCluster {
	c := &exitCluster{jobCluster{world.New(), t, newLeader()}, map[types.UID]bool{}}
	c.leader.view = c.View
	c.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns"}})
	for _, name := range []string{"a", "b", "c"} {
		c.Put(node(name, "4"))
	}
	c.Put(workload)
	c.pass(time.Second)
	return c
}

// pass lets time pass. Pods get the tolerations of admission, and start.
func (c *exitCluster) pass(length time.Duration) {
	for end := c.Now.Add(length); c.Now.Before(end); {
		c.run(250 * time.Millisecond)
		for _, p := range c.Pods("ns") {
			if p.Spec.NodeName == "" || c.runs[p.UID] {
				continue
			}
			c.runs[p.UID] = true
			c.EditPod(p, func(p *corev1.Pod) {
				if metav1.GetControllerOf(p).Kind != placement.KindDaemonSet {
					p.Spec.Tolerations = []corev1.Toleration{{
						Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute,
						TolerationSeconds: new(int64(3)),
					}}
				}
				p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Ready: true}}
				p.Status.ContainerStatuses[0].State.Running = &corev1.ContainerStateRunning{}
			})
			c.Run(p, true)
		}
	}
}

// exit reports a final exit as the node does.
func (c *exitCluster) exit(pod *corev1.Pod, code int32, reason string) *corev1.Pod {
	return c.EditPod(pod, func(p *corev1.Pod) {
		good := code == 0 && reason == exits.ReasonExited
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Ready: good}}
		p.Status.ContainerStatuses[0].State.Terminated = &corev1.ContainerStateTerminated{ExitCode: code, FinishedAt: metav1.NewTime(c.Now)}
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: exits.Condition, Status: corev1.ConditionTrue, Reason: reason})
		world.SetReady(p, good, c.Now)
	})
}

func (c *exitCluster) lose(name string) {
	lost := node(name, "4")
	lost.Status.Conditions[0].Status = corev1.ConditionUnknown
	lost.Spec.Taints = []corev1.Taint{
		{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: &metav1.Time{Time: c.Now}},
		{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule},
	}
	c.Put(lost)
}

func (c *exitCluster) evict(pod *corev1.Pod) {
	change := placement.Change{Verb: placement.Delete, Object: pod, Disruption: placement.Disrupted("EvictionByEvictionAPI", "", c.Now)}
	if err := c.Apply(placement.Plan{Changes: []placement.Change{change}}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *exitCluster) wantRuns(want int) {
	c.t.Helper()
	if len(c.runs) != want {
		c.t.Fatalf("%d runs, want %d; events: %q", len(c.runs), want, c.Events)
	}
}

func (c *exitCluster) tombstones() []*corev1.Pod {
	return slices.DeleteFunc(c.Pods("ns"), func(p *corev1.Pod) bool { return !exits.IsTombstone(p) })
}

func seedTemplate(once bool) corev1.PodTemplateSpec {
	template := corev1.PodTemplateSpec{Spec: pod("", "1").Spec}
	template.Spec.RestartPolicy = corev1.RestartPolicyAlways
	template.Labels = map[string]string{composepod.ServiceLabel: "seed"}
	template.Annotations = map[string]string{annotations.OnExit: annotations.ExitCompletes}
	if once {
		template.Annotations[annotations.OnCrash] = annotations.ExitStops
	}
	return template
}

// seedService returns a Deployment, or for 0 replicas a DaemonSet.
func seedService(replicas int32, once bool) placement.Object {
	meta, template := metav1.ObjectMeta{Namespace: "ns", Name: "seed"}, seedTemplate(once)
	selector := &metav1.LabelSelector{MatchLabels: template.Labels}
	if replicas == 0 {
		return &appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{
			Selector: selector, Template: template, UpdateStrategy: appsv1.DaemonSetUpdateStrategy{Type: appsv1.RollingUpdateDaemonSetStrategyType},
		}}
	}
	return &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{
		Replicas: &replicas, Selector: selector, Template: template, Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
	}}
}

// exitFaults take a pod from its node, and leave the nodes healthy.
var exitFaults = map[string]func(*exitCluster, *corev1.Pod){
	"network cut": func(c *exitCluster, p *corev1.Pod) {
		c.lose(p.Spec.NodeName)
		c.pass(time.Minute)
		c.Put(node(p.Spec.NodeName, "4"))
	},
	"deleted node": func(c *exitCluster, p *corev1.Pod) {
		c.Remove(node(p.Spec.NodeName, "4"))
		c.pass(2 * time.Minute)
		c.Put(node(p.Spec.NodeName, "4"))
	},
	"taint": func(c *exitCluster, p *corev1.Pod) {
		tainted := node(p.Spec.NodeName, "4")
		tainted.Spec.Taints = []corev1.Taint{{Key: "repair", Effect: corev1.TaintEffectNoExecute, TimeAdded: &metav1.Time{Time: c.Now}}}
		c.Put(tainted)
		c.pass(time.Minute)
		c.Put(node(p.Spec.NodeName, "4"))
	},
	"drain": func(c *exitCluster, p *corev1.Pod) {
		p = c.EditPod(p, func(p *corev1.Pod) {
			p.Annotations[evacuation.Surge] = evacuation.SurgeValue(p, c.Now.Add(time.Minute))
		})
		c.pass(time.Second)
		c.evict(p)
	},
	"reboot, and collection of finished pods": func(c *exitCluster, p *corev1.Pod) {
		c.leader.options.Repair.MaxTerminated = 0
		c.EditPod(p, func(p *corev1.Pod) { p.Status.Phase, p.Status.ContainerStatuses[0].Ready = corev1.PodFailed, false })
	},
}

func TestFinalExitOutlastsItsPod(t *testing.T) {
	for name, fault := range exitFaults {
		for _, replicas := range []int32{1, 3, 0} {
			for _, code := range []int32{0, 1} {
				t.Run(fmt.Sprintf("%s/replicas %d/code %d", name, replicas, code), func(t *testing.T) {
					c := newExitCluster(t, seedService(replicas, code != 0))
					all := len(c.Pods("ns"))
					var last *corev1.Pod
					for _, p := range c.Pods("ns") {
						last = c.exit(p, code, exits.ReasonExited)
					}
					c.pass(time.Second)
					fault(c, last)
					c.pass(time.Minute)
					c.wantRuns(all)
					if len(c.Pods("ns")) != all || len(c.tombstones()) == 0 {
						t.Fatalf("%d pods of %d, and %d tombstones", len(c.Pods("ns")), all, len(c.tombstones()))
					}
					tombstone := c.tombstones()[0]
					if !annotations.HasExited(tombstone) || tombstone.Status.ContainerStatuses[0].State.Terminated.ExitCode != code ||
						placement.Ready(tombstone) != (code == 0) {
						t.Errorf("the tombstone has the status %+v", tombstone.Status)
					}
					if d, is := c.View.Deployments.Get("ns", "seed"); is && d.Status.AvailableReplicas != replicas*(1-code) {
						t.Errorf("the Deployment has the status %+v", d.Status)
					}
					writes := c.Writes
					c.pass(time.Minute)
					if c.Writes != writes {
						t.Errorf("%d more writes", c.Writes-writes)
					}

					c.DeleteNow(tombstone)
					c.pass(time.Second)
					c.wantRuns(all + 1)
				})
			}
		}
	}
}

func TestUserRunsAFinishedServiceAgain(t *testing.T) {
	for _, replicas := range []int32{1, 0} {
		c := newExitCluster(t, seedService(replicas, true))
		all := len(c.Pods("ns"))
		c.DeleteNow(c.exit(c.Pods("ns")[0], 0, exits.ReasonExited))
		c.pass(time.Second)
		c.EndTerminating(nil)
		c.pass(time.Second)
		c.wantRuns(all + 1)

		for _, p := range c.Pods("ns") {
			c.evict(c.exit(p, 0, exits.ReasonExited))
		}
		c.pass(time.Second)
		changed := seedService(replicas, true)
		if d, is := changed.(*appsv1.Deployment); is {
			d.Spec.Template.Spec.Containers[0].Image = "v2"
		} else {
			changed.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0].Image = "v2"
		}
		c.Put(changed)
		c.pass(5 * time.Second)
		c.wantRuns(2*all + 1)
		if len(c.tombstones()) > 0 {
			t.Errorf("%d tombstones of the old version are left", len(c.tombstones()))
		}
	}
}

// A node of version 0.7 reports no condition.
func TestExitThatAnOldNodeReportedIsFinal(t *testing.T) {
	c := newExitCluster(t, seedService(1, false))
	p := c.EditPod(c.Pods("ns")[0], func(p *corev1.Pod) {
		p.Status.ContainerStatuses[0].State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	})
	exitFaults["network cut"](c, p)
	c.wantRuns(1)
}

func TestServiceWithoutRestartFailsOver(t *testing.T) {
	c := newExitCluster(t, seedService(1, false))
	exitFaults["network cut"](c, c.Pods("ns")[0])
	c.wantRuns(2)

	// It exits with 0 when its node stops it.
	p := c.Pods("ns")[0]
	c.evict(p)
	c.EditPod(p, func(p *corev1.Pod) {
		p.Status.Phase = corev1.PodSucceeded
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}}}
	})
	c.pass(time.Second)
	c.wantRuns(3)
}

func TestRunningPodThatRunsOnceGetsNoSuccessor(t *testing.T) {
	wantInterrupted := func(c *exitCluster) {
		t.Helper()
		c.pass(time.Second)
		c.wantRuns(1)
		if all := c.Pods("ns"); len(all) != 1 || !exits.IsTombstone(all[0]) || !exits.WasInterrupted(all[0]) || placement.Ready(all[0]) {
			t.Fatalf("the pods are %+v", all)
		}
	}

	c := newExitCluster(t, seedService(1, true))
	p := c.Pods("ns")[0]
	c.lose(p.Spec.NodeName)
	c.pass(10 * time.Minute)
	if all := c.Pods("ns"); len(all) != 1 || all[0].UID != p.UID || !placement.Active(all[0]) {
		t.Fatalf("the pod may finish on its unreachable node, but the pods are %+v", all)
	}
	c.Remove(node(p.Spec.NodeName, "4"))
	c.pass(time.Minute)
	wantInterrupted(c)

	c = newExitCluster(t, seedService(1, true))
	p = c.Pods("ns")[0]
	exitFaults["drain"](c, p)
	c.pass(5 * time.Second)
	c.wantRuns(1)
	c.exit(p, 0, exits.ReasonInterrupted)
	wantInterrupted(c)

	// Its node reports that it never started, and removes it.
	c = newExitCluster(t, seedService(1, true))
	c.evict(c.Pods("ns")[0])
	c.EndTerminating(nil)
	c.pass(time.Second)
	c.wantRuns(2)
}

func TestComposeJobNeverRunsBesideItself(t *testing.T) {
	template := seedTemplate(false)
	template.Annotations, template.Spec.RestartPolicy = nil, corev1.RestartPolicyNever
	c := newExitCluster(t, &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "seed", Labels: template.Labels}, Spec: batchv1.JobSpec{
		Completions: new(int32(1)), Parallelism: new(int32(1)), BackoffLimit: new(int32(3)), Template: template,
		Selector: &metav1.LabelSelector{MatchLabels: template.Labels},
	}})
	p := c.Pods("ns")[0]
	c.lose(p.Spec.NodeName)
	c.pass(10 * time.Minute)
	c.wantRuns(1)

	c.Put(node(p.Spec.NodeName, "4"))
	c.evict(p)
	c.pass(20 * time.Second)
	c.wantRuns(1)
	c.EndTerminating(nil)
	c.pass(time.Minute)
	c.wantRuns(2) // it was interrupted, and its file allows retries
}

// A tombstone has no volumes, so it needs no fencing.
func TestTombstoneOfAnOnlyWriterGetsItsStatus(t *testing.T) {
	d := seedService(1, true).(*appsv1.Deployment)
	spec := &d.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "share", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/rows"}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "share", MountPath: "/rows"}}
	c := newExitCluster(t, d)
	c.evict(c.exit(c.Pods("ns")[0], 0, exits.ReasonExited))
	c.pass(time.Second)
	c.wantRuns(1)
	if all := c.tombstones(); len(all) != 1 || !placement.Ready(all[0]) || all[0].Annotations[fencing.OnlyWriter] != "" {
		t.Errorf("the tombstones are %+v", all)
	}
}
