package releases

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// seeds has a service that starts once, one that has merely exited, and one that keeps running.
const seeds = `
x-app: &app {image: good, pull_policy: never, environment: [VERSION], volumes: ["data:/data"]}
services:
  seed: {<<: *app, restart: "no"}
  setup: {<<: *app}
  worker: {<<: *app}
volumes: {data: {}}
`

// deploySeeds deploys a version, and plays the node for setup and worker.
func (a *app) deploySeeds(version string) {
	a.Helper()
	a.Setenv("VERSION", version)
	a.run(commandLine{line: "up --yes"}, true)
	a.deletePods()
	for service, state := range map[string]corev1.ContainerState{
		"setup": {Terminated: &corev1.ContainerStateTerminated{}}, "worker": {Running: &corev1.ContainerStateRunning{}},
	} {
		template := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(a.Context(), service, metav1.GetOptions{}))(a.T).Spec.Template
		template.Name = service + "-" + version
		pods := admin.CoreV1().Pods(a.namespace)
		pod := apitest.Must(pods.Create(a.Context(), &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}, metav1.CreateOptions{}))(a.T)
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: pod.Spec.Containers[0].Name, State: state, Ready: true}}
		apitest.Must(pods.UpdateStatus(a.Context(), pod, metav1.UpdateOptions{}))(a.T)
	}
}

func (a *app) deletePods() {
	apitest.Must(0, admin.CoreV1().Pods(a.namespace).DeleteCollection(a.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))(a.T)
}

// wantReplicas checks those of seed, setup and worker.
func (a *app) wantReplicas(want string) {
	a.Helper()
	for i, service := range []string{"seed", "setup", "worker"} {
		replicas := strings.Fields(want)[i]
		a.want("deployments/"+service, "spec:replicas", replicas)
		a.want("deployments/"+service, "metadata:annotations:"+releaseapi.StoppedAnnotation, map[string]string{"0": "true", "1": none}[replicas])
	}
}

func newSeeds(t *testing.T) *app {
	a := newApp(t)
	a.enter(map[string]string{"compose.yaml": seeds})
	cluster.MustKubectl(t, "", "create", "namespace", a.namespace)
	a.asController().create(`{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}}`)
	a.deploySeeds("1")
	return a
}

func TestUndoRunsNoFinishedService(t *testing.T) {
	a := newSeeds(t)
	a.deploySeeds("2")
	undo := commandLine{line: "undo --yes release/" + a.namespace}
	a.run(undo, true, "deployment/seed has run already, and returns stopped", "deployment/setup has run already")
	a.wantReplicas("0 0 1")
	a.run(undo, true, "deployment/seed stays stopped")
	a.wantReplicas("0 0 1")
	a.run(commandLine{line: "up --yes"}, true, "it was stopped, and starts")
	a.wantReplicas("1 1 1")
}

func TestUndoKeepsAnUnchangedFinishedService(t *testing.T) {
	a := newSeeds(t)
	a.enter(map[string]string{"compose.yaml": strings.Replace(seeds, "worker: {<<: *app", "worker: {<<: *app, command: [other]", 1)})
	a.run(commandLine{line: "up --yes"}, true)
	a.run(commandLine{line: "undo --yes release/" + a.namespace}, true)
	a.wantReplicas("1 1 1")
}

func TestUndoOfDownRunsNoFinishedService(t *testing.T) {
	a := newSeeds(t)
	a.deletePods() // as for services that stop before their dependencies
	a.run(commandLine{line: "down --yes"}, true)
	a.run(commandLine{line: "undo --yes release/" + a.namespace}, true, "returns stopped")
	a.wantReplicas("0 0 1")
}

func TestUndoOfADeletionRunsNoFinishedService(t *testing.T) {
	a := newSeeds(t)
	pause()
	for _, service := range []string{"seed", "setup", "worker"} {
		a.delete("deployments/" + service)
	}
	a.asController().delete("pods/setup-1")
	a.asController().delete("pods/worker-1")
	a.undo(releaseapi.UndoRequest{}, "returns stopped")
	a.wantReplicas("0 0 1")
}

func TestRestoredNamespaceRunsNoFinishedService(t *testing.T) {
	a := newSeeds(t)
	a.deleteNamespace()
	a.undo(releaseapi.UndoRequest{Namespace: true}, "returns stopped")
	a.wantReplicas("0 0 1")
	a.run(commandLine{line: "up --yes"}, true)
	a.wantReplicas("1 1 1")
}
