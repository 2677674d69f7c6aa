package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/bytesize"
	"shoal/internal/diskspace"
	"shoal/internal/scheduled"
	"shoal/internal/testkit/polling"
	"shoal/peer/host/datadir"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

const (
	smallDiskSize = 640 << 20
	// buildSize is that of the layer that each build adds to the shared base. A fifth of it is incompressible.
	buildSize   = 40 << 20
	firstPodLog = "last words of the first pod"
)

// smallDisk is one node with a small disk, and a user's machine.
type smallDisk struct {
	*registryLab
	peer       *lab.Peer
	keptVolume string // its directory
}

// TestSmallDisk deploys builds of three times the size of a node's disk through the cluster's registry. Then it fills the disk with other data.
func TestSmallDisk(t *testing.T) {
	t.Parallel()
	c := openClusterOf(t, lab.Config{Peers: 1, ScheduledWork: scheduled.On}, faults.Config{Disk: smallDiskSize})
	s := &smallDisk{registryLab: &registryLab{cluster: c, home: t.TempDir()}, peer: c.Peers[0]}
	must(t, os.WriteFile(filepath.Join(s.home, "kubeconfig"), []byte(read(t, datadir.Dir(s.peer.Dir).Kubeconfig())), 0o600))
	_ = t.Run("logs and a kept volume", s.leaveLogsAndAVolume) && t.Run("deploys", s.deploy) && t.Run("df and prune", s.dfAndPrune) &&
		t.Run("old binaries", s.oldBinaries) && t.Run("other data fills the disk", s.fill)
}

// remote runs peer on the user's machine.
func (s *smallDisk) remote(t *testing.T, args ...string) string {
	t.Helper()
	return s.does(t, nil, tools.peer, args...)
}

func (s *smallDisk) leaveLogsAndAVolume(t *testing.T) {
	s.remote(t, "set", "keep-deleted", "7d")
	s.apply(t, "default", fmt.Sprintf(`
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: first}, spec: {restartPolicy: Never, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: main, image: %s, command: [sh, -c, "echo precious >/data/file; echo %s"], volumeMounts: [{name: data, mountPath: /data}]}]}}`,
		testImage, firstPodLog))
	s.podIs(t, "default", "first", "done", func(pod *corev1.Pod) bool { return pod.Status.Phase == corev1.PodSucceeded })
	s.keptVolume = s.kubectl(t, "get", "pv", "-o", "jsonpath={.items[0].spec.local.path}")
	s.kubectl(t, "delete", "pod/first", "pvc/data")
}

// build writes the archive of the test image with a new layer.
func (s *smallDisk) build(t *testing.T) string {
	content := make([]byte, buildSize)
	_, _ = rand.Read(content[:buildSize/5])
	var packed bytes.Buffer
	writer := tar.NewWriter(&packed)
	must(t, writer.WriteHeader(&tar.Header{Name: "app", Mode: 0o644, Size: buildSize}))
	_, err := writer.Write(content)
	must(t, errors.Join(err, writer.Close()))
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
	must(t, err)
	base, err := tarball.ImageFromPath(tools.image, nil)
	must(t, err)
	image, err := mutate.AppendLayers(base, layer)
	must(t, err)
	archive := filepath.Join(s.home, "build.tar")
	must(t, tarball.WriteToFile(archive, name.MustParseReference("app:1"), image))
	return archive
}

func (s *smallDisk) deploy(t *testing.T) {
	for n := range 3 * smallDiskSize / buildSize {
		ref := s.push(t, "default", s.build(t), fmt.Sprint("web:", n))
		s.apply(t, "default", fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 0, containers: [{name: main, image: %q}]}}}}`, ref))
		s.kubectl(t, "rollout", "status", "deployment/web", "--timeout=60s")
	}
	wants(t, s.remote(t, "logs", "first"), firstPodLog)
	wants(t, read(t, filepath.Join(s.keptVolume, "file")), "precious")
	listed, err := s.peer.Command(t.Context(), "image", "list")
	must(t, err)
	wants(t, listed, testImage) // it was imported, and no pod uses it
	reasons := s.eventReasons(t)
	wants(t, reasons, "UnusedImagesRemoved", "RegistryCollectedEarly")
	for _, reason := range []string{"KeptImagesRemoved", "LogsTrimmed", "HistoryTrimmed", "KeptVolumeDeleted", "Evicted"} {
		if strings.Contains(reasons, reason) {
			t.Errorf("there is an event %s", reason)
		}
	}
	var records map[string]any
	must(t, json.Unmarshal([]byte(read(t, filepath.Join(s.peer.Dir, "node", "pulled.json"))), &records))
	if images := strings.Count(listed, "\n"); len(records) > images {
		t.Errorf("%d pulls are on record, and the node has:\n%s", len(records), listed)
	}
}

func (s *smallDisk) eventReasons(t *testing.T) string {
	return s.kubectl(t, "get", "events", "-A", "-o", "jsonpath={.items[*].reason}")
}

// df returns the node's only disk, and its uses.
func (s *smallDisk) df(t *testing.T) (diskspace.DiskReport, map[diskspace.Kind]int64) {
	var reports []diskspace.Report
	must(t, json.Unmarshal([]byte(s.remote(t, "df", "-o", "json")), &reports))
	if len(reports) != 1 || len(reports[0].Disks) != 1 {
		t.Fatalf("peer df reports %+v", reports)
	}
	uses := map[diskspace.Kind]int64{}
	for _, use := range reports[0].Disks[0].Uses {
		uses[use.Kind] = use.Bytes
	}
	return reports[0].Disks[0], uses
}

func (s *smallDisk) dfAndPrune(t *testing.T) {
	s.kubectl(t, "scale", "deployment/web", "--replicas=0") // its image becomes a cache, because the registry has it
	polling.Until(t, often, soon, "the pods are gone", func(ctx context.Context) error {
		if pods, err := s.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{}); err != nil || len(pods.Items) > 0 {
			return errors.Join(err, errNotYet)
		}
		return nil
	})
	polling.Until(t, time.Second, soon, "no image is in use, and no container holds a layer", func(context.Context) error {
		if _, uses := s.df(t); uses[diskspace.UsedImages]+uses[diskspace.Pods] > 0 {
			return fmt.Errorf("%v", uses)
		}
		return nil
	})
	// Below this mark, the node's next round would remove cached images between the report and the prune.
	polling.Until(t, time.Second, soon, "the node has collected its images", func(context.Context) error {
		if disk, _ := s.df(t); disk.Free < disk.Marks.Alert {
			return fmt.Errorf("%d bytes are free, and the mark is %d", disk.Free, disk.Marks.Alert)
		}
		return nil
	})
	text := s.remote(t, "df")
	t.Log("\n" + text)
	wants(t, text, s.peer.Name+", disk of "+s.peer.Dir, "cached images", "peer image prune --all", "kept volumes", "log archive", "registry")
	before, uses := s.df(t)
	cached := uses[diskspace.CachedImages]
	s.fails(t, []string{"image", "prune", "--all"}, "use --yes", "nothing was changed")
	wants(t, s.remote(t, "image", "prune"), bytesize.Format(cached))
	after, uses := s.df(t)
	// The store and the registry write and delete a little meanwhile.
	if freed := after.Free - before.Free; cached < buildSize || freed < cached-4<<20 || uses[diskspace.CachedImages] > 0 {
		t.Errorf("peer df has promised %d bytes, and the prune has freed %d; now: %v", cached, freed, uses)
	}
	if uses[diskspace.KeptImages] == 0 {
		t.Error("the prune has removed the imported image")
	}
	wants(t, s.kubectl(t, "get", "--raw", "/apis/console.shoal.io/v1/state/disks?node="+s.peer.Name), `"kind":"kept volumes"`)
	if out, err := s.outside(t.Context(), nil, tools.peer, "df", "nowhere"); err == nil || !strings.Contains(out, `no node "nowhere"`) {
		t.Errorf("peer df of a node that does not exist: %s", out)
	}
	s.kubectl(t, "rollout", "undo", "deployment/web") // the revision before is pulled again
	s.kubectl(t, "scale", "deployment/web", "--replicas=1")
	s.kubectl(t, "rollout", "status", "deployment/web", "--timeout=60s")
}

func (s *smallDisk) oldBinaries(t *testing.T) {
	var planted []string
	for age := range 2 {
		path := filepath.Join(datadir.Dir(s.peer.Dir).Programs(), fmt.Sprintf("peer-shim-%012x", age))
		must(t, errors.Join(os.WriteFile(path, nil, 0o700), os.Chtimes(path, time.Time{}, time.Now().AddDate(0, -age, 0))))
		planted = append(planted, path)
	}
	must(t, errors.Join(s.peer.Stop(t.Context()), s.peer.Boot(t.Context())))
	polling.Until(t, often, soon, "the binary of the version before the last is deleted", func(context.Context) error {
		if _, err := os.Stat(planted[1]); !os.IsNotExist(err) {
			return errNotYet
		}
		return nil
	})
	_, err := os.Stat(planted[0])
	must(t, err)
	polling.Until(t, often, soon, "the running pod is still served", func(ctx context.Context) error {
		_, err := s.try(ctx, "", tools.kubectl, "exec", "deployment/web", "--", "stat", "/app")
		return err
	})
}

func (s *smallDisk) fill(t *testing.T) {
	s.remote(t, "image", "prune")
	s.squeeze(t, 17)
	polling.Until(t, often, soon, "the node warns", s.hasEvent("DiskSpaceLow"))
	wants(t, s.remote(t, "df"), "Nearly full")
	wants(t, s.kubectl(t, "get", "--raw", "/metrics"), "shoal_disk_alert_bytes")
	wants(t, s.remote(t, "logs", "first"), firstPodLog)

	// The registry's garbage and the imported image go first, so the disk is filled again until the later steps are needed.
	polling.Until(t, time.Second, 2*soon, "the logs are trimmed, and the node has disk pressure", func(ctx context.Context) error {
		s.squeeze(t, 10)
		return errors.Join(s.hasEvent("LogsTrimmed")(ctx), s.pressed(s.peer, corev1.NodeDiskPressure, corev1.TaintNodeDiskPressure, true)(ctx))
	})
	wants(t, s.eventReasons(t), "KeptImagesRemoved")
	s.pushFails(t, []string{"not enough disk space", "peer df"}, s.build(t), "web:refused")
	// The kept volume is too small to end the pressure.
	if conditions := s.kubectl(t, "get", "node", s.peer.Name, "-o", "jsonpath={.status.conditions}"); strings.Contains(conditions, "kept volumes") {
		t.Errorf("the node asks for the deletion of the kept volume: %s", conditions)
	}
	wants(t, read(t, filepath.Join(s.keptVolume, "file")), "precious")
}

// squeeze adds a file, so that at most so many percent of the disk are free.
func (s *smallDisk) squeeze(t *testing.T, percent int64) {
	disk, err := diskspace.Measure(s.peer.Dir)
	must(t, err)
	if excess := disk.Free - disk.Size/100*percent; excess > 0 {
		file, err := os.CreateTemp(s.peer.Dir, "ballast")
		must(t, err)
		must(t, errors.Join(syscall.Fallocate(int(file.Fd()), 0, 0, excess), file.Close()))
	}
}

func (s *smallDisk) hasEvent(reason string) func(context.Context) error {
	return func(ctx context.Context) error {
		events, err := s.client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "reason=" + reason})
		if err != nil || len(events.Items) == 0 {
			return errors.Join(err, errNotYet)
		}
		return nil
	}
}
