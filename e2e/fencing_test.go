package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/deadlines"
	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// singleton is a StatefulSet of one pod on a node. The pod appends its UID to /data/log ten times a second and ignores SIGTERM. class is that of
// its claim; without one, /data is an emptyDir. more is in the pod's spec.
func singleton(name, node, class, more string) string {
	volume, claim := "emptyDir: {}", ""
	if class != "" {
		volume, claim = "persistentVolumeClaim: {claimName: "+name+"}", replicatedClaim(name, class, "16Mi", "")
	}
	return claim + fmt.Sprintf(`
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}}, template: {
  metadata: {labels: {app: %[1]s}}, spec: {terminationGracePeriodSeconds: 3, nodeSelector: {kubernetes.io/hostname: %[2]s},
    volumes: [{name: data, %[3]s}], containers: [{name: main, image: %[4]q, volumeMounts: [{name: data, mountPath: /data}],
      env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}],
      command: [sh, -c, "trap '' TERM; while true; do echo $POD >>/data/log; sync /data/log; sleep 0.1; done"]}], %[5]s}}}}
---
`, name, node, volume, testImage, more)
}

// mainProcess is the PID of a singleton's shell, or 0 if it does not run.
func mainProcess(pod *corev1.Pod) int {
	for _, pid := range processesIn("pod" + string(pod.UID)) {
		status, _ := os.ReadFile(filepath.Join("/proc", pid, "status")) // it may have exited
		for line := range strings.Lines(string(status)) {
			if strings.HasPrefix(line, "NSpid:") && strings.HasSuffix(line, "\t1\n") {
				n, _ := strconv.Atoi(pid) // a directory of /proc
				return n
			}
		}
	}
	return 0
}

// awaitFrozen waits until a pod is frozen, or thawed.
func awaitFrozen(t *testing.T, on *lab.Peer, pod *corev1.Pod, frozen bool) {
	t.Helper()
	polling.Until(t, often, 2*soon, fmt.Sprintf("%s has frozen=%t", pod.Name, frozen), func(context.Context) error {
		if isFrozen(on, string(pod.UID)) != frozen {
			return errNotYet
		}
		return nil
	})
}

// survivesFencing waits until the fenced pod is frozen and the watchdog has had its turn. The other pods must keep their processes.
func survivesFencing(t *testing.T, on *lab.Peer, fenced *corev1.Pod, exempt map[*corev1.Pod]int) {
	t.Helper()
	awaitFrozen(t, on, fenced, true)
	polling.Throughout(t, 500*time.Millisecond, deadlines.FenceGrace+2*deadlines.Watch, "exempt pods keep running", func() error {
		for pod, pid := range exempt {
			if now := mainProcess(pod); now != pid || pid == 0 || isFrozen(on, string(pod.UID)) {
				return fmt.Errorf("%s is frozen, or has process %d and had %d", pod.Name, now, pid)
			}
		}
		return nil
	})
}

// crashAndRestart kills the pods' processes, waits for new ones, and notes them.
func crashAndRestart(t *testing.T, pods map[*corev1.Pod]int) {
	t.Helper()
	for _, pid := range pods {
		must(t, syscall.Kill(pid, syscall.SIGKILL))
	}
	for pod, old := range pods {
		polling.Until(t, often, 2*soon, pod.Name+" restarts", func(context.Context) error {
			pods[pod] = mainProcess(pod)
			if pods[pod] == 0 || pods[pod] == old {
				return errNotYet
			}
			return nil
		})
	}
}

// TestFencingOnTwoHosts takes the only voter from a cluster of two hosts, first by a partition and then by a power cut.
func TestFencingOnTwoHosts(t *testing.T) {
	t.Parallel()
	const ns = "default"
	c := openCluster(t, 2)
	voter, other := c.Peers[0], c.Peers[1]
	c.apply(t, ns, replicatedClass("single", `parameters: {copies: "1"}, volumeBindingMode: WaitForFirstConsumer`)+
		singleton("local", other.Name, "local", "")+singleton("leased", other.Name, "single", "")+singleton("plain", other.Name, "", "")+
		singleton("tolerating", other.Name, "", "tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute}]"))
	running := func(names ...string) map[*corev1.Pod]int {
		pids := map[*corev1.Pod]int{}
		for _, name := range names {
			pod := c.podIs(t, ns, name+"-0", "running", func(pod *corev1.Pod) bool { return ready(pod) && mainProcess(pod) != 0 })
			pids[pod] = mainProcess(pod)
		}
		return pids
	}
	c.takeSteps(t, []step{
		{"a force-deleted pod and its successor do not overlap", func(t *testing.T) {
			exempt, old := running("local", "tolerating"), c.podIs(t, ns, "local-0", "ready", ready)
			plain := c.podIs(t, ns, "plain-0", "ready", ready)
			pid := mainProcess(plain)
			must(t, c.SetLoss(apart(other, voter)...))
			survivesFencing(t, other, plain, exempt)
			polling.Until(t, often, soon, "the pod stays, because it fits on no other node", func(ctx context.Context) error {
				postponed := metav1.ListOptions{FieldSelector: "reason=EvictionPostponed,involvedObject.name=plain-0"}
				events, err := c.client.CoreV1().Events(ns).List(ctx, postponed)
				if err == nil && len(events.Items) == 0 {
					return errNotYet
				}
				return err
			})
			for pod := range exempt {
				c.podIs(t, ns, pod.Name, "not replaced", func(now *corev1.Pod) bool { return now.UID == pod.UID })
			}
			c.kubectl(t, "-n", ns, "delete", "pod", old.Name, "--force")
			must(t, c.SetLoss())
			next := c.podIs(t, ns, old.Name, "replaced", func(pod *corev1.Pod) bool { return ready(pod) && pod.UID != old.UID })
			log := c.in(t, ns, old.Name, "until grep -q $POD /data/log; do sleep 0.1; done; sleep 0.3; cat /data/log")
			if writers := slices.Compact(strings.Fields(log)); !slices.Equal(writers, []string{string(old.UID), string(next.UID)}) {
				t.Errorf("the volume was written by %v", writers)
			}
			expectThawed(t, c, other, plain, pid)
		}},
		{"a frozen pod that was deleted never runs again", func(t *testing.T) {
			plain := c.podIs(t, ns, "plain-0", "ready", ready)
			log, err := os.Open(fmt.Sprintf("/proc/%d/root/data/log", mainProcess(plain)))
			must(t, err)
			defer log.Close()
			must(t, c.SetLoss(apart(other, voter)...))
			awaitFrozen(t, other, plain, true)
			c.kubectl(t, "-n", ns, "delete", "pod", plain.Name, "--force")
			before, err := log.Stat()
			must(t, errors.Join(err, c.SetLoss()))
			c.podIs(t, ns, plain.Name, "replaced", func(pod *corev1.Pod) bool { return ready(pod) && pod.UID != plain.UID })
			after, err := log.Stat()
			must(t, err)
			if after.Size() != before.Size() || mainProcess(plain) != 0 {
				t.Errorf("the deleted pod wrote %d bytes, and has process %d", after.Size()-before.Size(), mainProcess(plain))
			}
		}},
		{"exempt pods run and restart without the voter", func(t *testing.T) {
			exempt := running("local", "leased", "tolerating")
			plain := c.podIs(t, ns, "plain-0", "ready", ready)
			pid := mainProcess(plain)
			must(t, c.Cut(voter))
			survivesFencing(t, other, plain, exempt)
			crashAndRestart(t, exempt)
			must(t, errors.Join(other.KillProcess(), other.Start()))
			crashAndRestart(t, exempt)
			if !isFrozen(other, string(plain.UID)) {
				t.Error("the fenced pod runs without quorum")
			}
			must(t, c.Reconnect(voter))
			c.back(t, voter)
			running("local", "leased", "tolerating")
			expectThawed(t, c, other, plain, pid)
		}},
	})
}

// expectThawed waits until a fenced pod is ready again, with the process that it had.
func expectThawed(t *testing.T, c *cluster, on *lab.Peer, pod *corev1.Pod, pid int) {
	t.Helper()
	awaitFrozen(t, on, pod, false)
	if now := c.podIs(t, pod.Namespace, pod.Name, "ready", ready); now.UID != pod.UID || mainProcess(now) != pid {
		t.Errorf("%s was replaced or restarted: process %d, was %d", pod.Name, mainProcess(now), pid)
	}
}

// TestOnlyHostNeverFences stalls the peer of a cluster of one host beyond the watchdog's deadline.
func TestOnlyHostNeverFences(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 1)
	only := c.Peers[0]
	c.apply(t, "default", singleton("plain", only.Name, "", ""))
	pod := c.podIs(t, "default", "plain-0", "running", func(pod *corev1.Pod) bool { return ready(pod) && mainProcess(pod) != 0 })
	pid := mainProcess(pod)
	runs := func() error {
		if mainProcess(pod) != pid || isFrozen(only, string(pod.UID)) {
			return errors.New("it was fenced")
		}
		return nil
	}
	must(t, faults.Pause(only))
	t.Cleanup(func() { _ = faults.Resume(only) }) // in case the test fails before it does so
	polling.Throughout(t, often, deadlines.Fence+deadlines.FenceGrace+2*deadlines.Watch, "the pod runs while its peer is stalled", runs)
	must(t, faults.Resume(only))
	polling.Throughout(t, often, deadlines.Lost, "the pod runs afterwards", runs)
	expectThawed(t, c, only, pod, pid)
}

// replicasOutliveQuorum kills the two peers that have no replica of a volume. Two of the meta shard's three voters are among them.
func replicasOutliveQuorum(t *testing.T, c *cluster) {
	const ns = "default"
	awaitShards(t, c.Peers[0], 3, 0)
	s, err := status(t, c.Peers[0])
	must(t, err)
	victims := []*lab.Peer{c.peerByID(s, s.Shards[0].Voters[0]), c.peerByID(s, s.Shards[0].Voters[1])}
	left := slices.DeleteFunc(slices.Clone(c.Peers), func(p *lab.Peer) bool { return slices.Contains(victims, p) })
	c.apply(t, ns, classOn("survivors", left[0].Name, left[1].Name)+
		singleton("leased", left[0].Name, "survivors", "")+singleton("plain", left[0].Name, "", ""))
	pod, plain := c.podIs(t, ns, "leased-0", "ready", ready), c.podIs(t, ns, "plain-0", "ready", ready)
	c.volumeIs(t, ns+"/leased", "Healthy")
	exempt := map[*corev1.Pod]int{pod: mainProcess(pod)}
	must(t, errors.Join(c.Cut(victims[0]), c.Cut(victims[1])))
	survivesFencing(t, left[0], plain, exempt)
	log := fmt.Sprintf("/proc/%d/root/data/log", exempt[pod])
	before := len(read(t, log))
	polling.Until(t, often, soon, "the pod's synced writes go on", func(context.Context) error {
		if len(read(t, log)) < before+3*len(pod.UID) {
			return errNotYet
		}
		return nil
	})
}
