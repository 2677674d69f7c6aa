package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/diskspace"
	"shoal/internal/rules/filleddisk"
	"shoal/internal/sleep"
	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// fillScript allocates the rest of the disk with /scratch for the file $1, as a program that preallocates does.
const fillScript = `fallocate -l $(( ($(stat -f -c "%a * %S" /scratch)) - 1048576 )) $1`

const fillingDeployment = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: filler}
spec:
  selector: {matchLabels: {app: filler}}
  template:
    metadata: {labels: {app: filler}}
    spec:
      volumes: [{name: scratch, emptyDir: {}}]
      containers:
      - name: main
        image: ` + testImage + `
        command: [sh, -c, '` + fillScript + `; sleep 3600', sh, /scratch/big]
        volumeMounts: [{name: scratch, mountPath: /scratch}]
`

// fillingPod fills its writable layer and exits, once its emptyDir has the file go.
const fillingPod = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: local, resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: layer, labels: {app: layer}}
spec:
  volumes: [{name: scratch, emptyDir: {}}, {name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: main
    image: ` + testImage + `
    command: [sh, -c, 'echo kept > /scratch/data/row; until [ -e /scratch/go ]; do sleep 0.1; done; ` + fillScript + `', sh, /big]
    readinessProbe: {exec: {command: [test, -s, /scratch/data/row]}, periodSeconds: 1}
    volumeMounts: [{name: scratch, mountPath: /scratch}, {name: data, mountPath: /scratch/data}]
`

// TestPodFillsDisk has pods allocate all free space of a voter's disk, first while its peer runs and then while it is down.
func TestPodFillsDisk(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 3}, faults.Config{Disk: 2 << 30})
	namespace := c.namespace(t, "scratch")
	awaitPod := func(app, what string, is func(*corev1.Pod) bool) (pod *corev1.Pod, peer *lab.Peer) {
		t.Helper()
		polling.Until(t, often, 2*soon, "the pod "+app+" "+what, func(ctx context.Context) error {
			list, err := c.client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + app})
			if err != nil || len(list.Items) != 1 || !is(&list.Items[0]) {
				return errors.Join(fmt.Errorf("the pods are %v", list), err)
			}
			pod = &list.Items[0]
			return nil
		})
		return pod, c.Peers[slices.IndexFunc(c.Peers, func(p *lab.Peer) bool { return p.Name == pod.Spec.NodeName })]
	}
	evicted := func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodFailed && filleddisk.Of(pod) != nil }
	awaitFree := func(peer *lab.Peer, what string, is func(free int64) bool) {
		t.Helper()
		polling.Soon(t, what, func(context.Context) error {
			if disk, err := diskspace.Measure(peer.Dir); err != nil || !is(disk.Free) {
				return errors.Join(fmt.Errorf("%d bytes are free", disk.Free), err)
			}
			return nil
		})
	}

	stopTenant := c.keepWriting(t, c.namespace(t, "tenant"))
	c.apply(t, namespace, fillingDeployment)
	pod, peer := awaitPod("filler", "is evicted", evicted)
	wants(t, pod.Status.Message, peer.Dir, peer.Name)
	awaitFree(peer, "the emptyDir is deleted", func(free int64) bool { return free > 1<<30 })
	polling.Soon(t, "the Deployment says why the pod is not replaced", func(ctx context.Context) error {
		out, err := c.try(ctx, "", tools.kubectl, "get", "-n", namespace, "deployment/filler", "-o", "jsonpath={.status.conditions}")
		if !strings.Contains(out, "pod "+pod.Name+" filled the disk of node "+peer.Name) {
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	awaitStatus := func(of *lab.Peer, args []string, wanted ...string) {
		t.Helper()
		other := c.Peers[(slices.Index(c.Peers, of)+1)%len(c.Peers)]
		polling.Soon(t, fmt.Sprintf("peer %s says %q", args[0], wanted), func(ctx context.Context) error {
			out, err := other.Command(ctx, args...) // it fails if there is a problem
			words := strings.Join(strings.Fields(out), " ")
			if slices.ContainsFunc(wanted, func(want string) bool { return !strings.Contains(words, want) }) {
				return errors.Join(errors.New(out), err)
			}
			return nil
		})
	}
	awaitStatus(peer, []string{"status"}, namespace+"/"+pod.Name+", which filled its disk", peer.Dir)
	awaitStatus(peer, []string{"why", "node/" + peer.Name}, namespace+"/"+pod.Name+", which filled its disk", peer.Dir)
	stopTenant()
	for _, peer := range c.Peers {
		if peer.Pid() == 0 {
			t.Fatalf("%s has exited:\n%s", peer.Name, read(t, peer.Log))
		}
	}
	c.kubectl(t, "delete", "-n", namespace, "deployment/filler")

	c.apply(t, namespace, fillingPod)
	pod, peer = awaitPod("layer", "is ready", ready)
	must(t, peer.KillProcess())
	must(t, os.WriteFile(filepath.Join(peer.Dir, "node/volumes/disk", string(pod.UID), "scratch/go"), nil, 0o644))
	awaitFree(peer, "the disk is full", func(free int64) bool { return free < 8<<20 })
	must(t, peer.Boot(t.Context()))
	pod, _ = awaitPod("layer", "is evicted", evicted)
	if restarts := pod.Status.ContainerStatuses[0].RestartCount; restarts != 0 {
		t.Errorf("the container was restarted %d times", restarts)
	}
	awaitFree(peer, "the writable layer is deleted", func(free int64) bool { return free > 1<<30 })
	rows, err := filepath.Glob(filepath.Join(peer.Dir, "volumes/*/row"))
	if err != nil || len(rows) != 1 || read(t, rows[0]) != "kept\n" {
		t.Error(safety.LostData.Errorf("the claim has lost its data: %v, %v", rows, err))
	}

	// No eviction frees other files. The peer exits, and the other peers say why.
	must(t, faults.FillDisk(peer))
	awaitStatus(peer, []string{"status"}, "no space left on device")
	awaitStatus(peer, []string{"why", "node/" + peer.Name}, "no space left on device")

	// With free space the peer starts again. It may be the one through which the test deletes its namespaces.
	must(t, errors.Join(peer.KillProcess(), faults.FreeDisk(peer), peer.Boot(t.Context())))
}

// keepWriting creates ConfigMaps until stop is called. No write may fail.
func (c *cluster) keepWriting(t *testing.T, namespace string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for n := 0; n == 0 || sleep.For(ctx, 200*time.Millisecond) == nil; n++ {
			written := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("write-", n)}}
			if _, err := c.client.CoreV1().ConfigMaps(namespace).Create(ctx, written, metav1.CreateOptions{}); err != nil && ctx.Err() == nil {
				t.Errorf("write %d of another namespace: %v", n, err)
			}
		}
	}()
	stop = func() {
		cancel()
		<-done
	}
	t.Cleanup(stop)
	return stop
}
