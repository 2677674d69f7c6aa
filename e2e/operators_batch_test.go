//go:build operators

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"
)

// jobSetRuns has a driver that succeeds once it has reached both workers by their names, which ends them.
func jobSetRuns(t *testing.T) {
	program := compiled(t, "sigs.k8s.io/jobset")
	dir, version := source(t, "sigs.k8s.io/jobset")
	c := openFor(t, 1, "jobset-system")
	c.loadProgram(t, "registry.k8s.io/jobset/jobset:"+version, "/manager", program)
	c.installChart(t, "jobset-system", filepath.Join(dir, "charts/jobset"),
		"image: {repository: registry.k8s.io/jobset/jobset, pullPolicy: IfNotPresent, tag: "+version+"}")
	ns := c.namespace(t, "training")
	c.admitted(t, ns, fmt.Sprintf(`
apiVersion: jobset.x-k8s.io/v1alpha2
kind: JobSet
metadata: {name: set}
spec:
  successPolicy: {operator: All, targetReplicatedJobs: [driver]}
  replicatedJobs:
  - name: workers
    template:
      spec:
        parallelism: 2
        completions: 2
        template: {spec: {containers: [{name: main, image: %[1]s, args: [serve, "8080"]}]}}
  - name: driver
    dependsOn: [{name: workers, status: Ready}]
    template:
      spec:
        template:
          spec:
            containers:
            - name: main
              image: %[1]s
              command: [sh, -c, "for n in 0 1; do until e2e get http://set-workers-0-$n.set:8080/; do sleep 1; done; done"]
`, testImage))
	c.becomes(t, ns, "jobset/set", "{.status.terminalState}", "Completed")
	wants(t, c.kubectl(t, "-n", ns, "logs", "job/set-driver-0"), "set-workers-0-0", "set-workers-0-1")
	c.becomes(t, ns, "jobs", "{.items[*].metadata.name}", "set-driver-0")
}

// kueueAdmits has room for one Job: the second waits for the first, and a plain pod, which a scheduling gate holds, for the second.
func kueueAdmits(t *testing.T) {
	program := compiled(t, "sigs.k8s.io/kueue/cmd/kueue")
	dir, version := source(t, "sigs.k8s.io/kueue")
	c := openFor(t, 1, "kueue-system")
	c.loadProgram(t, "registry.k8s.io/kueue/kueue:"+version, "/manager", program)
	c.installChart(t, "kueue-system", filepath.Join(dir, "charts/kueue"),
		"controllerManager: {manager: {image: {repository: registry.k8s.io/kueue/kueue, pullPolicy: IfNotPresent, tag: "+version+"}}}")
	ns := c.namespace(t, "queued")
	c.admitted(t, ns, `
{apiVersion: kueue.x-k8s.io/v1beta2, kind: ResourceFlavor, metadata: {name: any}}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: all}
spec:
  namespaceSelector: {}
  resourceGroups: [{coveredResources: [cpu], flavors: [{name: any, resources: [{name: cpu, nominalQuota: 100m}]}]}]
---
{apiVersion: kueue.x-k8s.io/v1beta2, kind: LocalQueue, metadata: {name: team}, spec: {clusterQueue: all}}
`)
	const queued = "labels: {kueue.x-k8s.io/queue-name: team}"
	pod := fmt.Sprintf(`{restartPolicy: Never, containers: [{name: main, image: %s, command: [sh, -c, "until [ -e /tmp/end ]; do sleep 0.2; done"],
  resources: {requests: {cpu: 100m}}}]}`, testImage)
	job := func(name string) string {
		return fmt.Sprintf("---\n{apiVersion: batch/v1, kind: Job, metadata: {name: %s, %s}, spec: {template: {spec: %s}}}", name, queued, pod)
	}
	const counts = "{.status.admittedWorkloads} admitted, {.status.pendingWorkloads} pending"
	c.apply(t, ns, job("first"))
	c.readyPods(t, soon, ns, "job-name=first", 1)
	c.apply(t, ns, job("second"))
	c.becomes(t, ns, "localqueue/team", counts, "1 admitted, 1 pending")
	c.becomes(t, ns, "job/second", "{.spec.suspend}", "true")
	wants(t, c.kubectl(t, "get", "--raw", "/apis/visibility.kueue.x-k8s.io/v1beta2/clusterqueues/all/pendingworkloads"), "job-second-")

	c.kubectl(t, "-n", ns, "exec", "job/first", "--", "sh", "-c", "(sleep 1; touch /tmp/end) >/dev/null 2>&1 &")
	c.readyPods(t, soon, ns, "job-name=second", 1)
	c.becomes(t, ns, "job/first", "{.status.succeeded}", "1")

	c.apply(t, ns, fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: plain, %s}, spec: %s}", queued, pod))
	c.becomes(t, ns, "localqueue/team", counts, "1 admitted, 1 pending")
	c.becomes(t, ns, "pod/plain", `{.status.conditions[?(@.type=="PodScheduled")].reason}`, "SchedulingGated")
	c.kubectl(t, "-n", ns, "delete", "job", "second")
	c.podIs(t, ns, "plain", "ready", ready)
}
