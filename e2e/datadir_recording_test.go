package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/device"
	"shoal/sim/lab"
	"shoal/sim/lab/labtest"
)

// A recording is an archive of what the only host of a cluster had on its disk, after a release had run there and was stopped:
//
//	data/           the data directory
//	peer.yaml       the configuration file, with the release's keys
//	deploy/         the auto-deploy directory
//	shop/           the Compose project
//	key             the key of the cluster's backups
//	expected.json   what the release showed before it was stopped
//
// Its keys protect nothing else.

// expectation is the file expected.json. It decides what is checked, so a later recording can have more than an earlier one.
type expectation struct {
	// Objects are the lasting fields of the objects in each collection, by its API path.
	Objects map[string][]map[string]any
	// Settings are the stored values, by the release's names.
	Settings map[string]string
	// Files is the output of listFiles, by NAMESPACE/WORKLOAD.
	Files map[string]string
	Token string
	// Reserve is the memory that the node keeps from its pods, in bytes. It is the same on all machines with at least 2 GiB.
	Reserve int64
}

// listFiles prints the owner, mode and checksum of everything in a pod's volumes.
const listFiles = `cd /data; find . -name lost+found -prune -o -name '.shoal*' -prune -o -print | sort | while read -r path; do
	stat -c '%n %u:%g %a' "$path"; [ ! -f "$path" ] || sha256sum <"$path"
done`

// recordedHost is a lab of one host, whose files are below root.
type recordedHost struct {
	*cluster
	commit, root string
}

func recordingOf(commit string) string {
	return filepath.Join("testdata", "datadirs", commit[:8]+".tar.zst")
}

func (h *recordedHost) path(name string) string { return filepath.Join(h.root, name) }

// newRecordedHost returns a host on which nothing runs. Local volumes and the project's origin are stored as absolute paths,
// so the host has the same root in every run and on every machine.
func newRecordedHost(t *testing.T, commit, binary string) *recordedHost {
	h := &recordedHost{commit: commit, root: filepath.Join("/run/recorded-shoal", commit[:8])}
	mountExclusively(t, h.root)
	h.cluster = &cluster{Lab: labtest.Open(t, lab.Config{
		Peers: 1, Idle: true, Binary: binary, Args: []string{"--config", h.path("peer.yaml")},
		Equip: func(peer *lab.Peer) error {
			peer.Dir = h.path("data")
			return errors.Join(peer.Kill(), peer.Wipe()) // what a killed run of this test has left
		},
	})}
	t.Cleanup(func() {
		if log, _ := os.ReadFile(h.Peers[0].Log); t.Failed() { // there is none before the first start
			t.Logf("the peer's log:\n%s", log)
		}
	})
	return h
}

// mountExclusively mounts an empty directory at a path until the test ends. It waits for another process that has mounted one there.
func mountExclusively(t *testing.T, path string) {
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	lock := must1(os.Create(path + ".lock"))(t)
	t.Cleanup(func() { lock.Close() })
	must(t, unix.Flock(int(lock.Fd()), unix.LOCK_EX))
	_ = unix.Unmount(path, unix.MNT_DETACH) // only a killed test leaves a mount
	must(t, os.MkdirAll(path, 0o700))
	must(t, unix.Mount(t.TempDir(), path, "", unix.MS_BIND, ""))
	t.Cleanup(func() { must(t, errors.Join(unix.Unmount(path, unix.MNT_DETACH), os.Remove(path))) })
}

// boot starts the peer, and waits until its node is ready.
func (h *recordedHost) boot(t *testing.T) {
	peer := h.Peers[0]
	ctx, cancel := context.WithTimeout(t.Context(), 3*soon)
	defer cancel()
	must(t, errors.Join(peer.Start(), peer.Await(ctx)))
	must(t, h.RenewKubeconfig(ctx))
	h.client = must1(h.Client())(t)
	h.nodeIs(t, peer.Name, corev1.ConditionTrue)
}

// list returns the objects of a collection.
func (h *recordedHost) list(t *testing.T, path string) []map[string]any {
	t.Helper()
	var list struct{ Items []map[string]any }
	polling.Until(t, often, soon, path+" is served", func(ctx context.Context) error {
		text, err := h.client.CoreV1().RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json").DoRaw(ctx)
		if err != nil {
			return err
		}
		return json.Unmarshal(text, &list)
	})
	return list.Items
}

func (h *recordedHost) memoryReserve(t *testing.T) int64 {
	node := must1(h.client.CoreV1().Nodes().Get(t.Context(), h.Peers[0].Name, metav1.GetOptions{}))(t)
	return node.Status.Capacity.Memory().Value() - node.Status.Allocatable.Memory().Value()
}

// inWorkload runs a script in the ready pod of a workload, given as NAMESPACE/NAME. After a restart of the host, a pod's status can be outdated.
func (h *recordedHost) inWorkload(t *testing.T, workload, script string) (out string) {
	t.Helper()
	namespace, name, _ := strings.Cut(workload, "/")
	polling.Until(t, 5*often, 2*soon, "a script runs in "+workload, func(ctx context.Context) error {
		pods, err := h.client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, pod := range pods.Items {
			if strings.HasPrefix(pod.Name, name) && ready(&pod) && pod.DeletionTimestamp == nil {
				container := pod.Spec.Containers[0].Name
				out, err = h.try(ctx, "", tools.kubectl, "exec", "-n", namespace, pod.Name, "-c", container, "--", "sh", "-ec", script)
				return err
			}
		}
		return errors.New("no pod is ready")
	})
	return out
}

// pack stops the host as a shutdown would, and writes the recording. It leaves out what a peer extracts or pulls again. It also leaves out
// machine.json, which would make every other machine refuse the directory.
func (h *recordedHost) pack(t *testing.T) {
	peer := h.Peers[0]
	must(t, errors.Join(peer.Stop(t.Context()), peer.Kill(), device.SweepAll(containerd.StateDir(peer.Dir)), lab.UnmountBelow(peer.Dir)))
	args := []string{"--create", "--sparse", "--xattrs", "--xattrs-include=*", "--numeric-owner", "--sort=name", "--directory", h.root}
	for _, left := range []string{"bin", "containerd", "reserve", "headroom", "kubectl-cache", "audit.log", "machine.json"} {
		args = append(args, "--exclude=./data/"+left)
	}
	archive := must1(exec.CommandContext(t.Context(), "tar", append(args, "--exclude=./first-backups", ".")...).Output())(t)
	encoder := must1(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(64<<20)))(t)
	must(t, os.MkdirAll(filepath.Dir(recordingOf(h.commit)), 0o755))
	must(t, os.WriteFile(recordingOf(h.commit), encoder.EncodeAll(archive, nil), 0o644))
}

// unpack fills the host's root from the recording.
func (h *recordedHost) unpack(t *testing.T) (expected expectation) {
	decoder := must1(zstd.NewReader(bytes.NewReader(must1(os.ReadFile(recordingOf(h.commit)))(t))))(t)
	defer decoder.Close()
	tar := exec.CommandContext(t.Context(), "tar", "--extract", "--xattrs", "--xattrs-include=*", "--numeric-owner", "--directory", h.root)
	tar.Stdin = decoder
	if out, err := tar.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	must(t, json.Unmarshal([]byte(read(t, h.path("expected.json"))), &expected))
	return expected
}
