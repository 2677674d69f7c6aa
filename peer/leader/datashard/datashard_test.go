package datashard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
	"shoal/peer/api/storage"
	"shoal/peer/state/feed"
	"shoal/placement"
	"shoal/placement/repair"
	"shoal/placement/turn"
	"shoal/runtime/capacity"
)

// options are the production defaults.
var options = turn.Options{Repair: repair.Defaults(), NodeProvisioner: "shoal.io/local"}

// fixture runs a leader for every data shard against the test API. Its nodes use real capacity ledgers.
type fixture struct {
	client    kubernetes.Interface
	ledgers   map[string]*capacity.Ledger
	directory *storage.Directory
	// balancers stays empty: no other shard has LoadBalancer Services.
	balancers feed.Latest[[]*corev1.Service]
	mu        sync.Mutex
	sizes     []int // changes per committed transaction
}

// Commit counts what the leaders write.
func (f *fixture) Commit(ctx context.Context, changes []placement.Change) (store.Revision, error) {
	at, err := testCluster.Server.Commit(ctx, changes)
	if err == nil {
		f.mu.Lock()
		f.sizes = append(f.sizes, len(changes))
		f.mu.Unlock()
	}
	return at, err
}

// reserver responds to a shard's leader as node.Reserve does.
func (f *fixture) reserver(shard uint64) Reserver {
	return func(ctx context.Context, node *corev1.Node, reservations []capacity.Reservation) ([]capacity.Answer, placement.NodeUsage, error) {
		ledger := f.ledgers[node.Name]
		answers := ledger.Reserve(reservations, time.Now())
		var foreign []capacity.Reservation
		for _, held := range ledger.Held(time.Now()) {
			if of, err := f.directory.Locate(ctx, held.Namespace); err == nil && of != shard {
				foreign = append(foreign, held.Outline())
			}
		}
		return answers, UsageOf(node.Name, foreign), nil
	}
}

func newFixture(t *testing.T, nodes map[string]string) *fixture {
	t.Helper()
	client, err := kubernetes.NewForConfig(testCluster.Server.Loopback())
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{client: client, ledgers: map[string]*capacity.Ledger{}, directory: storage.NewDirectory(testCluster.Host)}
	for name, cpu := range nodes {
		has := corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse("8Gi"),
			corev1.ResourcePods: resource.MustParse("110"),
		}
		node := &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
			Status: corev1.NodeStatus{
				Capacity: has, Allocatable: has,
				Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			},
		}
		created, err := client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		created.Spec.Taints, created.Status = nil, node.Status
		if created, err = client.CoreV1().Nodes().Update(t.Context(), created, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		created.Status = node.Status
		if _, err = client.CoreV1().Nodes().UpdateStatus(t.Context(), created, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = client.CoreV1().Nodes().Delete(context.Background(), name, metav1.DeleteOptions{}) })
		f.ledgers[name] = capacity.NewLedger()
		f.ledgers[name].SetCapacity(capacity.Capacity{Allocatable: has})
		f.ledgers[name].SetRunning(nil)
	}
	f.balancers.Set(nil)
	f.lead(t)
	return f
}

// lead runs the leaders of all data shards until the test ends.
func (f *fixture) lead(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for _, shard := range testCluster.Host.Shards() {
		if shard == consensus.MetaShard {
			continue
		}
		read, err := NewScaleReader(testCluster.Server.Loopback())
		if err != nil {
			t.Fatal(err)
		}
		budgets, err := NewBudgetReader(testCluster.Server.Loopback())
		if err != nil {
			t.Fatal(err)
		}
		l := New(Config{
			Shard: shard, Host: testCluster.Host, Commit: f, Reserve: f.reserver(shard), ReadScale: read, ReadBudgets: budgets,
			Balancers: &f.balancers,
			Events:    NewEvents(func(string) record.EventRecorder { return record.NewFakeRecorder(10_000) }), Options: options,
			Log: slog.New(slog.DiscardHandler),
		})
		all.Go(func() {
			if err := l.Run(ctx); err != nil {
				t.Errorf("leader of shard %d: %v", shard, err)
			}
		})
	}
	t.Cleanup(func() {
		cancel()
		all.Wait()
	})
}

func (f *fixture) namespace(t *testing.T) string {
	t.Helper()
	ns, err := f.client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "leader-"},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.client.CoreV1().ServiceAccounts(ns.Name).Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}},
		metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.clear(t, ns.Name) })
	return ns.Name
}

// clear deletes the test's objects. Pending pods would otherwise be scheduled onto the next test's nodes.
func (f *fixture) clear(t *testing.T, namespace string) {
	ctx, now, all := context.Background(), metav1.DeleteOptions{GracePeriodSeconds: new(int64)}, metav1.ListOptions{}
	apps, batch := f.client.AppsV1(), f.client.BatchV1()
	err := errors.Join(
		batch.CronJobs(namespace).DeleteCollection(ctx, now, all), batch.Jobs(namespace).DeleteCollection(ctx, now, all),
		apps.Deployments(namespace).DeleteCollection(ctx, now, all), apps.ReplicaSets(namespace).DeleteCollection(ctx, now, all),
		apps.StatefulSets(namespace).DeleteCollection(ctx, now, all), apps.DaemonSets(namespace).DeleteCollection(ctx, now, all),
	)
	if err != nil {
		t.Error(err)
	}
	await(t, func() string { // a leader with a stale view may still create pods
		err := f.client.CoreV1().Pods(namespace).DeleteCollection(ctx, now, all)
		left, listErr := f.client.CoreV1().Pods(namespace).List(ctx, all)
		if err := errors.Join(err, listErr); err != nil || len(left.Items) > 0 {
			return fmt.Sprintf("pods are left in %s: %v", namespace, err)
		}
		return ""
	})
}

func (f *fixture) deploy(t *testing.T, namespace string, replicas int32, cpu string) {
	t.Helper()
	labels := map[string]string{"app": "web"}
	_, err := f.client.AppsV1().Deployments(namespace).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec: corev1.PodSpec{Containers: []corev1.Container{{
					Name: "web", Image: "web",
					Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}},
				}}},
			},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

// await polls until done returns "", and fails with its last result.
func await(t *testing.T, done func() string) {
	t.Helper()
	polling.Soon(t, "it is done", func(context.Context) error {
		if missing := done(); missing != "" {
			return errors.New(missing)
		}
		return nil
	})
}

func (f *fixture) pods(t *testing.T, namespace string) []corev1.Pod {
	t.Helper()
	list, err := f.client.CoreV1().Pods(namespace).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return list.Items
}

func TestDeploymentIsBoundInOneTransaction(t *testing.T) {
	f := newFixture(t, map[string]string{"node-a": "4", "node-b": "4"})
	namespace := f.namespace(t)
	f.deploy(t, namespace, 10, "100m")
	await(t, func() string {
		bound := map[string]int{}
		for _, pod := range f.pods(t, namespace) {
			bound[pod.Spec.NodeName]++
		}
		if bound["node-a"]+bound["node-b"] != 10 || bound[""] != 0 {
			return fmt.Sprintf("pods per node: %v, want 10 bound ones", bound)
		}
		if bound["node-a"] == 0 || bound["node-b"] == 0 {
			return fmt.Sprintf("pods per node: %v, want both nodes used", bound)
		}
		return ""
	})
	// A transaction is counted after its pods are visible. It holds the ReplicaSet, its ten pods with their nodes, and the statuses.
	await(t, func() string {
		f.mu.Lock()
		defer f.mu.Unlock()
		if !slices.ContainsFunc(f.sizes, func(size int) bool { return size >= 11 }) {
			return fmt.Sprintf("the transactions held %v changes: the ReplicaSet and its bound pods were not committed together", f.sizes)
		}
		return ""
	})
}

func TestUnschedulablePodsAreBoundWhenCapacityIsFreed(t *testing.T) {
	f := newFixture(t, map[string]string{"small": "1"})
	namespace := f.namespace(t)
	f.deploy(t, namespace, 3, "600m")
	await(t, func() string {
		var bound, told int
		for _, pod := range f.pods(t, namespace) {
			if pod.Spec.NodeName != "" {
				bound++
			}
			for _, condition := range pod.Status.Conditions {
				if condition.Type == corev1.PodScheduled && strings.HasPrefix(condition.Message, "0/1 nodes are available: 1 Insufficient cpu") {
					told++
				}
			}
		}
		if bound != 1 || told != 2 {
			return fmt.Sprintf("%d pods are bound and %d say why not, want 1 and 2", bound, told)
		}
		return ""
	})
	zero := int64(0)
	for _, pod := range f.pods(t, namespace) {
		if pod.Spec.NodeName != "" {
			f.ledgers["small"].Remove(pod.UID)
			if err := f.client.CoreV1().Pods(namespace).Delete(t.Context(), pod.Name, metav1.DeleteOptions{GracePeriodSeconds: &zero}); err != nil {
				t.Fatal(err)
			}
		}
	}
	await(t, func() string {
		for _, pod := range f.pods(t, namespace) {
			if pod.Spec.NodeName != "" {
				return ""
			}
		}
		return "room came free and nobody was bound to it"
	})
}

func TestRefusedReservationIsPlacedElsewhere(t *testing.T) {
	f := newFixture(t, map[string]string{"full": "4", "free": "4"})
	// The view does not know that pods of other shards have filled this node.
	f.ledgers["full"].SetCapacity(capacity.Capacity{Closed: "no room left"})
	namespace := f.namespace(t)
	f.deploy(t, namespace, 4, "500m")
	// The full node looks free in the view, so the leader tries it first for some pods.
	await(t, func() string {
		bound := 0
		for _, pod := range f.pods(t, namespace) {
			if pod.Spec.NodeName == "full" {
				t.Fatal("a pod was bound to a node that refused its reservation")
			}
			if pod.Spec.NodeName == "free" {
				bound++
			}
		}
		if bound != 4 {
			return fmt.Sprintf("%d of 4 pods are bound to the free node", bound)
		}
		return ""
	})
}
