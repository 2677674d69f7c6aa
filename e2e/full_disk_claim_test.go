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

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/diskspace"
	"shoal/internal/rules/filleddisk"
	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// podWithClaim is a pod with an emptyDir, and with a claim of 1 MiB that has the pod's name. Its liveness probe fails during a pause.
func podWithClaim(name, script string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {accessModes: [ReadWriteOnce], storageClassName: local, resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: scratch, emptyDir: {}}, {name: data, persistentVolumeClaim: {claimName: %[1]s}}]
  containers:
  - name: main
    image: %[2]s
    command: [sh, -c, '%[3]s']
    readinessProbe: {exec: {command: [test, -s, /data/row]}, periodSeconds: 1, timeoutSeconds: 30}
    livenessProbe: {exec: {command: [sh, -c, '! grep -q stopped /proc/1/status']}, periodSeconds: 2, timeoutSeconds: 30, failureThreshold: 2}
    volumeMounts: [{name: scratch, mountPath: /scratch}, {name: data, mountPath: /data}]
`, name, testImage, script)
}

// TestClaimFillsDisk has a pod write 200 MiB/s to its claim while the file /data/go exists, first while its peer runs and then while it is down.
func TestClaimFillsDisk(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 1}, faults.Config{Disk: 2 << 30})
	peer, ns := c.Peers[0], c.namespace(t, "filling")
	must1(peer.Command(t.Context(), "set", "keep-deleted", "1h"))(t)
	// Only the subshell has the file open, so its deletion costs no restart of the container.
	c.apply(t, ns, podWithClaim("writer",
		"echo kept >/data/row; while :; do [ -e /data/go ] && (exec dd if=/dev/zero bs=1M count=20 >>/data/big 2>/dev/null); sleep 0.1; done"))
	c.apply(t, ns, podWithClaim("neighbour", "fallocate -l 100M /scratch/cache; echo kept >/data/row; exec e2e pause"))
	c.apply(t, ns, podWithClaim("old", "fallocate -l 300M /data/old; echo kept >/data/row; exec e2e pause"))
	for _, name := range []string{"writer", "neighbour", "old"} {
		c.podIs(t, ns, name, "ready", ready)
	}
	volume := filepath.Join(peer.Dir, "volumes", c.kubectl(t, "-n", ns, "get", "pvc/writer", "-o", "jsonpath={.spec.volumeName}"))
	start := func(t *testing.T) { must(t, os.WriteFile(filepath.Join(volume, "go"), nil, 0o644)) }
	awaitPause := func(t *testing.T) {
		c.podIs(t, ns, "writer", "paused", func(pod *corev1.Pod) bool { return filleddisk.Paused(pod) != nil && !ready(pod) })
	}
	remove := func(t *testing.T, files ...string) {
		c.kubectl(t, append([]string{"-n", ns, "exec", "writer", "--", "rm"}, files...)...)
	}
	awaitRecovery := func(t *testing.T) {
		for _, name := range []string{"writer", "neighbour"} {
			if status := c.podIs(t, ns, name, "ready", ready).Status; status.ContainerStatuses[0].RestartCount != 0 {
				t.Errorf("%s was restarted: %+v", name, status)
			}
		}
		if read(t, filepath.Join(volume, "row")) != "kept\n" {
			t.Error(safety.LostData.Errorf("the claim has lost its data"))
		}
	}

	_ = t.Run("the writer is paused and named", func(t *testing.T) {
		start(t)
		awaitPause(t)
		t.Logf("%d MiB are free", must1(diskspace.Measure(peer.Dir))(t).Free>>20)
		for _, args := range [][]string{{"status"}, {"why", "node/" + peer.Name}, {"why", "-n", ns, "pod/writer"}} {
			polling.Soon(t, fmt.Sprintf("peer %s names the claim and the way out", args), func(ctx context.Context) error {
				out, err := peer.Command(ctx, args...) // it fails if there is a problem
				words := strings.Join(strings.Fields(out), " ")
				wanted := []string{"the claim writer has grown", "It continues when", "peer exec -it -n " + ns + " writer"}
				if slices.ContainsFunc(wanted, func(want string) bool { return !strings.Contains(words, want) }) {
					return errors.Join(errors.New(out), err)
				}
				return nil
			})
		}
	}) && t.Run("deleting another claim frees its kept volume", func(t *testing.T) {
		remove(t, "/data/go")
		c.kubectl(t, "-n", ns, "delete", "pod/old", "pvc/old")
		awaitRecovery(t)
		wants(t, c.kubectl(t, "get", "events", "-A"), "KeptVolumeDeleted")
	}) && t.Run("deleting files resumes the writer", func(t *testing.T) {
		start(t)
		awaitPause(t)
		remove(t, "/data/go", "/data/big")
		awaitRecovery(t)
	}) && t.Run("the peer starts on a full disk", func(t *testing.T) {
		must(t, peer.KillProcess())
		must(t, os.Remove(filepath.Join(peer.Dir, "reserve"))) // as a peer does that stops for a full disk
		start(t)
		polling.Soon(t, "the disk is full", func(context.Context) error {
			if disk, err := diskspace.Measure(peer.Dir); err != nil || disk.Free > 4<<20 {
				return errors.Join(errNotYet, err)
			}
			return nil
		})
		must(t, peer.Boot(t.Context()))
		awaitPause(t)
		polling.Soon(t, "the node is under disk pressure", c.pressed(peer, corev1.NodeDiskPressure, corev1.TaintNodeDiskPressure, true))
		remove(t, "/data/go", "/data/big")
		awaitRecovery(t)
	})
}
