package workload

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/annotations"
	rules "shoal/internal/rules/rollout"
	"shoal/placement"
	"shoal/placement/internal/world"
)

// project plans only what the view marks as dirty, as a leader does.
type project struct{ cluster }

func newProject(t *testing.T, after string) project {
	p := project{cluster{world.New(), t}}
	web := makeDeployment(1, "v1", intstr.FromInt32(1), intstr.FromInt32(0))
	web.Annotations = map[string]string{annotations.After: after}
	web.Spec.Template.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "other"}, {Name: annotations.After}}
	p.Put(web)
	return p
}

func (p project) putDB(image string) {
	db := makeDeployment(1, image, intstr.FromInt32(1), intstr.FromInt32(0))
	db.Name, db.UID, db.Spec.MinReadySeconds = "db", "db", 60
	db.Spec.Selector.MatchLabels["app"], db.Spec.Template.Labels["app"] = "db", "db"
	if old, exists := p.View.Deployments.Get("default", "db"); exists {
		db.Status = old.Status
	}
	p.Put(db)
}

func (p project) putJob(result batchv1.JobConditionType) {
	p.Put(&batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "migrate"},
		Status:     batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: result, Status: corev1.ConditionTrue}}},
	})
}

func (p project) converge() {
	p.t.Helper()
	for range 20 {
		refs := p.View.TakeDirty()
		if len(refs) == 0 {
			return
		}
		for _, ref := range refs {
			if ref.Kind == placement.KindJob { // putJob writes their statuses
				continue
			}
			if err := p.Apply(Plan(p.View, ref, p.Now)); err != nil {
				p.t.Fatalf("%v", err)
			}
		}
	}
	p.t.Fatalf("plans do not converge")
}

// start runs the pods of an image.
func (p project) start(image string, ready bool) {
	p.converge()
	for _, pod := range p.Pods("default") {
		if pod.Spec.Containers[0].Image == image {
			p.EditPod(pod, func(pod *corev1.Pod) {
				pod.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
			})
			p.Run(pod, ready)
		}
	}
}

// expect checks what web's pods wait for, in the order of their images.
func (p project) expect(want ...string) {
	p.t.Helper()
	p.converge()
	var got []string
	for _, pod := range p.Pods("default") {
		if image := pod.Spec.Containers[0].Image; pod.Labels["app"] != "web" {
			continue
		} else if fmt.Sprint(pod.Spec.SchedulingGates) == "[{other}]" {
			got = append(got, image+" is free")
		} else {
			got = append(got, image+" "+placement.PodCondition(pod, corev1.PodScheduled).Message)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		p.t.Fatalf("got %q, want %q", got, want)
	}
}

func TestGateWaitsForEachDependency(t *testing.T) {
	p := newProject(t, "deployment/db,job/migrate")
	p.expect("v1 waits for deployment/db, which does not exist")
	p.putDB("db1")
	p.start("db1", false)
	p.expect("v1 waits for deployment/db to be ready")
	p.start("db1", true) // its minReadySeconds do not count
	p.putJob(batchv1.JobSuspended)
	p.expect("v1 waits for job/migrate to complete")
	p.putJob(batchv1.JobFailed)
	p.expect("v1 waits for job/migrate, which has failed")

	// A revision that never ran does not start because a newer one supersedes it.
	p.edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "v2" })
	p.expect("v1 waits for job/migrate, which has failed", "v2 waits for job/migrate, which has failed")

	p.putDB("db2")
	p.putJob(batchv1.JobComplete)
	p.expect("v1 waits for deployment/db to be ready", "v2 waits for deployment/db to be ready")
	p.start("db2", true)
	p.expect("v1 is free", "v2 is free")
}

func TestGateOptions(t *testing.T) {
	p := newProject(t, "deployment/db:started, deployment/missing:optional, job/migrate:optional")
	p.putDB("db1")
	p.putJob(batchv1.JobSuspended)
	p.expect("v1 waits for deployment/db to start")
	p.start("db1", false)
	p.expect("v1 waits for job/migrate to complete")
	p.putJob(batchv1.JobFailed)
	p.expect("v1 is free")

	newProject(t, "").expect("v1 is free")
	p = newProject(t, "db")
	p.expect(`v1 waits for a correction of shoal.io/after: "db" is not KIND/NAME[:started][:optional] with the kind deployment, statefulset, ` +
		"daemonset or job")
}

func TestGateIsOpenForAGoodRevision(t *testing.T) {
	for _, policy := range []string{"", rules.Rollback} {
		p := newProject(t, "job/migrate")
		p.edit(func(d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
			if policy != "" {
				d.Annotations[rules.OnFailure] = policy
			}
		})
		later := func(span time.Duration) {
			p.converge()
			p.Now = p.Now.Add(span)
			p.plan()
		}
		p.putJob(batchv1.JobComplete)
		p.start("v1", true)
		later(time.Minute)
		p.putJob(batchv1.JobFailed)
		p.Remove(p.Pods("default")[0])
		p.expect("v1 is free")

		p.edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "v2" })
		p.expect("v2 waits for job/migrate, which has failed")
		if policy != "" {
			later(11 * time.Minute)
			p.expect("v1 is free")
			(&guarded{cluster: p.cluster}).expectCause("waits for job/migrate, which has failed")
		}
	}
}

// rolledOut returns a project whose web has run with the image v1, after a migration and a database.
func rolledOut(t *testing.T, policy string) project {
	p := newProject(t, "job/migrate,deployment/db")
	p.edit(func(d *appsv1.Deployment) {
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		if policy != "" {
			d.Annotations[rules.OnFailure] = policy
		}
	})
	p.putJob(batchv1.JobComplete)
	p.putDB("db1")
	p.start("db1", true)
	p.start("v1", true)
	p.pass(time.Minute)
	p.expect("v1 is free")
	return p
}

func (p project) pass(span time.Duration) {
	p.converge()
	p.Now = p.Now.Add(span)
	p.plan()
}

func (p project) scale(replicas int32) {
	p.edit(func(d *appsv1.Deployment) { d.Spec.Replicas = &replicas })
	p.converge()
}

func (p project) setImage(image string) {
	p.edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = image })
}

func (p project) loseWeb() {
	for _, pod := range p.Pods("default") {
		if pod.Labels["app"] == "web" {
			p.Remove(pod)
		}
	}
}

func TestStoppedServiceWaitsForItsDependencies(t *testing.T) {
	for _, policy := range []string{"", rules.Rollback} {
		p := rolledOut(t, policy)
		p.scale(0)
		p.expect()
		p.putJob(batchv1.JobSuspended)
		p.putDB("db2")
		p.scale(1)
		p.expect("v1 waits for job/migrate to complete")
		p.loseWeb()
		p.expect("v1 waits for job/migrate to complete")
		p.putJob(batchv1.JobFailed)
		p.expect("v1 waits for job/migrate, which has failed")
		p.putJob(batchv1.JobComplete)
		p.expect("v1 waits for deployment/db to be ready")
		p.start("db2", true)
		p.expect("v1 is free")

		p.start("v1", true)
		p.pass(time.Minute)
		p.putJob(batchv1.JobFailed)
		p.loseWeb()
		p.expect("v1 is free")
	}
}

func TestStoppedServiceStartsAfterItsJobHasExpired(t *testing.T) {
	p := rolledOut(t, rules.Rollback)
	p.scale(0)
	job, _ := p.View.Jobs.Get("default", "migrate")
	p.Remove(job)
	p.scale(1)
	p.expect("v1 is free")
}

func TestAutomaticRollbackOfAStoppedServiceWaitsForNothing(t *testing.T) {
	p := rolledOut(t, rules.Rollback)
	p.scale(0)
	p.putJob(batchv1.JobFailed)
	p.setImage("v2")
	p.scale(1)
	p.expect("v2 waits for job/migrate, which has failed")
	p.pass(11 * time.Minute)
	p.expect("v1 is free")
}

func TestRevertedServiceWaitsOnlyForARunningJob(t *testing.T) {
	p := rolledOut(t, "report")
	p.setImage("v2")
	p.expect("v2 is free")
	p.putJob(batchv1.JobSuspended)
	p.putDB("db2")
	p.setImage("v1")
	p.expect("v1 waits for job/migrate to complete")
	p.putJob(batchv1.JobFailed)
	p.expect("v1 is free")
}

func TestGateOfOtherKinds(t *testing.T) {
	p := project{cluster{world.New(), t}}
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "queue", UID: "queue"}}
	set.Status = appsv1.StatefulSetStatus{ObservedGeneration: 1, UpdateRevision: "new"}
	agent := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "agent", UID: "agent"}}
	agent.Status = appsv1.DaemonSetStatus{ObservedGeneration: 1, DesiredNumberScheduled: 1, UpdatedNumberScheduled: 1}
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{
		Namespace: "default", Name: "migrate", UID: "job", Annotations: map[string]string{annotations.After: "statefulset/queue,daemonset/agent"},
	}}
	pod := func(owner placement.Object, kind, revision string) *corev1.Pod {
		p.Put(owner)
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: owner.GetName(), Labels: map[string]string{appsv1.StatefulSetRevisionLabel: revision},
			OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(owner, appsv1.SchemeGroupVersion.WithKind(kind))},
		}}
		world.SetReady(pod, true, p.Now)
		return pod
	}
	gated := pod(job, "Job", "")
	gated.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: annotations.After}}
	p.Put(gated)
	p.Put(agent)
	for _, step := range []struct {
		pod  func() *corev1.Pod
		want string
	}{
		{func() *corev1.Pod { return pod(set, "StatefulSet", "old") }, "waits for statefulset/queue to be ready"},
		{func() *corev1.Pod { return pod(set, "StatefulSet", "new") }, "waits for daemonset/agent to be ready"},
		{func() *corev1.Pod { return pod(agent, "DaemonSet", "") }, ""},
	} {
		p.Put(step.pod())
		got := ""
		if want := PlanGates(p.View, "default", p.Now).Changes[0].Object.(*corev1.Pod); len(want.Spec.SchedulingGates) > 0 {
			got = placement.PodCondition(want, corev1.PodScheduled).Message
		}
		if got != step.want {
			t.Errorf("got %q, want %q", got, step.want)
		}
	}
}
