package pods_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/runtime/capacity"
	"shoal/runtime/credentials"
	"shoal/runtime/engine"
	"shoal/runtime/logarchive"
	"shoal/runtime/pods"
	"shoal/runtime/pods/podstest"
)

const nodeName = "node-a"

// cluster is the API as the agent sees it: statuses written, events, final deletes.
type cluster struct {
	mu       sync.Mutex
	statuses map[types.UID]corev1.PodStatus
	writes   map[types.UID]int
	deleted  map[types.UID]corev1.PodStatus
	events   []string
	objects  map[string]any
	answer   func(pod *corev1.Pod, s corev1.PodStatus) // what happens between a status' being stored and the answer that says so
	// answerDelete is the same for a final delete.
	answerDelete func(ctx context.Context, pod *corev1.Pod)
}

func (c *cluster) status(pod *corev1.Pod) corev1.PodStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.statuses[pod.UID]
	return *s.DeepCopy()
}

func (c *cluster) isDeleted(pod *corev1.Pod) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, yes := c.deleted[pod.UID]
	return yes
}

func (c *cluster) eventCount(substring string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for _, e := range c.events {
		if strings.Contains(e, substring) {
			n++
		}
	}
	return n
}

// rig is an agent with modelled neighbours, inside a synctest bubble.
type rig struct {
	t       *testing.T
	dir     string
	cluster *cluster
	engine  *podstest.Engine
	network *podstest.Network
	volumes *podstest.Volumes
	agent   *pods.Agent
	held    pods.Selector    // by the next agent
	ledger  *capacity.Ledger // optional
	onNode  []credentials.Credential
	frozen  atomic.Bool
	exempt  sync.Map // what the watchdog was told, by UID
	stop    func()
	archive *logarchive.Archive // optional

	configure func(*pods.Config) // optional

	alone, hostsUnknown atomic.Bool
}

func newRig(t *testing.T, dir string) *rig {
	r := &rig{
		t: t, dir: dir, engine: podstest.NewEngine("img:1"), network: &podstest.Network{}, volumes: &podstest.Volumes{},
		cluster: &cluster{statuses: map[types.UID]corev1.PodStatus{}, writes: map[types.UID]int{}, deleted: map[types.UID]corev1.PodStatus{},
			objects: map[string]any{}},
	}
	r.engine.Latency = time.Millisecond
	return r
}

// start makes and runs an agent (again). With pods it is told of them before it runs.
func (r *rig) start(known ...*corev1.Pod) {
	r.t.Helper()
	dir, logger := filepath.Join(r.dir, "agent"), slog.New(slog.DiscardHandler)
	objects := engine.Objects{ConfigMap: r.cluster.configMap, Secret: r.cluster.secret, RuntimeClass: r.cluster.runtimeClass}
	objects.PersistentVolumeClaim, objects.PersistentVolume = r.cluster.claim, r.cluster.volume
	images := pods.NewImages(pods.ImagesConfig{
		Engine: r.engine, Objects: objects, Event: r.cluster.event, DataDir: dir, Logger: logger,
		Credentials: func(context.Context, *corev1.Pod, string) ([]credentials.Credential, error) { return r.onNode, nil },
	})
	r.volumes.Images = images.Volume
	config := pods.Config{
		Engine: r.engine, Network: r.network, Volumes: r.volumes, Images: images, NodeName: nodeName, DataDir: dir,
		HostIPs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Logger: logger,
		DNS:     pods.DNS{HostFile: filepath.Join(r.dir, "none")},
		Objects: objects, Ledger: r.ledger, Frozen: func(types.UID) bool { return r.frozen.Load() },
		LeaseDriver: leaseDriver, Exempt: func(uid string, exempt bool) error { r.exempt.Store(uid, exempt); return nil },
		Freezer: r.engine, Alone: func() (bool, bool) { return r.alone.Load(), !r.hostsUnknown.Load() },
		Archive: r.archive, NamespaceUID: func(_ context.Context, name string) string { return "uid-of-" + name },
		Reports: pods.Reports{Status: r.cluster.report, Deleted: r.cluster.delete, Event: r.cluster.event},
	}
	if r.configure != nil {
		r.configure(&config)
	}
	agent, err := pods.New(config)
	if err != nil {
		r.t.Fatal(err)
	}
	agent.Hold(r.held)
	if len(known) > 0 {
		agent.Set(known)
	}
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan error, 1)
	go func() { done <- agent.Run(ctx) }()
	r.agent = agent
	r.stop = func() {
		cancel()
		if err := <-done; err != nil {
			r.t.Errorf("Run: %v", err)
		}
	}
	synctest.Wait()
}

func (c *cluster) configMap(_ context.Context, namespace, name string) (*corev1.ConfigMap, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cm, have := c.objects[namespace+"/"+name].(*corev1.ConfigMap); have {
		return cm, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("configmaps"), name)
}

func (c *cluster) secret(_ context.Context, namespace, name string) (*corev1.Secret, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if secret, have := c.objects[namespace+"/"+name].(*corev1.Secret); have {
		return secret, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("secrets"), name)
}

func (c *cluster) runtimeClass(_ context.Context, name string) (*nodev1.RuntimeClass, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if class, have := c.objects[name].(*nodev1.RuntimeClass); have {
		return class, nil
	}
	return nil, apierrors.NewNotFound(corev1.Resource("runtimeclasses"), name)
}

func (c *cluster) report(_ context.Context, pod *corev1.Pod, s corev1.PodStatus) error {
	c.mu.Lock()
	c.statuses[pod.UID] = s
	c.writes[pod.UID]++
	c.mu.Unlock()
	if c.answer != nil {
		c.answer(pod, s)
	}
	return nil
}

func (c *cluster) delete(ctx context.Context, pod *corev1.Pod) error {
	c.mu.Lock()
	c.deleted[pod.UID] = pod.Status
	c.mu.Unlock()
	if c.answerDelete != nil {
		c.answerDelete(ctx, pod)
	}
	return nil
}

func (c *cluster) event(pod *corev1.Pod, path, kind, reason, message string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events = append(c.events, fmt.Sprintf("%s %s %s %s: %s", pod.Name, path, kind, reason, message))
}

// bubble runs f with a rig in a synctest bubble, with the agent started and stopped around it.
func bubble(t *testing.T, f func(t *testing.T, r *rig)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, dir) // channels must be made inside
		f(t, r)
		if r.stop != nil {
			r.stop()
		}
	})
}

// after lets virtual time pass and everything settle.
func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// newPod is a pod bound to the node; edit it with the functions.
func newPod(name string, edits ...func(*corev1.Pod)) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name), Generation: 1},
		Spec: corev1.PodSpec{
			NodeName: nodeName, RestartPolicy: corev1.RestartPolicyAlways, TerminationGracePeriodSeconds: new(int64(30)),
			Containers: []corev1.Container{newContainer("main")},
		},
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
	for _, e := range edits {
		e(pod)
	}
	return pod
}

func newContainer(name string) corev1.Container {
	return corev1.Container{Name: name, Image: "img:1", ImagePullPolicy: corev1.PullIfNotPresent, TerminationMessagePath: "/dev/termination-log"}
}

func sidecar(name string) corev1.Container {
	c := newContainer(name)
	c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	return c
}

func policy(p corev1.RestartPolicy) func(*corev1.Pod) {
	return func(pod *corev1.Pod) { pod.Spec.RestartPolicy = p }
}

// deleting is a copy of the pod as the API shows it after kubectl delete.
func deleting(pod *corev1.Pod, grace int64) *corev1.Pod {
	out := pod.DeepCopy()
	out.DeletionTimestamp, out.DeletionGracePeriodSeconds = &metav1.Time{Time: time.Now()}, &grace
	return out
}

// programs gives containers behaviours by name.
func programs(by map[string]podstest.Program) func(engine.ContainerSpec) podstest.Program {
	return func(spec engine.ContainerSpec) podstest.Program { return by[spec.Name] }
}

func containerStatus(t *testing.T, s corev1.PodStatus, name string) corev1.ContainerStatus {
	t.Helper()
	for _, c := range slices.Concat(s.InitContainerStatuses, s.ContainerStatuses, s.EphemeralContainerStatuses) {
		if c.Name == name {
			return c
		}
	}
	t.Fatalf("no status of container %q in %+v", name, s)
	return corev1.ContainerStatus{}
}

func condition(s corev1.PodStatus, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range s.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// callsWith returns the Engine's calls that begin with one of the prefixes.
func (r *rig) callsWith(prefixes ...string) []string {
	var out []string
	for _, c := range r.engine.Calls() {
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(c, p) }) {
			out = append(out, c)
		}
	}
	return out
}
