package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
)

// TestVolumeScheduling runs manifests whose pods used to stay Pending, ContainerCreating or Terminating.
func TestVolumeScheduling(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 4)
	with := func(test func(*testing.T, *cluster)) func(*testing.T) { return func(t *testing.T) { test(t, c) } }
	c.takeSteps(t, []step{
		{"a Deployment rolls, and a Job shares its claim", with(sharedClaim)},
		{"replicas follow a pod together", with(replicasFollow)},
		{"unusable selected nodes are given up", with(selectedNodes)},
		{"Jobs end", with(stuckJobsEnd)},
		{"drain waits for the last replica", with(drainWaits)},
		{"a pod and its replicas outlive the quorum", with(replicasOutliveQuorum)},
	})
}

// classOn is a replicated class that allows only some nodes.
func classOn(name string, nodes ...string) string {
	return replicatedClass(name, "volumeBindingMode: WaitForFirstConsumer, allowedTopologies: "+
		"[{matchLabelExpressions: [{key: kubernetes.io/hostname, values: ["+strings.Join(nodes, ", ")+"]}]}]")
}

func sharedClaim(t *testing.T, c *cluster) {
	ns := c.namespace(t, "rolling")
	spec := func(more string) string {
		return fmt.Sprintf(`{terminationGracePeriodSeconds: 1, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}], containers: [{
    name: main, image: %q, resources: {requests: {cpu: 300m, memory: 256Mi}}, volumeMounts: [{name: data, mountPath: /data}], %s}`, testImage, more)
	}
	c.apply(t, ns, replicatedClaim("data", "replicated", "16Mi", "")+`{apiVersion: apps/v1, kind: Deployment,
  metadata: {name: app, annotations: {shoal.io/concurrent-writers: "true"}},
  spec: {selector: {matchLabels: {app: app}}, template: {metadata: {labels: {app: app}}, spec: `+spec("}]")+"}}}")
	first := c.readyPods(t, soon, ns, "app=app", 1)[0]
	c.in(t, ns, first.Name, "echo kept >/data/file")
	c.volumeIs(t, ns+"/data", "Healthy")
	c.kubectl(t, "-n", ns, "rollout", "restart", "deployment/app")
	c.kubectl(t, "-n", ns, "rollout", "status", "deployment/app", "--timeout=60s")
	c.apply(t, ns, "{apiVersion: batch/v1, kind: Job, metadata: {name: backup}, spec: {template: {spec: "+
		spec("command: [grep, kept, /data/file]}], restartPolicy: Never")+"}}}")
	c.kubectl(t, "-n", ns, "wait", "job/backup", "--for=condition=Complete", "--timeout=60s")
	if events := c.kubectl(t, "-n", ns, "get", "events"); strings.Contains(events, "Multi-Attach") {
		t.Errorf("a pod was bound to the other replica's node:\n%s", events)
	}
}

func replicasFollow(t *testing.T, c *cluster) {
	ns := c.namespace(t, "follow")
	db := func(more string) string {
		return strings.NewReplacer(
			"volumes: [", "volumes: [{name: wal, persistentVolumeClaim: {claimName: wal}}, ", "volumeMounts: [", "volumeMounts: [{name: wal, mountPath: /wal}, ",
		).Replace(holder("db", more))
	}
	c.apply(t, ns, replicatedClaim("db", "replicated", "16Mi", "")+replicatedClaim("wal", "replicated", "8Mi", "")+db(""))
	c.in(t, ns, "db", "echo kept >/data/file; echo too >/wal/file")
	before := c.hostsOf(t, c.volumeIs(t, ns+"/db", "Healthy"))
	c.kubectl(t, "-n", ns, "delete", "pod", "db")
	for _, host := range before {
		c.apply(t, ns, fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: rival}}, "+
			"spec: {nodeName: %[1]s, terminationGracePeriodSeconds: 1, containers: [{name: main, image: %[2]q}]}}", host.Name, testImage))
	}
	c.apply(t, ns, db("affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: "+
		"[{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: rival}}}]}}"))
	wants(t, c.in(t, ns, "db", "cat /data/file /wal/file"), "kept\ntoo")
	c.eventSays(t, ns, "db", "FailedScheduling", "volumes are being replicated to node")
	polling.Until(t, often, soon, "both volumes are on the same two nodes", func(context.Context) error {
		data, wal := c.hostsOf(t, c.volumeIs(t, ns+"/db", "Healthy")), c.hostsOf(t, c.volumeIs(t, ns+"/wal", "Healthy"))
		if len(data) != 2 || !slices.Equal(data, wal) {
			return errNotYet
		}
		return nil
	})
}

func selectedNodes(t *testing.T, c *cluster) {
	ns := c.namespace(t, "selected")
	selecting := func(name, class, node string) string {
		return strings.Replace(replicatedClaim(name, class, "8Mi", ""), "metadata: {",
			"metadata: {annotations: {volume.kubernetes.io/selected-node: "+node+"}, ", 1)
	}
	twice := strings.NewReplacer("volumes: [", "volumes: [{name: again, persistentVolumeClaim: {claimName: twice}}, ",
		"volumeMounts: [", "volumeMounts: [{name: again, mountPath: /again}, ").Replace(holder("twice", ""))
	c.apply(t, ns, classOn("not-first", "peer-2", "peer-3")+selecting("refused", "not-first", "peer-1")+holder("refused", "")+
		selecting("gone", "replicated", "deleted")+holder("gone", "")+selecting("local", "local", "deleted")+holder("local", "")+
		selecting("named", "local", "deleted")+holder("named", "nodeName: peer-2")+replicatedClaim("twice", "replicated", "8Mi", "")+twice)
	for _, name := range []string{"refused", "gone", "local", "named"} {
		c.podIs(t, ns, name, "ready", ready)
	}
	wants(t, c.in(t, ns, "twice", "echo same >/data/file; cat /again/file"), "same")
}

func stuckJobsEnd(t *testing.T, c *cluster) {
	const ns = "jobs"
	job := func(name, spec, podSpec string) string {
		return fmt.Sprintf("\n---\n{apiVersion: batch/v1, kind: Job, metadata: {name: %s}, spec: {%s, template: {spec: {restartPolicy: Never, "+
			"terminationGracePeriodSeconds: 1, containers: [{name: main, image: %q}], %s}}}}", name, spec, testImage, podSpec)
	}
	c.kubectl(t, "create", "namespace", ns)
	c.apply(t, ns, job("nowhere", "podReplacementPolicy: Failed", "nodeSelector: {pool: none}")+
		job("indexed", "completionMode: Indexed, completions: 1, backoffLimitPerIndex: 2", ""))
	c.readyPods(t, soon, ns, "job-name=indexed", 1)
	c.kubectl(t, "-n", ns, "wait", "job/nowhere", "--for=jsonpath={.status.active}=1", "--timeout=60s")
	c.kubectl(t, "-n", ns, "delete", "pod", "-l", "job-name=nowhere", "--timeout=60s")
	c.kubectl(t, "-n", ns, "wait", "job/nowhere", "--for=jsonpath={.status.failed}=1", "--timeout=60s")
	c.kubectl(t, "delete", "namespace", ns, "--timeout=90s")
}

func drainWaits(t *testing.T, c *cluster) {
	ns := c.namespace(t, "drain")
	last, other := c.Peers[2], c.Peers[3]
	c.apply(t, ns, classOn("pair", last.Name, other.Name)+replicatedClaim("db", "pair", "16Mi", "")+
		holder("db", "nodeSelector: {kubernetes.io/hostname: "+last.Name+"}"))
	c.podIs(t, ns, "db", "ready", ready)
	c.volumeIs(t, ns+"/db", "Healthy")
	must(t, c.Cut(other))
	c.in(t, ns, "db", "echo new >/data/file; sync")
	polling.Until(t, often, soon, "the node reports its last replica", func(context.Context) error {
		if !strings.Contains(c.kubectl(t, "get", "node", last.Name, "-o", "jsonpath={.metadata.annotations}"), ns+"/db") {
			return errNotYet
		}
		return nil
	})
	drain := func(peer *lab.Peer, timeout string) error {
		_, err := peer.Command(t.Context(), "drain", last.Name, "--force", "--timeout="+timeout)
		return err
	}
	const why = "the last replica in sync of the volume of "
	c.refused(t, "", []string{"Cannot evict pod", why + ns + "/db"}, "drain", last.Name, "--force", "--timeout=3s")
	c.podIs(t, ns, "db", "not evicted", func(pod *corev1.Pod) bool { return ready(pod) && pod.DeletionTimestamp == nil })
	c.kubectl(t, "-n", ns, "delete", "pod", "db")
	if err := drain(last, "3s"); err == nil || !strings.Contains(err.Error(), why) {
		t.Errorf("draining the node without pods: %v", err)
	}
	must(t, c.Reconnect(other))
	c.back(t, other)
	must(t, drain(last, "90s"))
	c.kubectl(t, "uncordon", last.Name)
}
