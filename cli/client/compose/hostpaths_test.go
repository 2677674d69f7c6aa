package compose_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/internal/rules/hostdata"
)

const (
	hostPathProject = `services: {db: {image: a, volumes: [%q], %s}}`
	anyManager      = "deploy: {placement: {constraints: [node.role == manager]}}"
	unpinned        = "pod/db: {affinity: null}"
)

func pinnedTo(node string) string {
	return "pod/db: {affinity: {nodeAffinity: {required*: {nodeSelectorTerms: [{matchExpressions: [{values: [" + node + "]}]}]}}}}"
}

// runningOn returns a cluster of three nodes that has the workloads of a conversion, with pods on some nodes.
func runningOn(t *testing.T, e example, on ...string) compose.Cluster {
	cluster := nodes("amd64", "amd64", "amd64")
	for _, object := range e.convert(t).Objects {
		if workload, is := compose.WorkloadOf(object.Object); is {
			workload.Nodes = on
			cluster.Workloads = append(cluster.Workloads, workload)
		}
	}
	return cluster
}

func TestServiceStaysWithItsHostPath(t *testing.T) {
	three := nodes("amd64", "amd64", "amd64")
	project := func(mount, keys string) string { return fmt.Sprintf(hostPathProject, mount, keys) }
	constrained := project("/srv/db:/data", anyManager)
	offline := example{compose: constrained} // it has no pin, as in the last release
	run(t, []example{{
		name: "a constraint names no node", compose: constrained, cluster: three,
		refusals: []string{"host path /srv/db differs from node to node: name the node in x-shoal.host"},
	}, {
		name: "a constraint names one", cluster: three, want: pinnedTo("node-2"),
		compose: project("/srv/db:/data", "deploy: {placement: {constraints: [node.hostname == node-2]}}"),
	}, {
		name: "nodes have joined", compose: constrained, cluster: runningOn(t, example{compose: constrained, cluster: nodes("amd64")}),
		want: pinnedTo("node-1"), remarks: []string{"stays on the node node-1"},
	}, {
		name: "deployed without a pin", compose: constrained, cluster: runningOn(t, offline, "node-2"),
		want:    unpinned + "\nDeployment/db: {metadata: {annotations: {compose.shoal.io/node: node-2}}}",
		remarks: []string{"stays on the node node-2"},
	}, {
		name: "it has moved before", compose: constrained, cluster: runningOn(t, offline, "node-3", "node-2"),
		refusals: []string{"is on several nodes: node-2, node-3"},
	}, {
		name: "its node has left", compose: constrained, cluster: runningOn(t, offline, "gone"),
		refusals: []string{"was on the node gone, which has left the cluster"},
	}, {
		name: "read-only", compose: project("/srv/db:/data:ro", anyManager), cluster: three, want: unpinned,
	}, {
		name: "a socket", compose: project("/srv/agent.sock:/agent.sock", anyManager), cluster: three, want: unpinned,
	}, {
		name: "global", compose: project("/srv/db:/data", "deploy: {mode: global}"), cluster: three, want: unpinned,
	}, {
		name: "every node has the files", cluster: three, want: unpinned,
		compose: project("/srv/db:/data", anyManager+", annotations: {"+hostdata.SafeToEvict+`: "true"}`),
	}})
}

func TestLatePinReachesEveryWorkloadAndOutlastsItsPods(t *testing.T) {
	e := example{compose: `
services:
  db: {image: a, volumes: ["/srv/db:/data"]}
  seed: {image: a, volumes: ["/srv/db:/data"], x-shoal: {job: true}}
  dump: {image: a, volumes: ["/srv/db:/data:ro"], x-shoal: {schedule: "0 3 * * *"}}`}
	e.cluster = runningOn(t, e, "node-2")
	e.cluster = runningOn(t, e) // the services are stopped
	result := e.convert(t)
	var bound []string
	for _, object := range result.Objects {
		var meta metav1.Object
		switch o := object.Object.(type) {
		case *appsv1.Deployment, *batchv1.Job:
			meta = o.(metav1.Object)
		case *batchv1.CronJob:
			meta = &o.Spec.JobTemplate
		default:
			continue
		}
		bound = append(bound, meta.GetAnnotations()[hostdata.ComposeNode])
	}
	if got := strings.Join(bound, " "); result.Err() != nil || got != "node-2 node-2 node-2" {
		t.Errorf("the workloads are bound to %q: %v", got, result.Err())
	}
}

func TestAnotherHostNeedsConsent(t *testing.T) {
	on := func(mount, node string) string {
		return fmt.Sprintf(hostPathProject, mount, "x-shoal: {host: "+node+"}")
	}
	for _, test := range []struct {
		before, after string
		loses         bool
	}{
		{on("/srv/db:/data", "node-1"), on("/srv/db:/data", "node-1"), false},
		{on("/srv/db:/data", "node-1"), on("/srv/db:/data", "node-2"), true},
		{on("/srv/db:/data:ro", "node-1"), on("/srv/db:/data:ro", "node-2"), false},
		{fmt.Sprintf(hostPathProject, "/srv/db:/data", ""), on("/srv/db:/data", "node-1"), false},
		{fmt.Sprintf(hostPathProject, "/srv/db:/data", ""), on("/srv/db:/data", "node-2"), true},
	} {
		result := example{compose: test.after, cluster: runningOn(t, example{compose: test.before}, "node-1")}.convert(t)
		loses := strings.Contains(fmt.Sprint(result.Losses), "moves to the node node-2; the data stays in the host path /srv/db on node-1")
		if loses && !strings.Contains(result.Losses[0].Remedy, "copy the files to node-2, and deploy again with `--allow empty-volume`") {
			t.Errorf("the remedy is not the whole way out: %s", result.Losses[0].Remedy)
		}
		if result.Err() != nil || loses != test.loses || !loses && len(result.Losses) > 0 {
			t.Errorf("%s after %s: %v, %v", test.after, test.before, result.Losses, result.Err())
		}
	}
}
