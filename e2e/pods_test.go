package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
)

func podEnvironment(t *testing.T, c *cluster) {
	ns := c.namespace(t, "environment")
	host := t.TempDir()
	c.kubectl(t, "-n", ns, "create", "configmap", "settings", "--from-literal=colour=blue", "--from-literal=size=42")
	c.kubectl(t, "-n", ns, "create", "secret", "generic", "keys", "--from-literal=password=s3cret")
	c.apply(t, ns, fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: all, labels: {tier: back}}
spec:
  terminationGracePeriodSeconds: 1
  initContainers:
  - {name: first, image: %[1]s, command: [sh, -c, "echo prepared > /shared/file; echo here > /host/file"], volumeMounts: [{name: shared, mountPath: /shared}, {name: host, mountPath: /host}]}
  - {name: second, image: %[1]s, command: [sh, -c, "grep prepared /shared/file"], volumeMounts: [{name: shared, mountPath: /shared}]}
  containers:
  - name: main
    image: %[1]s
    workingDir: /tmp
    env:
    - {name: COLOUR, valueFrom: {configMapKeyRef: {name: settings, key: colour}}}
    - {name: PASSWORD, valueFrom: {secretKeyRef: {name: keys, key: password}}}
    - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: GREETING, value: "$(COLOUR) $(POD)"}
    envFrom: [{configMapRef: {name: settings}, prefix: SET_}]
    securityContext: {runAsUser: 1234, runAsNonRoot: true}
    volumeMounts:
    - {name: shared, mountPath: /shared}
    - {name: settings, mountPath: /settings}
    - {name: keys, mountPath: /keys, readOnly: true}
    - {name: mixed, mountPath: /mixed}
    - {name: memory, mountPath: /memory}
  - {name: beside, image: %[1]s, volumeMounts: [{name: shared, mountPath: /shared}]}
  volumes:
  - {name: shared, emptyDir: {}}
  - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: host, hostPath: {path: %[2]s, type: Directory}}
  - {name: settings, configMap: {name: settings, items: [{key: size, path: deep/size}]}}
  - {name: keys, secret: {secretName: keys, defaultMode: 0444}}
  - name: mixed
    projected:
      sources:
      - serviceAccountToken: {path: token, expirationSeconds: 3600, audience: e2e}
      - configMap: {name: settings}
      - downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}
`, testImage, host))
	pod := c.podIs(t, ns, "all", "ready", ready)
	for _, status := range pod.Status.InitContainerStatuses {
		if status.State.Terminated == nil || status.State.Terminated.Reason != "Completed" {
			t.Errorf("init container %s: %+v", status.Name, status.State)
		}
	}
	inside := func(script string) string {
		return strings.TrimSpace(c.kubectl(t, "-n", ns, "exec", "all", "-c", "main", "--", "sh", "-c", script))
	}
	for script, want := range map[string]string{
		"echo $COLOUR/$PASSWORD/$POD/$SET_size":  "blue/s3cret/all/42",
		"echo $GREETING":                         "blue all",
		"echo $ADDRESS":                          pod.Status.PodIP,
		"cat /shared/file":                       "prepared",
		"cat /settings/deep/size":                "42",
		"cat /keys/password":                     "s3cret",
		"cat /mixed/colour":                      "blue",
		"cat /mixed/labels":                      `tier="back"`,
		"id -u":                                  "1234",
		"pwd":                                    "/tmp",
		"mount | grep -c '/memory type tmpfs'":   "1",
		"grep -c cluster.local /etc/resolv.conf": "1",
		"grep -cw all /etc/hosts":                "1",
		"cat /var/run/secrets/kubernetes.io/serviceaccount/namespace": ns,
		"touch /keys/x 2>/dev/null || echo read-only":                 "read-only",
	} {
		if got := inside(script); got != want {
			t.Errorf("%s: %q, want %q", script, got, want)
		}
	}
	if parts := strings.Split(inside("cat /mixed/token"), "."); len(parts) != 3 {
		t.Errorf("the projected token has %d parts", len(parts))
	}
	wants(t, read(t, host+"/file"), "here")

	// Changes of a ConfigMap reach the files of a running pod.
	c.kubectl(t, "-n", ns, "patch", "configmap", "settings", "-p", `{"data":{"colour":"red"}}`)
	polling.Until(t, often, 2*soon, "the new colour is in the volume", func(context.Context) error {
		if got := inside("cat /mixed/colour"); got != "red" {
			return fmt.Errorf("it is %q", got)
		}
		return nil
	})
}

func limitsHold(t *testing.T, c *cluster) {
	ns := c.namespace(t, "limits")
	c.apply(t, ns, fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: small}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: %s
    resources: {requests: {cpu: 50m, memory: 16Mi}, limits: {cpu: 200m, memory: 48Mi}}
`, testImage))
	pod := c.podIs(t, ns, "small", "ready", ready)
	if pod.Status.QOSClass != corev1.PodQOSBurstable {
		t.Errorf("QoS class %s", pod.Status.QOSClass)
	}
	memory := readCgroup(t, pod, "memory.max", "memory/memory.limit_in_bytes")
	if memory != fmt.Sprint(48<<20) {
		t.Errorf("the container's memory limit is %s", memory)
	}
	if quota := readCgroup(t, pod, "cpu.max", "cpu/cpu.cfs_quota_us"); quota != "20000" && quota != "20000 100000" {
		t.Errorf("the container's CPU quota is %s", quota)
	}
}

// readCgroup reads a container's limit from the kernel, whichever version of cgroups holds the controllers.
func readCgroup(t *testing.T, pod *corev1.Pod, unified, legacy string) string {
	t.Helper()
	id := strings.TrimPrefix(pod.Status.ContainerStatuses[0].ContainerID, "containerd://")
	controller, file := filepath.Split(legacy)
	var found string
	for root, name := range map[string]string{"/sys/fs/cgroup": unified, filepath.Join("/sys/fs/cgroup", controller): file} {
		_ = filepath.WalkDir(root, func(path string, entry os.DirEntry, err error) error {
			if err == nil && entry.IsDir() && strings.Contains(entry.Name(), id) {
				if text, err := os.ReadFile(filepath.Join(path, name)); err == nil {
					found = strings.TrimSpace(string(text))
				}
			}
			return nil
		})
	}
	if found == "" {
		t.Fatalf("no cgroup of container %s has %s or %s", id, unified, legacy)
	}
	return found
}

func probesDecide(t *testing.T, c *cluster) {
	ns := c.namespace(t, "probes")
	for name, probe := range map[string]string{
		"exec": "exec: {command: [test, -f, /tmp/ok]}", "http": "httpGet: {port: 8080, path: /}", "tcp": "tcpSocket: {port: 8080}", "grpc": "grpc: {port: 8081}",
	} {
		c.apply(t, ns, fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: %[2]s
    command: [sh, -c, "while [ ! -f /tmp/ok ]; do sleep 0.1; done; exec e2e serve 8080"]
    readinessProbe: {%[3]s, periodSeconds: 1, failureThreshold: 1}
`, name, testImage, probe))
	}
	c.apply(t, ns, fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: alive}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: %s
    command: [sh, -c, "touch /tmp/alive; sleep 3; rm /tmp/alive; sleep 1000"]
    startupProbe: {exec: {command: [test, -f, /tmp/alive]}, periodSeconds: 1, failureThreshold: 30}
    livenessProbe: {exec: {command: [test, -f, /tmp/alive]}, periodSeconds: 1, failureThreshold: 1}
`, testImage))
	for _, name := range []string{"exec", "http", "tcp", "grpc"} {
		pod := c.podIs(t, ns, name, "running", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodRunning })
		if ready(pod) {
			t.Errorf("%s is ready before its probe can succeed", name)
		}
		c.eventSays(t, ns, name, "Unhealthy", "Readiness probe failed")
		c.kubectl(t, "-n", ns, "exec", name, "--", "touch", "/tmp/ok")
	}
	for _, name := range []string{"exec", "http", "tcp", "grpc"} {
		c.podIs(t, ns, name, "ready", ready)
	}
	c.kubectl(t, "-n", ns, "exec", "exec", "--", "rm", "/tmp/ok")
	c.podIs(t, ns, "exec", "unready again", func(pod *corev1.Pod) bool { return !ready(pod) })
	c.podIs(t, ns, "alive", "restarted by its liveness probe", func(pod *corev1.Pod) bool {
		return len(pod.Status.ContainerStatuses) == 1 && pod.Status.ContainerStatuses[0].RestartCount > 0
	})
	c.eventSays(t, ns, "alive", "Killing", "liveness probe")
}

func crashLoopBacksOff(t *testing.T, c *cluster) {
	ns := c.namespace(t, "crash")
	c.apply(t, ns, sh("crash", "echo falling; exit 3"))
	pod := c.podIs(t, ns, "crash", "in CrashLoopBackOff", func(pod *corev1.Pod) bool {
		return len(pod.Status.ContainerStatuses) == 1 && pod.Status.ContainerStatuses[0].RestartCount > 0 &&
			pod.Status.ContainerStatuses[0].State.Waiting != nil && pod.Status.ContainerStatuses[0].State.Waiting.Reason == "CrashLoopBackOff"
	})
	last := pod.Status.ContainerStatuses[0].LastTerminationState.Terminated
	if last == nil || last.ExitCode != 3 || last.Reason != "Error" {
		t.Errorf("last state %+v", last)
	}
	c.eventSays(t, ns, "crash", "BackOff", "Back-off restarting failed container")
	wants(t, c.kubectl(t, "-n", ns, "logs", "crash", "--previous"), "falling")
	wants(t, c.kubectl(t, "-n", ns, "get", "pod", "crash"), "0/1", "CrashLoopBackOff")
}

func outOfMemory(t *testing.T, c *cluster) {
	ns := c.namespace(t, "memory")
	c.apply(t, ns, fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: hungry}
spec:
  restartPolicy: Never
  containers:
  - {name: main, image: %s, command: [sh, -c, "exec tail /dev/zero"], resources: {limits: {memory: 24Mi}}}
`, testImage))
	pod := c.podIs(t, ns, "hungry", "failed", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodFailed })
	ended := pod.Status.ContainerStatuses[0].State.Terminated
	if ended == nil || ended.Reason != "OOMKilled" || ended.ExitCode != 137 {
		t.Errorf("it ended as %+v", ended)
	}
}

func terminationGrace(t *testing.T, c *cluster) {
	ns := c.namespace(t, "grace")
	host := t.TempDir()
	manifest := func(name, script string, seconds int) string {
		return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: %d
  containers:
  - name: main
    image: %s
    command: [sh, -c, %q]
    lifecycle: {preStop: {exec: {command: [sh, -c, "echo hook >> /host/%s"]}}}
    volumeMounts: [{name: host, mountPath: /host}]
  volumes: [{name: host, hostPath: {path: %s}}]
`, name, seconds, testImage, script, name, host)
	}
	c.apply(t, ns, manifest("polite", "trap 'echo bye >> /host/polite; exit 0' TERM; while true; do sleep 0.1; done", 30))
	c.apply(t, ns, manifest("stubborn", "trap '' TERM; while true; do sleep 0.1; done", 2))
	for _, name := range []string{"polite", "stubborn"} {
		c.podIs(t, ns, name, "ready", ready)
	}
	begun := time.Now()
	c.kubectl(t, "-n", ns, "delete", "pod", "polite", "stubborn")
	took := time.Since(begun)
	if took < 2*time.Second {
		t.Errorf("the stubborn container had %s of its 2 s of grace", took)
	}
	if took > 28*time.Second { // wall time: the deletion must not wait for the grace period of 30 s
		t.Errorf("deleting took %s: the polite container's end was not noticed", took)
	}
	if text := read(t, host+"/polite"); text != "hook\nbye\n" {
		t.Errorf("the polite container wrote %q", text)
	}
}

func schedulingExplained(t *testing.T, c *cluster) {
	ns := c.namespace(t, "nowhere")
	manifest := func(name, with string) string {
		return fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec:\n  containers: [{name: main, image: %s%s\n", name, testImage, with)
	}
	c.apply(t, ns, manifest("large", ", resources: {requests: {cpu: 1k}}}]"))
	c.apply(t, ns, manifest("picky", "}]\n  nodeSelector: {disk: golden}"))
	c.eventSays(t, ns, "large", "FailedScheduling", "0/1 nodes are available", "Insufficient cpu")
	c.eventSays(t, ns, "picky", "FailedScheduling", "0/1 nodes are available", "node affinity/selector")
	pod := c.podIs(t, ns, "large", "pending", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodPending })
	for _, condition := range pod.Status.Conditions {
		if condition.Type == corev1.PodScheduled && (condition.Reason != corev1.PodReasonUnschedulable || !strings.Contains(condition.Message, "Insufficient cpu")) {
			t.Errorf("condition %+v", condition)
		}
	}
	// It is placed as soon as a node fits.
	c.kubectl(t, "label", "node", c.Peers[0].Name, "disk=golden")
	c.podIs(t, ns, "picky", "ready", ready)
	c.kubectl(t, "label", "node", c.Peers[0].Name, "disk-")
}

func describeShowsEvents(t *testing.T, c *cluster) {
	ns := c.namespace(t, "described")
	c.apply(t, ns, sh("shown", "exec e2e pause"))
	c.podIs(t, ns, "shown", "ready", ready)
	c.eventSays(t, ns, "shown", "Started")
	wants(t, c.kubectl(t, "-n", ns, "describe", "pod", "shown"), "Scheduled", "Created", "Started", "Node:", c.Peers[0].Name, "Ready", "True")
	wants(t, c.kubectl(t, "describe", "node", c.Peers[0].Name), "Ready", "Allocated resources", "PodCIDR:", "containerd://")
	wants(t, c.kubectl(t, "-n", ns, "events", "--for", "pod/shown"), "Started")
}
