package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/fencing"
	"shoal/internal/testkit/polling"
	"shoal/sim/lab/faults"
)

// onlyReplica is a Deployment without a strategy that prefers a node. Its containers record their lives on the volume, and do not obey SIGTERM.
func onlyReplica(name, volume, node string, version int) string {
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec: {selector: {matchLabels: {app: %[1]s}}, template: {
  metadata: {labels: {app: %[1]s, version: "%[4]d"}}, spec: {hostname: %[1]s, terminationGracePeriodSeconds: 3,
    affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100,
      preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[3]s]}]}}]}},
    containers: [{name: main, image: %[5]q, args: [record, /record], volumeMounts: [{name: record, mountPath: /record}]}],
    volumes: [{name: record, %[2]s}]}}}
`, name, volume, node, version, testImage)
}

// awaitLives waits until a recording has so many containers, of which no two have run at once.
func awaitLives(t *testing.T, dir, identity string, count int) {
	t.Helper()
	polling.Until(t, often, 2*soon, fmt.Sprintf("%s has run %d times", identity, count), func(context.Context) error {
		if len(neverTwo(t, dir)[identity]) < count-1 {
			return fmt.Errorf("recorded are %v", lives(t, dir))
		}
		return nil
	})
}

func TestOneWriter(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 3)
	awaitShards(t, c.Peers[0], 3, 0)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *cluster)
	}{{"update", writerIsRecreated}, {"worker", workerIsRecreated}, {"partition", writersInAPartition}} {
		t.Run(step.name, func(t *testing.T) { step.run(t, c) })
	}
}

func writerIsRecreated(t *testing.T, c *cluster) {
	ns, dir, file := c.namespace(t, "update"), recordDir(t), filepath.Join(t.TempDir(), "db.yaml")
	c.apply(t, ns, strings.ReplaceAll(fmt.Sprintf(sharedDirectory, "rows", dir), "ReadWriteMany", "ReadWriteOnce"))
	version := func(n int) string {
		return onlyReplica("db", "persistentVolumeClaim: {claimName: rows}", c.Peers[1].Name, n)
	}
	up := func(n int) string {
		must(t, os.WriteFile(file, []byte(version(n)), 0o600))
		return c.peer(t, "up", "--yes", "-n", ns, "-f", file)
	}
	const explained = "stops first, with downtime: it is the only writer of the claim rows"
	up(1)
	wants(t, up(2), explained)
	awaitLives(t, dir, "db", 2)
	wants(t, c.peer(t, "undo", "--yes", "-n", ns), explained)
	awaitLives(t, dir, "db", 3)
	c.apply(t, ns, version(3))
	awaitLives(t, dir, "db", 4)
	c.kubectl(t, "-n", ns, "rollout", "undo", "deployment/db")
	awaitLives(t, dir, "db", 5)
}

// Neither service declares a port.
func workerIsRecreated(t *testing.T, c *cluster) {
	ns, file := c.namespace(t, "worker"), filepath.Join(t.TempDir(), "compose.yaml")
	up := func(version int) string {
		must(t, os.WriteFile(file, fmt.Appendf(nil, `name: %s
services:
  server: {image: %q, pull_policy: never, command: [serve, "8080"], environment: {VERSION: "%d"}}
  worker: {image: %[2]q, pull_policy: never, command: [record, /dev/shm], stop_grace_period: 2s, environment: {VERSION: "%[3]d"}}
`, ns, testImage, version), 0o600))
		return c.peer(t, "up", "--yes", "-n", ns, "-f", file)
	}
	up(1)
	server := c.readyPods(t, soon, ns, composepod.ServiceLabel+"=server", 1)[0]
	c.podIs(t, ns, server.Name, "listening", composepod.MayListen)
	before := must1(c.client.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{}))(t)
	if plan := up(2); strings.Count(plan, "stops first, with downtime: it listens on no port") != 1 {
		t.Errorf("the plan does not say that only the worker stops first:\n%s", plan)
	}
	polling.Until(t, often, soon, "the old server is gone", func(ctx context.Context) error {
		if _, err := c.client.CoreV1().Pods(ns).Get(ctx, server.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return errNotYet
		}
		return nil
	})
	since := metav1.ListOptions{ResourceVersion: before.ResourceVersion, TimeoutSeconds: new(int64(soon.Seconds()))}
	changes := must1(c.client.CoreV1().Pods(ns).Watch(t.Context(), since))(t)
	defer changes.Stop()
	history, ended := map[string][]string{}, map[string]bool{}
	for change := range changes.ResultChan() {
		pod, isPod := change.Object.(*corev1.Pod)
		if !isPod {
			continue
		}
		hasEnded := change.Type == watch.Deleted || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		switch service := pod.Labels[composepod.ServiceLabel]; {
		case change.Type == watch.Added:
			history[service] = append(history[service], "created")
		case hasEnded && !ended[pod.Name]:
			history[service], ended[pod.Name] = append(history[service], "ended"), true
		}
		if len(history["server"]) >= 2 && len(history["worker"]) >= 2 {
			break
		}
	}
	if got := fmt.Sprint(history); got != "map[server:[created ended] worker:[ended created]]" {
		t.Errorf("the pods came and went in this order: %s", got)
	}
}

// All hosts of a lab reach the directories, also while one is cut off.
func writersInAPartition(t *testing.T, c *cluster) {
	ns, shared, own, victim := c.namespace(t, "partition"), recordDir(t), recordDir(t), c.Peers[1]
	hostPath := fmt.Sprintf("hostPath: {path: %q, type: Directory}", own)
	writer := onlyReplica("shared", "persistentVolumeClaim: {claimName: share}", victim.Name, 1)
	c.apply(t, ns, fmt.Sprintf(sharedDirectory, "share", shared)+"---"+strings.Replace(writer, "{name: shared}",
		`{name: shared, annotations: {shoal.io/concurrent-writers: "true"}}`, 1)+"---"+onlyReplica("own", hostPath, victim.Name, 1))
	moving, staying := c.readyPods(t, soon, ns, "app=shared", 1)[0], c.readyPods(t, soon, ns, "app=own", 1)[0]
	if moving.Spec.NodeName != victim.Name || staying.Spec.NodeName != victim.Name {
		t.Fatalf("the pods are on %s and %s", moving.Spec.NodeName, staying.Spec.NodeName)
	}
	c.apply(t, ns, writer) // a pod that already runs becomes the only writer, as in an upgrade
	c.podIs(t, ns, moving.Name, "the only writer", fencing.IsOnlyWriter)
	c.in(t, ns, moving.Name, "true") // its node has had the time of a request to learn that

	var cut []faults.Path
	for _, peer := range c.Peers {
		if peer != victim {
			cut = append(cut, faults.Path{From: peer, To: victim, Loss: 1}, faults.Path{From: victim, To: peer, Loss: 1})
		}
	}
	must(t, c.SetLoss(cut...))
	c.podMoves(t, ns, &moving, "app=shared")
	awaitLives(t, shared, "shared", 2)
	must(t, c.SetLoss())
	c.nodeIs(t, victim.Name, corev1.ConditionTrue)
	if pod := c.readyPods(t, soon, ns, "app=own", 1)[0]; pod.UID != staying.UID || len(lives(t, own)) != 1 {
		t.Errorf("the pod with a host path was replaced or restarted: %s on %s", pod.Name, pod.Spec.NodeName)
	}

	c.apply(t, ns, onlyReplica("own", hostPath, c.Peers[2].Name, 2))
	awaitLives(t, own, "own", 2)
	if pods := c.readyOrNot(t, ns, "app=own"); slices.ContainsFunc(pods, func(pod corev1.Pod) bool { return pod.Spec.NodeName != victim.Name }) {
		t.Errorf("the update has left the host path on %s behind", victim.Name)
	}
	neverTwo(t, shared)
}
