package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/imagename"
	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/safety"
)

// volumeImage has a file in its VOLUME. Its process fails when /tmp/crash appears, which is in the container's own files.
const volumeImage = "shoal.local/volume:1"

// TestMounts checks that a writable mount lasts as long as in Docker: a tmpfs no longer, and all others no shorter.
func TestMounts(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 1)
	busybox, err := exec.LookPath("busybox")
	must(t, err)
	c.load(t, volumeImage, v1.Config{
		Entrypoint: []string{"sh", "-c", "trap exit TERM; until [ -e /tmp/crash ]; do sleep 0.2; done; exit 1"},
		Env:        []string{"PATH=/bin"}, Volumes: map[string]struct{}{"/var/lib/db/data": {}},
	}, files{"/bin/sh": busybox, "/var/lib/db/data/of-image": busybox})
	polling.Until(t, often, soon, "the Node names the image's volumes", func(ctx context.Context) error {
		node, err := c.client.CoreV1().Nodes().Get(ctx, c.Peers[0].Name, metav1.GetOptions{})
		if err == nil && imagename.ParseVolumes(node.Annotations[imagename.VolumesAnnotation]).Of(volumeImage) == nil {
			err = fmt.Errorf("it has %v", node.Annotations)
		}
		return err
	})
	p := newProject(t, c, "mounts", map[string]string{"compose.yaml": mountsCompose, "uploads/default.png": "1", "uploads/old.png": "1"})
	c.kubectl(t, "create", "namespace", p.name)
	c.kubectl(t, "label", "namespace", p.name, "pod-security.kubernetes.io/enforce=baseline")
	p.peer(t, 0, "up --yes")
	c.apply(t, p.name, mountsManifest)
	m := mountsLab{p}
	t.Run("a tmpfs is new at each start", m.tmpfsIsNew)
	t.Run("replicas share a writable directory", m.replicasShare)
	t.Run("a VOLUME hides no claim", m.claimIsNotHidden)
	t.Run("a VOLUME outlasts its container", m.volumesLast)
}

const mountsCompose = `
x-app: &app {image: "` + volumeImage + `", pull_policy: never, restart: always, deploy: {update_config: {monitor: 1s}}}
services:
  db:
    <<: *app
    environment: [VERSION]
    tmpfs: [/pids, "/keys:uid=1000,gid=1001,mode=0700,exec,size=1m"]
    volumes: [{type: tmpfs, target: /long, tmpfs: {mode: 0o750}}]
  web:
    <<: *app
    scale: 2
    environment: [VERSION]
    volumes: ["./uploads:/uploads", /anonymous]
`

const mountsManifest = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: plain}
spec:
  selector: {matchLabels: {app: plain}}
  template:
    metadata: {labels: {app: plain}}
    spec:
      containers:
        - {name: db, image: "` + volumeImage + `", volumeMounts: [{name: rows, mountPath: /var/lib/db}, {name: memory, mountPath: /memory}]}
      volumes: [{name: memory, emptyDir: {medium: Memory}}]
  volumeClaimTemplates:
    - metadata: {name: rows}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: own, labels: {app: own}}
spec: {containers: [{name: db, image: "` + volumeImage + `"}]}
`

const (
	ofDB    = "compose.shoal.io/service=db"
	ofWeb   = "compose.shoal.io/service=web"
	ofPlain = "app=plain"
	ofOwn   = "app=own"
)

type mountsLab struct{ *project }

// running waits until count pods run, each in a container that is none of those of former.
func (m mountsLab) running(t *testing.T, selector string, count int, former ...corev1.Pod) (pods []corev1.Pod) {
	t.Helper()
	polling.Until(t, often, 2*soon, "the pods of "+selector+" run", func(ctx context.Context) error {
		list, err := m.client.CoreV1().Pods(m.name).List(ctx, metav1.ListOptions{LabelSelector: selector})
		if err != nil || len(list.Items) != count {
			return errors.Join(err, errors.New("there are too few or too many"))
		}
		pods = list.Items
		for _, pod := range pods {
			statuses := pod.Status.ContainerStatuses
			if len(statuses) == 0 || statuses[0].State.Running == nil || pod.DeletionTimestamp != nil {
				return fmt.Errorf("%s has %+v", pod.Name, statuses)
			}
			for _, old := range former {
				if old.Status.ContainerStatuses[0].ContainerID == statuses[0].ContainerID {
					return fmt.Errorf("%s has its old container", pod.Name)
				}
			}
		}
		return nil
	})
	return pods
}

func (m mountsLab) run(t *testing.T, pod corev1.Pod, script string) string {
	t.Helper()
	return strings.TrimSpace(m.kubectl(t, "exec", "-n", m.name, pod.Name, "--", "sh", "-c", script))
}

// crash returns when the pods have new containers.
func (m mountsLab) crash(t *testing.T, selector string, pods []corev1.Pod) []corev1.Pod {
	t.Helper()
	for _, pod := range pods {
		m.run(t, pod, "(sleep 1; touch /tmp/crash) >/dev/null 2>&1 &")
	}
	return m.running(t, selector, len(pods), pods...)
}

func (m mountsLab) wantFiles(t *testing.T, pod corev1.Pod, names ...string) {
	t.Helper()
	if missing := m.run(t, pod, "for f in "+strings.Join(names, " ")+"; do [ -e $f ] || echo $f; done"); missing != "" {
		t.Error(safety.LostData.Errorf("%s lacks %s", pod.Name, missing))
	}
}

func (m mountsLab) tmpfsIsNew(t *testing.T) {
	pods := m.running(t, ofDB, 1)
	m.run(t, pods[0], "touch /pids/a /keys/a /long/a /dev/shm/a")
	pod := m.crash(t, ofDB, pods)[0]
	if left := m.run(t, pod, "find /pids /keys /long /dev/shm -type f"); left != "" {
		t.Errorf("the restart has left %s", left)
	}
	const want = "1777 0:0 noexec\n700 1000:1001 size=1024k\n750 0:0 noexec\n1777 0:0 noexec size=65536k"
	const describe = `for d in /pids /keys /long /dev/shm; do
  echo $(stat -c '%a %u:%g' $d) $(grep " $d tmpfs .*nosuid,nodev" /proc/mounts | grep -oE 'noexec|size=[0-9]+k'); done`
	if got := m.run(t, pod, describe); got != want {
		t.Errorf("the mounts are\n%s\nwant\n%s", got, want)
	}
}

// replicasShare has a project without Git.
func (m mountsLab) replicasShare(t *testing.T) {
	before := m.running(t, ofWeb, 2)
	for i, pod := range before {
		m.run(t, pod, fmt.Sprint("touch /uploads/of-", i))
	}
	m.run(t, m.running(t, ofDB, 1)[0], "touch /var/lib/db/data/rows")
	m.write(t, "uploads/default.png", "edited")
	must(t, os.Remove(filepath.Join(m.dir, "uploads/old.png")))
	wants(t, m.peer(t, 0, "up --yes", "VERSION=2"), "deletes from the volume: ./uploads/old.png")
	for _, pod := range m.running(t, ofWeb, 2, before...) {
		m.wantFiles(t, pod, "/uploads/of-0", "/uploads/of-1")
		if got := m.run(t, pod, "cat /uploads/*.png"); got != "edited" {
			t.Errorf("%s has the files %q", pod.Name, got)
		}
	}
	m.wantFiles(t, m.running(t, ofDB, 1)[0], "/var/lib/db/data/rows") // only the node knows this image's VOLUME
}

func (m mountsLab) claimIsNotHidden(t *testing.T) {
	pods := m.running(t, ofPlain, 1)
	m.run(t, pods[0], "touch /var/lib/db/data/rows /memory/a /dev/shm/a")
	pods = m.crash(t, ofPlain, pods)
	m.wantFiles(t, pods[0], "/var/lib/db/data/rows", "/memory/a", "/dev/shm/a")
	m.kubectl(t, "delete", "pod", "-n", m.name, pods[0].Name)
	m.wantFiles(t, m.running(t, ofPlain, 1, pods...)[0], "/var/lib/db/data/rows", "/var/lib/db/data/of-image")
}

func (m mountsLab) volumesLast(t *testing.T) {
	pods := m.running(t, ofWeb, 2)
	check := func() {
		t.Helper()
		var found []string
		for _, pod := range pods {
			found = append(found, m.run(t, pod, "echo $(ls /anonymous) $(ls /var/lib/db/data)"))
		}
		slices.Sort(found)
		if !slices.Equal(found, []string{"of-0 of-0 of-image", "of-1 of-1 of-image"}) {
			t.Fatal(safety.LostData.Errorf("the replicas have the files %q", found))
		}
	}
	for i, pod := range pods {
		m.run(t, pod, fmt.Sprintf("touch /var/lib/db/data/of-%d /anonymous/of-%[1]d", i))
	}
	pods = m.crash(t, ofWeb, pods)
	check()
	m.peer(t, 0, "up --yes", "VERSION=3")
	pods = m.running(t, ofWeb, 2, pods...)
	check()
	own := m.running(t, ofOwn, 1)
	m.run(t, own[0], "touch /var/lib/db/data/rows")
	own = m.crash(t, ofOwn, own)
	must(t, errors.Join(m.Peers[0].PowerOff(), m.Peers[0].Start()))
	m.wantFiles(t, m.running(t, ofOwn, 1, own...)[0], "/var/lib/db/data/rows", "/var/lib/db/data/of-image")
	pods = m.running(t, ofWeb, 2, pods...)
	check()
}
