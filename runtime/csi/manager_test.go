package csi_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	rpc "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/testkit/polling"
	"shoal/runtime/csi"
	"shoal/runtime/csi/csitest"
	"shoal/runtime/plugins"
)

const disks = "disks.example.org"

// node is a Manager with one driver and its CSIDriver object.
type node struct {
	*csi.Manager
	driver  *csitest.Driver
	dir     string
	object  *storagev1.CSIDriver
	full    bool // the attach limit is reached
	resized []string
	events  []string
	stop    func()
}

// newNode puts sockets into t.TempDir, whose path has the name of the test. A long name exceeds the limit of a socket path.
func newNode(t *testing.T, capabilities ...rpc.NodeServiceCapability_RPC_Type) *node {
	dir := t.TempDir()
	n := &node{dir: dir, driver: &csitest.Driver{
		Kubelet: filepath.Join(dir, "kubelet"), Volumes: filepath.Join(dir, "volumes"), Name: disks, Capabilities: capabilities,
		Topology: map[string]string{"rack": "1"}, MaxVolumes: 3,
	}}
	n.start(t)
	if response, err := n.driver.Start(t.Context()); err != nil || !response.PluginRegistered {
		t.Fatalf("registration status: %v, %v", response, err)
	}
	t.Cleanup(n.driver.Stop)
	n.awaitDriver(t, true)
	return n
}

// start starts a new Manager, as a restart of the peer does.
func (n *node) start(t *testing.T) {
	if n.stop != nil {
		n.stop()
	}
	log := slog.New(slog.DiscardHandler)
	registry := plugins.New(n.driver.Kubelet, log)
	n.Manager = csi.New(csi.Config{
		Dir: n.driver.Kubelet, File: filepath.Join(n.dir, "csi.json"), Plugins: registry, Changed: func() {}, Log: log,
		Driver: func(_ context.Context, name string) (*storagev1.CSIDriver, error) {
			if n.object == nil {
				return nil, apierrors.NewNotFound(storagev1.Resource("csidrivers"), name)
			}
			return n.object, nil
		},
		Secret: func(_ context.Context, namespace, name string) (*corev1.Secret, error) {
			return &corev1.Secret{Data: map[string][]byte{"from": []byte(namespace + "/" + name)}}, nil
		},
		Attached: func(_ context.Context, driver, handle string) (map[string]string, error) {
			if n.full {
				return nil, csi.ErrAttachLimit
			}
			return map[string]string{"device": driver + " " + handle}, nil
		},
		Resized: func(_ context.Context, claim *corev1.PersistentVolumeClaim, progress csi.Resize) error {
			state := "in progress"
			if progress.Failed != nil {
				state = fmt.Sprintf("%s, infeasible %t", status.Convert(progress.Failed).Message(), progress.Infeasible)
			} else if progress.Done != nil {
				state = progress.Done.String()
				claim.Status.Capacity, claim.Status.AllocatedResourceStatuses = corev1.ResourceList{corev1.ResourceStorage: *progress.Done}, nil
			}
			n.resized = append(n.resized, state)
			return nil
		},
		Event: func(_ *corev1.PersistentVolumeClaim, _, reason, message string) {
			n.events = append(n.events, reason+": "+message)
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 2)
	manager := n.Manager
	go func() { ended <- registry.Run(ctx) }()
	go func() { ended <- manager.Run(ctx) }()
	n.stop = func() {
		cancel()
		if err := errors.Join(<-ended, <-ended); err != nil {
			t.Error(err)
		}
		n.stop = nil
	}
	t.Cleanup(func() {
		if n.stop != nil {
			n.stop()
		}
	})
}

func (n *node) awaitDriver(t *testing.T, registered bool) {
	t.Helper()
	polling.Soon(t, fmt.Sprintf("a driver is registered: %t", registered), func(context.Context) error {
		if all, known := n.Drivers(); !known || (len(all) == 1) != registered {
			return fmt.Errorf("drivers %v, known %t", all, known)
		}
		return nil
	})
}

func podNamed(name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID("uid-" + name)},
		Spec:       corev1.PodSpec{ServiceAccountName: "robot", SecurityContext: &corev1.PodSecurityContext{FSGroup: new(int64(7))}},
	}
}

func persistent(name string, pod *corev1.Pod) csi.Volume {
	capacity := func(size string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
	}
	return csi.Volume{
		Pod: pod, Name: "data",
		Persistent: &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-" + name}, Spec: corev1.PersistentVolumeSpec{
			Capacity: capacity("1Gi"), AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, MountOptions: []string{"noatime"},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: disks, VolumeHandle: name, FSType: "ext4", VolumeAttributes: map[string]string{"tier": "fast"},
				NodeStageSecretRef: &corev1.SecretReference{Namespace: "a", Name: "b"}, NodePublishSecretRef: &corev1.SecretReference{Namespace: "c", Name: "d"},
			}},
		}},
		Claim: &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.PersistentVolumeClaimStatus{Capacity: capacity("1Gi")}},
	}
}

// publishes publishes a volume, and checks the calls to the driver.
func (n *node) publishes(t *testing.T, v csi.Volume, calls string) csi.Published {
	t.Helper()
	got, err := n.Publish(t.Context(), v)
	if err != nil {
		t.Fatal(err)
	}
	n.called(t, calls)
	return got
}

func (n *node) called(t *testing.T, want string) {
	t.Helper()
	if got := n.driver.Calls(); got != want {
		t.Errorf("the driver was called for %q, want %q", got, want)
	}
}

// unpublishes unpublishes a pod's volumes, and waits for the calls to the driver: Unstage follows in the background.
func (n *node) unpublishes(t *testing.T, pod *corev1.Pod, calls string) {
	t.Helper()
	if err := n.Unpublish(t.Context(), pod.UID); err != nil {
		t.Error(err)
	}
	got := ""
	polling.Soon(t, "the driver is called for "+calls, func(context.Context) error {
		if more := n.driver.Calls(); more != "" {
			got = strings.TrimPrefix(got+", "+more, ", ")
		}
		if got != calls {
			return fmt.Errorf("it was called for %q", got)
		}
		return nil
	})
}

// A volume is staged once, published for each pod, and unstaged after its last pod, also across restarts of the peer and of the driver.
func TestVolumeLifecycle(t *testing.T) {
	n := newNode(t, rpc.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME)
	if all, _ := n.Drivers(); fmt.Sprint(all) != "[{"+disks+" here map[rack:1] 3}]" {
		t.Errorf("Drivers returned %v", all)
	}
	first, second := podNamed("first"), podNamed("second")
	got := n.publishes(t, persistent("one", first), "Stage one, Publish one")
	if !got.ApplyFSGroup || got.Block || got.ReadOnly || !strings.HasSuffix(got.Path, "/pods/uid-first/volumes/kubernetes.io~csi/pv-one/mount") {
		t.Errorf("the volume is %+v", got)
	}
	if err := os.WriteFile(filepath.Join(got.Path, "file"), []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	request := n.driver.Published()
	if c := request.VolumeCapability; c.GetMount().GetFsType() != "ext4" || c.GetMount().GetMountFlags()[0] != "noatime" ||
		c.AccessMode.Mode != rpc.VolumeCapability_AccessMode_SINGLE_NODE_WRITER || request.Secrets["from"] != "c/d" ||
		request.PublishContext["device"] != disks+" one" || fmt.Sprint(request.VolumeContext) != "map[tier:fast]" {
		t.Errorf("the request is %v", request)
	}
	n.publishes(t, persistent("one", first), "")
	n.publishes(t, persistent("one", second), "Publish one")

	n.start(t)
	n.awaitDriver(t, true)
	n.publishes(t, persistent("one", first), "") // still mounted
	if pods := fmt.Sprint(n.Pods(), n.InUse()); pods != "[uid-first uid-second] [kubernetes.io/csi/"+disks+"^one]" {
		t.Errorf("in use: %s", pods)
	}
	n.object = &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)}}
	n.publishes(t, persistent("one", first), "")
	if used := n.InUse(); len(used) != 0 {
		t.Errorf("%v cannot be detached, although attachRequired is now false", used)
	}
	n.unpublishes(t, first, "Unpublish one")
	n.driver.Stop()
	n.awaitDriver(t, false)
	n.publishes(t, persistent("one", second), "") // the pod keeps running without the driver
	if err := n.Unpublish(t.Context(), second.UID); err == nil || !strings.Contains(err.Error(), "driver name "+disks+" not found in the list of registered CSI drivers") {
		t.Errorf("without its driver: %v", err)
	}
	if _, err := n.driver.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.awaitDriver(t, true)
	n.unpublishes(t, second, "Unpublish one, Unstage one")
	n.unpublishes(t, second, "")
	n.awaitUnused(t)
	if kept, err := os.ReadFile(filepath.Join(n.dir, "volumes", "one", "file")); string(kept) != "kept" {
		t.Errorf("the volume's file is %q, %v", kept, err)
	}
	for _, dir := range []string{"pods", "plugins/kubernetes.io/csi/" + disks} {
		polling.Soon(t, dir+" exists and is empty", func(context.Context) error {
			left, err := os.ReadDir(filepath.Join(n.driver.Kubelet, dir))
			if len(left) > 0 {
				err = fmt.Errorf("it has %v", left)
			}
			return err
		})
	}
}

// awaitUnused waits until no volume is in use.
func (n *node) awaitUnused(t *testing.T) {
	t.Helper()
	polling.Soon(t, "no volume is in use", func(context.Context) error {
		if left := fmt.Sprint(n.Pods(), n.InUse()); left != "[] []" {
			return errors.New(left)
		}
		return nil
	})
}

// A second pod waits until the first has terminated.
func TestReadWriteOncePod(t *testing.T) {
	n := newNode(t)
	exclusive := func(pod *corev1.Pod) csi.Volume {
		v := persistent("one", pod)
		v.Persistent.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
		return v
	}
	first, second := podNamed("first"), podNamed("second")
	n.publishes(t, exclusive(first), "Publish one")
	if _, err := n.Publish(t.Context(), exclusive(second)); err == nil || !strings.Contains(err.Error(), "already in use by another pod") {
		t.Errorf("the second pod: %v", err)
	}
	n.publishes(t, exclusive(first), "")
	n.unpublishes(t, second, "")
	n.unpublishes(t, first, "Unpublish one")
	n.publishes(t, exclusive(second), "Publish one")
	n.unpublishes(t, second, "Unpublish one")
}

// A call with a final error is not undone. A call that may still be in progress is.
func TestUncertainCallsAreUndone(t *testing.T) {
	n := newNode(t, rpc.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME)
	for call, undone := range map[string]map[codes.Code]string{
		"Stage":   {codes.InvalidArgument: "", codes.DeadlineExceeded: "Unstage one"},
		"Publish": {codes.InvalidArgument: "Unstage one", codes.Unavailable: "Unpublish one, Unstage one"},
	} {
		for code, want := range undone {
			t.Run(call+" "+code.String(), func(t *testing.T) {
				pod := podNamed("p")
				n.driver.Fail(call, status.Error(code, "no disk today"))
				if _, err := n.Publish(t.Context(), persistent("one", pod)); err == nil || !strings.Contains(err.Error(), "no disk today") {
					t.Errorf("%v", err)
				}
				n.driver.Fail(call, nil)
				n.driver.Calls()
				n.unpublishes(t, pod, want)
			})
		}
	}
	n.awaitUnused(t)

	// A pod terminates although its volume cannot be unstaged. The next pod stages the volume again.
	n.driver.Fail("Unstage", errors.New("busy"))
	pod := podNamed("p")
	n.publishes(t, persistent("one", pod), "Stage one, Publish one")
	n.unpublishes(t, pod, "Unpublish one, Unstage one")
	if len(n.InUse()) != 1 {
		t.Errorf("in use: %v", n.InUse())
	}
	n.publishes(t, persistent("one", pod), "Stage one, Publish one")
	n.driver.Fail("Unstage", nil)
	n.unpublishes(t, pod, "Unpublish one, Unstage one")
	n.awaitUnused(t)
}

// A driver's CSIDriver and capabilities determine the pod information, tokens, fsGroup and access mode in its requests.
func TestCSIDriverShapesRequests(t *testing.T) {
	n := newNode(t, rpc.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP, rpc.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER)
	pod := podNamed("p")
	inline := csi.Volume{Pod: pod, Name: "scratch",
		Inline: &corev1.CSIVolumeSource{Driver: disks, ReadOnly: new(true), NodePublishSecretRef: &corev1.LocalObjectReference{Name: "key"}},
		Tokens: func(_ context.Context, request storagev1.TokenRequest) (csi.Token, error) {
			return csi.Token{Text: "for " + request.Audience, Expires: time.Unix(0, 0).UTC()}, nil
		}}
	if _, err := n.Publish(t.Context(), inline); err == nil || !strings.Contains(err.Error(), `volume mode "Ephemeral" not supported by driver `+disks) {
		t.Errorf("a driver without the Ephemeral lifecycle mode: %v", err)
	}
	n.object = &storagev1.CSIDriver{Spec: storagev1.CSIDriverSpec{
		PodInfoOnMount: new(true), RequiresRepublish: new(true),
		VolumeLifecycleModes: []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecycleEphemeral},
		TokenRequests:        []storagev1.TokenRequest{{Audience: "vault"}},
	}}
	got, err := n.Publish(t.Context(), inline)
	if err != nil {
		t.Fatal(err)
	}
	if got.ApplyFSGroup || !got.ReadOnly || time.Until(got.Resync) > time.Minute || len(n.InUse()) != 0 {
		t.Errorf("the volume is %+v, in use %v", got, n.InUse())
	}
	request := n.driver.Published()
	attributes := request.VolumeContext
	if attributes["csi.storage.k8s.io/pod.name"] != "p" || attributes["csi.storage.k8s.io/serviceAccount.name"] != "robot" ||
		attributes["csi.storage.k8s.io/ephemeral"] != "true" ||
		attributes["csi.storage.k8s.io/serviceAccount.tokens"] != `{"vault":{"token":"for vault","expirationTimestamp":"1970-01-01T00:00:00Z"}}` ||
		request.Secrets["from"] != "ns/key" || request.VolumeCapability.GetMount().GetVolumeMountGroup() != "7" ||
		request.VolumeCapability.AccessMode.Mode != rpc.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER {
		t.Errorf("the request is %v", request)
	}
	n.driver.Calls()
	n.publishes(t, inline, "Publish "+request.VolumeId) // requiresRepublish
	n.unpublishes(t, pod, "Unpublish "+request.VolumeId)
}

// The file system is expanded after its volume, and the claim gets the progress.
func TestNodeExpansion(t *testing.T) {
	n := newNode(t, rpc.NodeServiceCapability_RPC_EXPAND_VOLUME)
	v := persistent("one", podNamed("p"))
	n.publishes(t, v, "Publish one")
	v.Persistent.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse("2Gi")
	n.publishes(t, v, "") // the resizer has not yet requested the node's expansion
	v.Claim.Status.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{corev1.ResourceStorage: corev1.PersistentVolumeClaimNodeResizePending}
	for _, code := range []codes.Code{codes.Unavailable, codes.Internal, codes.Internal, codes.OK} {
		n.driver.Fail("Expand", status.Error(code, code.String()))
		n.publishes(t, v, "Expand one to 2147483648")
	}
	n.publishes(t, v, "")
	const want = "in progress; in progress; Internal, infeasible false; in progress; Internal, infeasible true; in progress; 2Gi"
	if got := strings.Join(n.resized, "; "); got != want {
		t.Errorf("the reported progress is: %s", got)
	}
	if len(n.events) != 4 || !strings.HasPrefix(n.events[0], "VolumeResizeFailed: ") || !strings.HasPrefix(n.events[3], "FileSystemResizeSuccessful: ") {
		t.Errorf("events %q", n.events)
	}
	n.unpublishes(t, v.Pod, "Unpublish one")
}

// A driver without a supported CSI version gets the reason in its registration status.
func TestUnsupportedCSIVersion(t *testing.T) {
	n := newNode(t)
	other := &csitest.Driver{Kubelet: n.driver.Kubelet, Name: "old.example.org", Versions: []string{"0.3.0", "2.0.0"}}
	defer other.Stop()
	response, err := other.Start(t.Context())
	if err != nil || response.PluginRegistered || !strings.Contains(response.Error, "0.3.0, 2.0.0") {
		t.Errorf("registration status: %v, %v", response, err)
	}
}

// A damaged checkpoint loses only its own records.
func FuzzRecords(f *testing.F) {
	f.Add([]byte(`{"kubernetes.io/csi/d^h":{"driver":"d","handle":"h","name":"pv","attached":true,"staging":"/s","staged":true,"pods":{"u":{"target":"/t","mounted":true}}}}`))
	f.Add([]byte(`{"a":null,"b":{}}`))
	f.Add([]byte(`[`))
	f.Fuzz(func(t *testing.T, text []byte) {
		dir := t.TempDir()
		file := filepath.Join(dir, "csi.json")
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		log := slog.New(slog.DiscardHandler)
		m := csi.New(csi.Config{Dir: dir, File: file, Plugins: plugins.New(dir, log), Changed: func() {}, Log: log})
		m.InUse()
		for _, pod := range m.Pods() {
			_ = m.Unpublish(t.Context(), pod) // without a driver, it must not touch the paths in the checkpoint
		}
	})
}
