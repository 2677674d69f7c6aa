package releases

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/stdio"
	"shoal/cli/client/undo"
	"shoal/cli/client/up"
	"shoal/internal/rules/composepod"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// runJob plays the leader and the node: it gives a Job a pod whose container has a status.
func (a *app) runJob(name string, status corev1.ContainerStatus) {
	a.Helper()
	job := apitest.Must(admin.BatchV1().Jobs(a.namespace).Get(a.Context(), name, metav1.GetOptions{}))(a.T)
	pod := &corev1.Pod{ObjectMeta: job.Spec.Template.ObjectMeta, Spec: job.Spec.Template.Spec}
	pod.GenerateName = name + "-"
	_, _ = admin.CoreV1().ServiceAccounts(a.namespace).Create(a.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}},
		metav1.CreateOptions{}) // it may exist
	pod = apitest.Must(admin.CoreV1().Pods(a.namespace).Create(a.Context(), pod, metav1.CreateOptions{}))(a.T)
	status.Name = "main"
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{status}
	apitest.Must(admin.CoreV1().Pods(a.namespace).UpdateStatus(a.Context(), pod, metav1.UpdateOptions{}))(a.T)
}

var running = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}

// writerFunc calls a function for each write.
type writerFunc func(string)

func (f writerFunc) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

func TestCommitWaitsForARunningJob(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	a.commit(job("migrate-1", "v1"))
	a.runJob("migrate-1", corev1.ContainerStatus{State: running})
	request := a.request(job("migrate-2", "v2"))
	plan := apitest.Must(a.Plan(t.Context(), "app", request))(t)
	a.wantPlan(plan, "job/migrate-1 of revision 2 is still running; the commit waits for it")

	impatient := a.as("admin", "system:masters")
	impatient.JobTimeout = 0
	_, err := impatient.Commit(t.Context(), "app", request, plan)
	a.wantError(err, "job/migrate-1 of revision 2 is still running", "--allow interrupt-job")
	back := releaseapi.UndoRequest{Release: "app"}
	_, err = impatient.CommitUndo(t.Context(), back, apitest.Must(a.PlanUndo(t.Context(), back))(t))
	a.wantError(err, "job/migrate-1 of revision 2 is still running")

	waited := false
	a.Out = writerFunc(func(string) {
		waited = true
		a.want("jobs/migrate-2", namePath, absent)
		a.writeStatus(t.Context())
	})
	apitest.Must(a.Commit(t.Context(), "app", request, plan))(t)
	if !waited {
		t.Error("the commit did not wait")
	}

	a.runJob("migrate-2", corev1.ContainerStatus{State: running})
	impatient.InterruptJobs = true
	plan, _ = impatient.send(a.request(job("migrate-3", "v3")))
	a.wantPlan(plan, "delete job/migrate-2 (it has not finished)", "job/migrate-2 is still running, and is interrupted")
	a.want("jobs/migrate-2", namePath, absent)
}

func TestJobsThatBlockNoCommit(t *testing.T) {
	a := newApp(t)
	a.JobTimeout = 0
	ofWorker := func(manifest string) string {
		return strings.Replace(manifest, "metadata: {", fmt.Sprintf("metadata: {labels: {%s: worker}, ", composepod.ServiceLabel), 1)
	}
	suspended := strings.Replace(job("suspended", "v1"), "spec: {", "spec: {suspend: true, ", 1)
	a.commit(job("retries", "v1"), job("pulls", "v1"), job("stays", "v1"), suspended, ofWorker(job("worker-1", "v1")))
	a.runJob("retries", corev1.ContainerStatus{State: running, RestartCount: 1})
	a.runJob("pulls", corev1.ContainerStatus{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}})
	for _, name := range []string{"stays", "suspended", "worker-1"} {
		a.runJob(name, corev1.ContainerStatus{State: running})
	}
	plan, _ := a.send(a.request(job("stays", "v1"), ofWorker(deployment("worker", "v1"))))
	a.wantPlan(plan, "delete job/retries", "delete job/pulls", "delete job/worker-1", "prune job/suspended")
	plan, _ = a.send(releaseapi.Request{Remove: true})
	a.wantPlan(plan, "job/stays is still running, and is interrupted")
}

func TestPlanThatViolatesPodSecurityStopsNothing(t *testing.T) {
	a := newApp(t)
	withHostPath := func(manifest string) string {
		return withPod(manifest, `volumes: [{name: host, hostPath: {path: /srv}}]`)
	}
	a.up(withHostPath(deployment("db", "v1", recreate)))
	level := []byte(`{"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}`)
	apitest.Must(admin.CoreV1().Namespaces().Patch(t.Context(), a.namespace, types.MergePatchType, level, metav1.PatchOptions{}))(t)
	a.up(withHostPath(deployment("db", "v1", recreate)), deployment("web", "v1")) // the pods of db stay

	schedule := `{apiVersion: batch/v1, kind: CronJob, metadata: {name: dump}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {
  spec: {hostPID: true, restartPolicy: Never, containers: [{name: main, image: v1}]}}}}}}`
	request := a.request(withHostPath(deployment("db", "v2", recreate)), schedule)
	_, err := a.Plan(t.Context(), "app", request)
	a.wantError(err, "deployment/db", `violate PodSecurity "baseline:latest": hostPath volumes`, "cronjob/dump", "hostPID")
	_, err = a.Commit(t.Context(), "app", request, apitest.Must(a.Plan(t.Context(), "app", a.request(deployment("web", "v1"))))(t))
	a.wantError(err, "violate PodSecurity")
	a.want("deployments/db", imagePath, "v1")
}

func TestEveryRoleGetsTheSameManifests(t *testing.T) {
	a := newApp(t)
	ctx := t.Context()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "only"}}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	node.Status.DeclaredFeatures = []string{"ShoalDockerBehavior"}
	apitest.Must(admin.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{}))(t)
	t.Cleanup(func() {
		apitest.Must(0, admin.CoreV1().Nodes().Delete(context.Background(), node.Name, metav1.DeleteOptions{}))(t)
	})
	const service = `services: {web: {image: good, pull_policy: never, %s}}`

	neighbour := (&app{T: t, namespace: a.namespace + "-private"}).as("admin", "system:masters")
	theirs := neighbour.composeProject(filepath.Join(t.TempDir(), "private"),
		fmt.Sprintf(service, `ports: ["8123:80"], x-shoal: {url: "http://taken.roles.test"}`))
	neighbour.run(deploying(theirs), true)
	t.Cleanup(func() { // the other tests publish ports too
		_ = admin.CoreV1().RESTClient().Delete().Namespace(neighbour.namespace).Resource("services").Do(context.Background())
	})

	dir := filepath.Join(t.TempDir(), "shop")
	a.run(deploying(a.composeProject(dir, fmt.Sprintf(service, `volumes: ["/srv/db:/data"]`))), true, "is on the node only")
	ci := a.user("ci", "*")
	as := func(fields string) *up.Command {
		command := deploying(a.composeProject(dir, fmt.Sprintf(service, fields)))
		command.Kubeconfig = apitest.Must(cluster.KubeconfigOf("ci"))(t)
		command.DryRun = true
		return command
	}
	a.run(as(`volumes: ["/srv/db:/data"]`), true, "No changes")
	out := a.run(as(`ports: ["8123:80"]`), false, "8123/TCP is taken by", "another namespace") +
		a.run(as(`expose: [80], x-shoal: {url: "http://taken.roles.test"}`), true, "an Ingress of another namespace has the same URL")
	facts := apitest.Must(ci.Cluster(ctx, "shop", []string{"free.roles.test"}))(t)
	out += fmt.Sprintf("%+v", facts)
	if strings.Contains(out, "private") || strings.Contains(fmt.Sprintf("%+v", facts), "taken.roles.test") {
		t.Errorf("the user learns of the other namespace:\n%s", out)
	}
	// For 0.7: its client reads the features.
	if len(facts.Nodes) != 1 || !slices.Equal(facts.Nodes[0].Status.DeclaredFeatures, node.Status.DeclaredFeatures) {
		t.Errorf("the user sees the nodes %+v", facts.Nodes)
	}
}

func TestRevisionsRecordTheirGitCommit(t *testing.T) {
	a := newApp(t)
	dir := filepath.Join(t.TempDir(), "shop")
	binary := apitest.Must(exec.LookPath("git"))(t)
	git := func(date string, args ...string) string {
		command := exec.Command(binary, append([]string{"-C", dir, "-c", "user.name=t", "-c", "user.email=t@example.com"}, args...)...)
		command.Env = append(os.Environ(), "GIT_COMMITTER_DATE="+date+"T00:00:00Z")
		return strings.TrimSpace(string(apitest.Must(command.Output())(t)))
	}
	write := func(version, extension string) up.Project {
		return a.composeProject(dir, `{services: {web: {image: good, pull_policy: never, command: [`+version+`]}}`+extension+`}`)
	}
	commit := func(date string) string {
		git(date, "add", ".")
		git(date, "commit", "-qm", "change")
		return git(date, "rev-parse", "HEAD")[:7]
	}
	wantCommit := func(want string) {
		t.Helper()
		if got := apitest.Must(a.Get(t.Context(), "shop", 0))(t).Commit.String(); got != want {
			t.Errorf("the revision has commit %q, want %q", got, want)
		}
	}
	project := write("one", "")
	git("2026-01-01", "init", "-q")
	first := commit("2026-01-02")
	a.run(deploying(project), true)
	wantCommit(first)
	write("two", "")
	second := commit("2026-01-01") // the ancestry counts before the dates
	if out := a.run(deploying(project), true); strings.Contains(out, "older") {
		t.Errorf("a newer commit got a warning:\n%s", out)
	}
	a.run(&undo.ListCommand{Namespace: a.namespace, Flags: project.Flags}, true, first, second)

	git("2026-01-01", "checkout", "-q", first)
	a.run(deploying(project), false, "--allow older-commit")
	allowed := project
	allowed.Allow = []string{"older-commit"}
	a.run(deploying(allowed), true, "warning: this checkout has commit "+first+", which is older than "+second+" of revision 2")
	a.run(&undo.Command{Namespace: a.namespace, Target: "release/shop", Consent: stdio.Consent{Yes: true}, Flags: project.Flags}, true)
	wantCommit(second)

	write("three", ", x-shoal: {refuse_older_commit: true}")
	a.run(deploying(project), false, "--allow older-commit")
	project.Allow = []string{"older-commit"}
	a.run(deploying(project), true)
	wantCommit(first + "-dirty")

	apitest.Must(0, os.RemoveAll(filepath.Join(dir, ".git")))(t)
	a.run(deploying(write("four", "")), true)
	wantCommit("")
}

func TestRefusalsNameTheirCause(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	dir := filepath.Join(t.TempDir(), "shop")
	a.run(deploying(a.composeProject(dir, `services: {web: {image: good, pull_policy: never, x-shoal: {url: a.test, port: 99999}}}`)),
		false, "99999 is not a port")
	project := a.composeProject(dir, `services: {web: {image: good, env_file: .env}}`)
	a.run(deploying(project), false, "`peer env import` stores variables")
	a.user("reader", "configmaps")
	project.Kubeconfig = apitest.Must(cluster.KubeconfigOf("reader"))(t)
	a.run(deploying(project), false, "you may not read the stored variables", "the role edit")
}
