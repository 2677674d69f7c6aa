package releases

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/cronjobs"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// ofService marks a manifest as converted from a Compose file.
func ofService(manifest string) string {
	return strings.Replace(manifest, "metadata: {", "metadata: {labels: {compose.shoal.io/service: service}, ", 1)
}

func scheduled(name, image string) string {
	return ofService(writing(fmt.Sprintf(`{apiVersion: batch/v1, kind: CronJob, metadata: {name: %s}, spec: {schedule: "@daily", suspend: false,
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: %s}]}}}}}}`, name, image), "rows"))
}

// podOf creates a pod of a ReplicaSet or a Job on a node.
func (a *app) podOf(owner *metav1.OwnerReference, template corev1.PodTemplateSpec, node string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: owner.Name, OwnerReferences: []metav1.OwnerReference{*owner}}, Spec: template.Spec}
	pod.Spec.NodeName = node
	pod.Spec.AutomountServiceAccountToken = new(false)
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
	_, _ = admin.CoreV1().ServiceAccounts(a.namespace).Create(a.Context(), account, metav1.CreateOptions{}) // it may exist
	return apitest.Must(admin.CoreV1().Pods(a.namespace).Create(a.Context(), pod, metav1.CreateOptions{}))(a.T)
}

// https://github.com/kubernetes/kubernetes/issues/58748
func TestScheduledServiceInReleases(t *testing.T) {
	a := newApp(t)
	rows := claim("rows", "1Gi")
	a.up(rows, secret("env", "A: b"), withContainer(scheduled("dump", "typo"), "envFrom: [{secretRef: {name: env}}]"))
	cronJob := apitest.Must(admin.BatchV1().CronJobs(a.namespace).Get(t.Context(), "dump", metav1.GetOptions{}))(t)
	owners := []metav1.OwnerReference{*metav1.NewControllerRef(cronJob, batchv1.SchemeGroupVersion.WithKind("CronJob"))}
	run := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "dump-1", OwnerReferences: owners}, Spec: cronJob.Spec.JobTemplate.Spec}
	run = apitest.Must(admin.BatchV1().Jobs(a.namespace).Create(t.Context(), run, metav1.CreateOptions{}))(t)
	run.Status.StartTime = new(metav1.Now()) // or writeStatus completes the Job
	apitest.Must(admin.BatchV1().Jobs(a.namespace).UpdateStatus(t.Context(), run, metav1.UpdateOptions{}))(t)
	pod := a.podOf(metav1.NewControllerRef(run, batchv1.SchemeGroupVersion.WithKind("Job")), run.Spec.Template, "node")

	a.up(rows, scheduled("dump", "another-typo"))
	a.want("jobs/dump-1", namePath, "dump-1")
	a.want("secrets/env", namePath, "env") // the run may have to start another pod
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{
		{Name: "main", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}},
	}
	apitest.Must(admin.CoreV1().Pods(a.namespace).UpdateStatus(t.Context(), pod, metav1.UpdateOptions{}))(t)
	a.up(rows, scheduled("dump", "v1"))
	a.want("jobs/dump-1", namePath, absent)

	a.patch("cronjobs/dump", string(releaseapi.SuspendPatch(true)))
	plan, result := a.send(a.request(rows, scheduled("dump", "v1")))
	a.wantPlan(plan, "it was stopped, and starts")
	a.want("cronjobs/dump", "spec:suspend", "false")
	a.finish(result.Release, releaseapi.Good)

	plan, _ = a.send(a.request(rows, scheduled("backup", "v1")))
	a.wantPlan(plan, "delete cronjob/dump (stops first, with downtime: cronjob/backup takes over the claim rows)")
}

func TestScheduleChangeIsStored(t *testing.T) {
	a := newApp(t)
	changed := func() time.Time {
		return cronjobs.Changed(apitest.Must(admin.BatchV1().CronJobs(a.namespace).Get(t.Context(), "dump", metav1.GetOptions{}))(t))
	}
	rows := claim("rows", "1Gi")
	a.up(rows, scheduled("dump", "v1"))
	a.up(rows, scheduled("dump", "v2"))
	a.patch("cronjobs/dump", `{"metadata":{"annotations":{"`+cronjobs.ChangedAnnotation+`":"2100-01-01T00:00:00Z"}}}`)
	if at := changed(); !at.IsZero() {
		t.Errorf("the schedule is unchanged, and has the time %s", at)
	}

	begun := time.Now().Truncate(time.Second)
	hourly := strings.Replace(scheduled("dump", "v2"), "@daily", "@hourly", 1)
	plan, result := a.send(a.request(rows, hourly))
	a.finish(result.Release, releaseapi.Good)
	for _, change := range plan.Changes {
		if change.Name == "dump" && !slices.Equal(change.Fields, []string{"spec.schedule"}) {
			t.Errorf("the plan changes the fields %q", change.Fields)
		}
	}
	at := changed()
	if at.Before(begun) {
		t.Errorf("the schedule changed at %s, and has the time %s", begun, at)
	}
	if plan := apitest.Must(a.Plan(t.Context(), "app", a.request(rows, hourly)))(t); !plan.UpToDate {
		t.Errorf("the same manifests have the plan %+v", plan.Changes)
	}
	a.patch("cronjobs/dump", `{"metadata":{"annotations":null}}`)
	if !changed().Equal(at) {
		t.Errorf("a user has replaced the time %s by %s", at, changed())
	}
}

func TestRollingServiceStopsFirstIfItsVolumesMove(t *testing.T) {
	a := newApp(t)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "home", Labels: map[string]string{"name": "home"}}}
	apitest.Must(admin.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}))(t)
	defer func() {
		apitest.Must(0, admin.CoreV1().Nodes().Delete(t.Context(), node.Name, metav1.DeleteOptions{}))(t)
	}()
	bound := func(name string) string {
		return strings.Replace(claim(name, "1Gi"), "spec: {", "spec: {volumeName: "+name+", ", 1)
	}
	web := ofService(writing(deployment("web", "v1", "strategy: {rollingUpdate: {maxSurge: 1}},"), "rows"))
	on := func(name string) string {
		return withPod(web, `affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
  {nodeSelectorTerms: [{matchExpressions: [{key: name, operator: In, values: [`+name+`]}]}]}}}`)
	}
	a.up(bound("rows"), bound("other"), web)
	a.replicaSet("web", "web-1", 1)
	set := apitest.Must(admin.AppsV1().ReplicaSets(a.namespace).Get(t.Context(), "web-1", metav1.GetOptions{}))(t)
	a.podOf(metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet")), set.Spec.Template, node.Name)

	joined := strings.Replace(web, "volumes: [", "volumes: [{name: other, persistentVolumeClaim: {claimName: other}}, ", 1)
	a.wantPlan(apitest.Must(a.Plan(t.Context(), "app", a.request(bound("rows"), bound("other"), joined)))(t), "it joins the claim other")
	a.commit(bound("rows"), on("home"))
	a.want("replicasets/web-1", "spec:replicas", "1")
	plan, _ := a.send(a.request(bound("rows"), on("away")))
	a.wantPlan(plan, "deployment/web (stops first, with downtime: its volumes leave the node home)")
	a.want("replicasets/web-1", "spec:replicas", "0")
}
