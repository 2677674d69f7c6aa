package devices

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/devices/plugintest"
)

const gadget = "example.org/gadget"

// container returns a container that requests n devices.
func container(name string, n int64) corev1.Container {
	return corev1.Container{Name: name,
		Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{gadget: *resource.NewQuantity(n, resource.DecimalSI),
			corev1.ResourceCPU: resource.MustParse("1")}}}
}

func pod(name string, containers ...corev1.Container) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID("uid-" + name)},
		Spec: corev1.PodSpec{Containers: containers}}
}

// rig is a running manager that can be restarted on the same files.
type rig struct {
	*Manager
	dir  string
	stop func()
}

// start returns when plugins can register. The manager removes any plugin sockets that exist before then.
func (r *rig) start(t *testing.T, pods ...*corev1.Pod) {
	r.Manager = New(Config{
		Dir: r.dir, File: filepath.Join(r.dir, "devices.json"), Changed: func() {}, Log: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	manager := r.Manager
	go func() { ended <- manager.Run(ctx, func() []*corev1.Pod { return pods }) }()
	r.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	polling.Soon(t, "plugins can register", func(context.Context) error {
		_, err := os.Stat(filepath.Join(r.dir, "device-plugins", socketName))
		return err
	})
}

// has waits until the node reports the given capacity and allocatable devices.
func (r *rig) has(t *testing.T, at time.Duration, capacity, allocatable int64) {
	t.Helper()
	polling.Soon(t, fmt.Sprintf("there are %d devices and %d for pods", capacity, allocatable),
		func(context.Context) error {
			all, well := r.Resources(time.Now().Add(at))
			if a, w := all[gadget], well[gadget]; a.Value() != capacity || w.Value() != allocatable {
				return fmt.Errorf("there are %d, %d for pods", a.Value(), w.Value())
			}
			return nil
		})
}

func (r *rig) gets(t *testing.T, pod *corev1.Pod, c corev1.Container, want string) {
	t.Helper()
	given, err := r.Allocate(t.Context(), pod, &c)
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(given.Env); got != want {
		t.Errorf("%s of %s gets %s, want %s", c.Name, pod.Name, got, want)
	}
}

// TestDevicesOfAPlugin restarts both the plugin and the manager. No device is allocated twice, and each pod keeps its devices.
func TestDevicesOfAPlugin(t *testing.T) {
	library := filepath.Join(t.TempDir(), "gadget")
	r := &rig{dir: t.TempDir()}
	two := pod("two", container("main", 2))
	r.start(t)
	plugin := &plugintest.Plugin{Dir: filepath.Join(r.dir, "device-plugins"), Resource: gadget, Answer: &v1beta1.ContainerAllocateResponse{
		Mounts:      []*v1beta1.Mount{{HostPath: library, ContainerPath: "/gadget", ReadOnly: true}},
		Devices:     []*v1beta1.DeviceSpec{{HostPath: "/dev/null", ContainerPath: "/dev/gadget", Permissions: "rw"}},
		CdiDevices:  []*v1beta1.CDIDevice{{Name: "example.org/gadget=a"}},
		Annotations: map[string]string{"a": "b", "cdi.k8s.io/gadgets": "example.org/gadget=b,example.org/gadget=a"},
	}}
	for version, endpoint := range map[string]string{"v0": "x.sock", v1beta1.Version: "../x.sock"} {
		if err := plugin.Register(t.Context(), version, endpoint); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s at %s: %v", version, endpoint, err)
		}
	}
	if err := plugin.Start(t.Context(), "a", "b", "c", "d"); err != nil {
		t.Fatal(err)
	}
	r.has(t, 0, 4, 4)
	given, err := r.Allocate(t.Context(), two, &two.Spec.Containers[0])
	if err != nil || len(given.Mounts) != 1 || !given.Mounts[0].ReadOnly || given.Devices[0].Permissions != "rw" ||
		len(given.CDI) != 2 || given.CDI[0] != "example.org/gadget=a" || given.CDI[1] != "example.org/gadget=b" || given.Annotations["a"] != "b" {
		t.Fatalf("%+v, %v", given, err)
	}
	if made, err := os.Stat(library); err != nil || !made.IsDir() {
		t.Errorf("a directory that the plugin names and the host lacks: %v", err)
	}
	r.gets(t, two, two.Spec.Containers[0], "[{GADGETS c,d}]") // as the plugin prefers, and again
	plugin.Set([]string{"b", "c", "d"}, []string{"a"})
	r.has(t, 0, 4, 3)
	if _, err := r.Allocate(t.Context(), pod("greedy", container("main", 2)), new(container("main", 2))); err == nil ||
		!strings.Contains(err.Error(), "Requested: 2, Available: 1") {
		t.Errorf("one too many: %v", err)
	}

	r.stop()
	r.start(t, two)
	r.has(t, 0, 4, 3) // the restart is not noticed
	r.gets(t, two, two.Spec.Containers[0], "[{GADGETS c,d}]")
	if _, err := r.Allocate(t.Context(), pod("new", container("main", 1)), new(container("main", 1))); err == nil {
		t.Error("a device of a plugin that is not there is given away")
	}
	r.has(t, pluginGrace+time.Second, 4, 0)
	r.has(t, capacityGrace+time.Second, 0, 0)
	plugin.Stop()
	if err := plugin.Start(t.Context(), "a", "b", "c", "d"); err != nil {
		t.Fatal(err)
	}
	r.has(t, pluginGrace+time.Second, 4, 4)
	r.gets(t, pod("new"), container("main", 1), "[{GADGETS b}]")
	if started := fmt.Sprint(plugin.Started()); started != "[[c d] [c d] [b]]" {
		t.Errorf("starts were announced of %s", started)
	}
	if got := r.resourcesOf(t, two.Name); got != "main: example.org/gadget [c d]" {
		t.Errorf("monitoring sees %q", got)
	}
	r.Free(two.UID)
	r.gets(t, pod("next"), container("main", 3), "[{GADGETS a,c,d}]")
	plugin.Stop()
	r.has(t, pluginGrace+time.Second, 4, 0)
	r.stop()
}

// TestPluginsThatWatchTheirOwnSocketComeBack: such plugins detect a kubelet's start only by the removal of their socket.
func TestPluginsThatWatchTheirOwnSocketComeBack(t *testing.T) {
	r := &rig{dir: t.TempDir()}
	dir := filepath.Join(r.dir, "device-plugins")
	r.start(t)
	plugin := &plugintest.Plugin{Dir: dir, Resource: gadget}
	if err := plugin.Start(t.Context(), "a", "b"); err != nil {
		t.Fatal(err)
	}
	r.has(t, 0, 2, 2)
	checkpoint := filepath.Join(dir, "kubelet_internal_checkpoint")
	if err := os.WriteFile(checkpoint, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r.stop()
	r.start(t)
	polling.Soon(t, "the plugin's socket is taken away", func(context.Context) error {
		sockets, err := filepath.Glob(filepath.Join(dir, "example.org_*.sock"))
		if err == nil && len(sockets) > 0 {
			err = fmt.Errorf("%s is there", sockets)
		}
		return err
	})
	plugin.Stop()
	if err := plugin.Start(t.Context(), "a", "b"); err != nil {
		t.Fatal(err)
	}
	r.has(t, pluginGrace+time.Second, 2, 2)
	if _, err := os.Stat(checkpoint); err != nil {
		t.Errorf("a file that is no socket: %v", err)
	}
	plugin.Stop()
	r.stop()
}

func (r *rig) resourcesOf(t *testing.T, name string) string {
	t.Helper()
	conn, err := grpc.NewClient("unix://"+filepath.Join(r.dir, "pod-resources", socketName), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := podresources.NewPodResourcesListerClient(conn)
	all, err := client.List(t.Context(), &podresources.ListPodResourcesRequest{})
	if err != nil || len(all.PodResources) != 1 {
		t.Fatalf("%v %v", all, err)
	}
	one, err := client.Get(t.Context(), &podresources.GetPodResourcesRequest{PodName: name, PodNamespace: "ns"})
	if err != nil {
		t.Fatal(err)
	}
	c := one.PodResources.Containers[0]
	return fmt.Sprintf("%s: %s %v", c.Name, c.Devices[0].ResourceName, c.Devices[0].DeviceIds)
}

// TestDevicesOfInitContainers: later containers reuse the devices of init containers, but not those of sidecars, which keep running.
func TestDevicesOfInitContainers(t *testing.T) {
	always := corev1.ContainerRestartPolicyAlways
	p := pod("p", container("main", 2), container("beside", 1))
	p.Spec.InitContainers = []corev1.Container{container("first", 3), container("sidecar", 1)}
	p.Spec.InitContainers[1].RestartPolicy = &always
	s := state{Devices: map[string]map[string]bool{gadget: {"a": true, "b": true, "c": true, "d": true}}}
	got := map[string][]string{}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		chosen, err := s.choose(p.UID, gadget, int(c.Resources.Limits.Name(gadget, "").Value()), nil)
		if err != nil {
			t.Fatalf("%s: %v", c.Name, err)
		}
		got[c.Name] = chosen
		s.Allocations = append(s.Allocations, allocation{Pod: p.UID, Container: c.Name, Resource: gadget, Devices: chosen, Ends: endsFirst(p, &c)})
	}
	if want := "map[beside:[d] first:[a b c] main:[b c] sidecar:[a]]"; fmt.Sprint(got) != want {
		t.Errorf("%v, want %s", got, want)
	}
	if _, err := s.choose("another", gadget, 1, nil); err == nil {
		t.Error("another pod gets what this one still has")
	}
}

func TestResourcesThatAreNoPlugins(t *testing.T) {
	for name, allowed := range map[string]bool{
		"nvidia.com/gpu": true, "cpu": false, "kubernetes.io/batch": false, "x.kubernetes.io/y": false, "requests.example.org/x": false,
		"a b/c": false, "": false,
	} {
		if err := checkName(name); (err == nil) != allowed {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func FuzzLoad(f *testing.F) {
	f.Add([]byte(`{"devices":{"example.org/gadget":{"a":true}},"allocations":[{"pod":"p","container":"c","resource":"example.org/gadget","devices":["a"],"equipment":{}}]}`))
	f.Add([]byte(`{"devices":null}`))
	f.Add([]byte(`[]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		path := filepath.Join(t.TempDir(), "devices.json")
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		s, _ := load(path)
		if _, err := s.choose("p", gadget, 0, nil); err != nil || s.Devices == nil {
			t.Errorf("%q: %v", text, err)
		}
	})
}
