package compose_test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"shoal/cli/client/compose"
	"shoal/runtime/plan"
)

const (
	password    = `it's $$ "$(HOME)" long`
	withSecrets = `
services:
  cache:
    image: a
    environment: {MODE: a}
    command: [serve, "--pass=${PASSWORD}", $$HOME, "--auth=${AUTH_ENABLED}"]
    healthcheck: {test: [CMD, printf, "%s|", "ping -p${PASSWORD} now", "a '$$b'", ""]}
    labels: {login: "anna:${PASSWORD}", owner: anna}
    deploy: {labels: {login: "${PASSWORD}"}}
  migrate: {image: a, entrypoint: [migrate, "${PASSWORD}"], x-shoal: {job: true}}
  plain: {image: a, environment: [PASSWORD]}`
)

func inputWithSecrets(t *testing.T) compose.Input {
	t.Helper()
	e := example{compose: withSecrets}
	e.options.Environ = []string{"PASSWORD=" + password, "AUTH_ENABLED=true"}
	project, _, err := e.load(t)
	if err != nil {
		t.Fatal(err)
	}
	return compose.Input{Project: project, Salt: []byte("salt")}
}

// showing returns the objects, other than Secrets, that have the password.
func (s stored) showing() (names []string) {
	for name, object := range s {
		if _, isSecret := object.(*corev1.Secret); !isSecret && strings.Contains(fmt.Sprint(object), "long") {
			names = append(names, name)
		}
	}
	return names
}

// Kubernetes expands no Secret in a probe: https://github.com/kubernetes/kubernetes/issues/40846
func TestPodsShowNoPassword(t *testing.T) {
	objects, _ := deployOver(t, inputWithSecrets(t), nil)
	if names := objects.showing(); len(names) > 0 {
		t.Errorf("%v show the password", names)
	}
	pod := objects["Deployment/cache"].(*appsv1.Deployment).Spec.Template
	container, values, environ := pod.Spec.Containers[0], map[string]string{}, []string{}
	for name, value := range objects["Secret/"+container.EnvFrom[0].SecretRef.Name].(*corev1.Secret).Data {
		values[name] = string(value)
		environ = append(environ, name+"="+string(value))
	}
	want := []string{"serve", "--pass=" + password, "$HOME", "--auth=true"}
	if got := plan.ExpandAll(container.Args, values); fmt.Sprint(got) != fmt.Sprint(want) || container.Args[3] != want[3] || values["MODE"] != "a" {
		t.Errorf("the container runs %q with %v, want %q", got, values, want)
	}
	words := plan.ExpandAll(container.ReadinessProbe.Exec.Command, nil)
	check := exec.Command(words[0], words[1:]...)
	check.Env = environ
	if out, err := check.Output(); string(out) != "ping -p"+password+" now|a '$b'||" || !strings.Contains(words[2], "'ping '") {
		t.Errorf("the health check %q prints %q: %v", words, out, err)
	}
	if pod.Annotations["owner"] != "anna" {
		t.Errorf("the annotations are %v", pod.Annotations)
	}
}

func TestHidingAPasswordRunsNoJob(t *testing.T) {
	before := inputWithSecrets(t)
	before.Project.Confidential = nil // as version 0.7 converted
	old, _ := deployOver(t, before, nil)
	in := inputWithSecrets(t)
	next, result := deployOver(t, in, old)
	for _, name := range append(old.jobs(), "Deployment/plain") {
		if !equality.Semantic.DeepEqual(essence(old[name]), essence(next[name])) {
			t.Errorf("%s changes", name)
		}
	}
	if got := fmt.Sprint(next.showing()); got != fmt.Sprint(old.jobs()) ||
		!strings.Contains(fmt.Sprint(result.Findings), "services.cache: restarts once, because PASSWORD moves") {
		t.Errorf("%s show the password, and the findings are %v", got, result.Findings)
	}
	if again, _ := deployOver(t, in, next); !equality.Semantic.DeepEqual(next, again) {
		t.Error("a second deployment changes the release")
	}

	in.Images = map[string]compose.Image{"plain": corpusImage("newer")}
	changed, _ := deployOver(t, in, next)
	wantAllJobsRun(t, next, changed)
	if job := changed[changed.jobs()[0]].(*batchv1.Job); len(changed.showing()) > 0 {
		t.Errorf("the new Job runs %q", job.Spec.Template.Spec.Containers[0].Command)
	}
}

func TestHidingAPasswordRunsNoFinishedService(t *testing.T) {
	before := inputWithSecrets(t)
	before.Project.Confidential = nil
	in := inputWithSecrets(t)
	old := compose.Convert(before)
	in.Cluster.Workloads, _, _, _ = contentsOf(old)
	for i := range in.Cluster.Workloads {
		in.Cluster.Workloads[i].Exited = true
	}
	wantSamePods(t, old, compose.Convert(in))
}

func TestPasswordInAnAnnotationIsRefused(t *testing.T) {
	run(t, []example{{
		name: "an annotation", compose: `services: {web: {image: a, annotations: {check: "${API_TOKEN}"}}}`,
		files: map[string]string{".env": "API_TOKEN=hunter2"}, refusals: []string{"--allow visible-secret"},
	}})
}
