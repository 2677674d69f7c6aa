package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/background"
	"shoal/internal/sleep"
	"shoal/internal/testkit/polling"
	"shoal/peer/api/storage"
)

// tenancy is a fleet with one namespace in each data shard. One of them is the tenant's, which the fault must not affect.
type tenancy struct {
	*testing.T
	*Fleet
	random  *rand.Rand
	clients map[*Machine]kubernetes.Interface
	// namespaces has a namespace of each data shard, and namespace is the tenant's.
	namespaces map[uint64]string
	namespace  string
	// The fault strikes the victims, and spares the survivors.
	victims, survivors []*Machine
	// services are the Services that must keep their addresses.
	services []*corev1.Service
}

// tenantFault is a fault that lasts until heal is called.
type tenantFault struct {
	name  string
	peers int
	// voters is the number of voters of each shard. For three, the test sets it.
	voters int
	// victims chooses the machines that the fault strikes, or nil if this placement of the replicas offers none.
	victims func(t *tenancy) []*Machine
	begin   func(t *tenancy) (heal func())
}

var tenantFaults = []tenantFault{
	{name: "none", peers: 3, voters: 3, begin: func(*tenancy) func() { return func() {} }},
	{name: "shard without quorum", peers: 5, voters: 3, victims: holdersOfAShard(2), begin: cutPower},
	{name: "shard without replicas", peers: 6, voters: 3, victims: holdersOfAShard(3), begin: cutPower},
	{name: "two of five hosts", peers: 5, voters: 5, victims: metaLeaderAnd(1), begin: cutPower},
	{name: "partition", peers: 5, voters: 5, victims: metaLeaderAnd(1), begin: partition},
	{name: "dead node", peers: 4, voters: 3, victims: metaLeaderAnd(0), begin: cutPower},
	{name: "endless writes", peers: 3, voters: 3, begin: writeWithoutEnd},
}

// TestTenantOutlastsOthersFaults has a tenant do ordinary work during a fault that the tenant does not depend on, and again after every
// surviving peer has restarted. Each result must show as soon as without a fault. Afterwards, the other namespaces must have lost nothing.
//
// The slow tier has one fault. SHOAL_FLEET_TENANT=all runs all of them, and SHOAL_FLEET_SEEDS=1-20 other seeds.
func TestTenantOutlastsOthersFaults(t *testing.T) {
	for _, fault := range tenantFaults {
		if os.Getenv("SHOAL_FLEET_TENANT") != "all" && fault.name != "shard without replicas" {
			continue
		}
		for _, seed := range seeds(t, 1, 1) {
			t.Run(fmt.Sprintf("%s/%d", fault.name, seed), func(t *testing.T) {
				// The peers choose the placement of the replicas, so a fleet may not fit the fault.
				for range 10 {
					if inTenancy(t, fault, seed) || t.Failed() {
						return
					}
				}
				t.Fatal("no placement of the replicas fits the fault")
			})
		}
	}
}

func inTenancy(t *testing.T, fault tenantFault, seed uint64) (fits bool) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := Open(dir, seed, peerLog)
		t.Cleanup(f.Close)
		f.SeedsFromDisk = true
		tenancy := &tenancy{T: t, Fleet: f, random: rand.New(rand.NewPCG(seed, 0)), clients: map[*Machine]kubernetes.Interface{}}
		tenancy.grow(fault)
		tenancy.settleNamespaces()
		fits = tenancy.cast(fault)
		if fits {
			tenancy.endure(fault)
		}
	})
	return fits
}

func (t *tenancy) endure(fault tenantFault) {
	checkOperator := t.operate(t.survivors[0])
	heal := fault.begin(t)
	time.Sleep(15 * time.Second) // until the lost nodes are marked, the scheduler may still choose them
	t.work("during-the-fault")
	checkOperator()
	t.restartSurvivors()
	t.work("after-restarts")
	t.othersLostNothing(t.clients[t.survivors[0]])
	heal()
	for _, m := range t.survivors {
		polling.Until(t.T, time.Second, 2*time.Minute, "the other namespaces on "+m.Name, func(ctx context.Context) error {
			return t.othersWork(ctx, t.clients[m])
		})
	}
	t.othersLostNothing(t.clients[t.survivors[0]])
}

func (t *tenancy) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t *tenancy) grow(fault tenantFault) {
	t.must(t.Grow(t.Context(), 1))
	first := t.Machines()[0]
	t.must(t.Set(t.Context(), first, "replace-after", "10s"))
	if fault.voters == 3 {
		t.must(t.Set(t.Context(), first, "voters", "3"))
	}
	t.must(t.Grow(t.Context(), fault.peers-1))
	for _, m := range t.Machines() {
		client, err := t.Client(m)
		t.must(err)
		t.Cleanup(func() { closeIdle(client) })
		t.clients[m] = client
	}
	var before map[uint64][]*Machine
	polling.Until(t.T, 20*time.Second, 15*time.Minute, "the replicas come to rest", func(context.Context) error {
		now := t.voters()
		moved := !maps.EqualFunc(before, now, slices.Equal)
		before = now
		if moved {
			return errors.New("they move")
		}
		return t.votersAre(fault.voters)
	})
}

// settleNamespaces gives each data shard a namespace with a Service, a bound claim and a role binding.
func (t *tenancy) settleNamespaces() {
	inside, _ := t.Inside(t.Machines()[0])
	directory := storage.NewDirectory(inside.Store)
	client := t.clients[t.Machines()[0]]
	t.namespaces = map[uint64]string{}
	for i := 0; len(t.namespaces) < len(t.shards())-1; i++ {
		name := fmt.Sprintf("tenant-%d", i)
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		_, err := client.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{})
		t.must(err)
		time.Sleep(100 * time.Millisecond) // the directory may read a follower
		shard, err := directory.Locate(t.Context(), name)
		t.must(err)
		t.namespaces[shard] = name
	}
	for _, namespace := range t.namespaces {
		service, err := client.CoreV1().Services(namespace).Create(t.Context(), serviceOf("old"), metav1.CreateOptions{})
		t.must(err)
		t.services = append(t.services, service)
		_, err = client.RbacV1().RoleBindings(namespace).Create(t.Context(), &rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: "old"},
			RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: "edit"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: "old"}},
		}, metav1.CreateOptions{})
		t.must(err)
		t.must(createClaim(t.Context(), client, namespace, namespace))
		polling.Until(t.T, 100*time.Millisecond, time.Minute, "a claim", func(ctx context.Context) error { return isBound(ctx, client, namespace) })
	}
}

// cast chooses the victims, and the tenant among the shards that keep their quorum. It reports false if the placement allows no choice.
func (t *tenancy) cast(fault tenantFault) bool {
	if fault.victims != nil {
		t.victims = fault.victims(t)
		if t.victims == nil {
			return false
		}
	}
	t.survivors = slices.DeleteFunc(t.Machines(), func(m *Machine) bool { return slices.Contains(t.victims, m) })
	spared := t.sparedBy(t.victims)[1:]
	t.namespace = t.namespaces[spared[t.random.IntN(len(spared))]]
	return true
}

// sparedBy returns the shards that keep their quorum without some machines, in order.
func (t *tenancy) sparedBy(victims []*Machine) (spared []uint64) {
	for shard, voters := range t.voters() {
		left := slices.DeleteFunc(slices.Clone(voters), func(m *Machine) bool { return slices.Contains(victims, m) })
		if 2*len(left) > len(voters) {
			spared = append(spared, shard)
		}
	}
	slices.Sort(spared)
	return spared
}

// holdersOfAShard chooses n voters of a data shard, whose loss spares the meta shard and another data shard. It prefers the shards of the
// system's own namespaces, which the start of a peer reads.
func holdersOfAShard(n int) func(*tenancy) []*Machine {
	return func(t *tenancy) []*Machine {
		inside, _ := t.Inside(t.Machines()[0])
		var shards []uint64
		for _, namespace := range []string{metav1.NamespaceSystem, metav1.NamespaceDefault} {
			shard, err := storage.NewDirectory(inside.Store).Locate(t.Context(), namespace)
			t.must(err)
			shards = append(shards, shard)
		}
		for _, shard := range append(shards, slices.Sorted(maps.Keys(t.namespaces))...) {
			victims := t.voters()[shard][:n]
			spared := t.sparedBy(victims)
			if len(spared) > 1 && spared[0] == consensus.MetaShard {
				t.Logf("shard %d loses %d voters, and the shards %v keep their quorum; the system's are %v", shard, n, spared, shards)
				return victims
			}
		}
		return nil
	}
}

// metaLeaderAnd chooses the leader of the meta shard, and n other machines.
func metaLeaderAnd(n int) func(*tenancy) []*Machine {
	return func(t *tenancy) []*Machine {
		machines := t.Machines()
		t.random.Shuffle(len(machines), func(i, j int) { machines[i], machines[j] = machines[j], machines[i] })
		leader := slices.IndexFunc(machines, func(m *Machine) bool { return m.ID() == t.groups()[consensus.MetaShard].Leader })
		machines[0], machines[leader] = machines[leader], machines[0]
		return machines[:1+n]
	}
}

func cutPower(t *tenancy) (heal func()) {
	for _, m := range t.victims {
		t.Crash(m)
	}
	return func() {
		for _, m := range t.victims {
			t.Isolate(m, false)
			t.Start(m)
		}
	}
}

func partition(t *tenancy) (heal func()) {
	t.split(t.victims, true)
	return func() { t.split(t.victims, false) }
}

// writeWithoutEnd has another namespace create ConfigMaps until it is refused, and keep trying.
func writeWithoutEnd(t *tenancy) (heal func()) {
	t.must(t.Set(t.Context(), t.survivors[0], "store-limit", "16Mi"))
	others := slices.DeleteFunc(slices.Sorted(maps.Values(t.namespaces)), func(name string) bool { return name == t.namespace })
	configMaps := t.clients[t.survivors[0]].CoreV1().ConfigMaps(others[0])
	large := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "large-"}, Data: map[string]string{"x": strings.Repeat("x", 512<<10)}}
	var stored, refused int
	ctx, writer := background.New(t.Context())
	t.Cleanup(writer.Stop)
	writer.Go(func() {
		for sleep.For(ctx, 500*time.Millisecond) == nil {
			_, err := configMaps.Create(ctx, large, metav1.CreateOptions{})
			if err == nil {
				stored++
			} else if apierrors.IsForbidden(err) {
				refused++
			}
		}
	})
	return func() {
		writer.Stop()
		if refused == 0 || stored > 64 {
			t.Errorf("the endless writer has stored %d MiB under a limit of 16, and was refused %d times", stored/2, refused)
		}
		t.must(configMaps.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
	}
}

// restartSurvivors restarts each surviving peer in turn, so that the meta shard gets a leader that has never read the lost shards. The
// last machine also loses its kernel's state.
func (t *tenancy) restartSurvivors() {
	for i, m := range t.survivors {
		if i < len(t.survivors)-1 {
			t.must(t.Stop(m))
		} else {
			t.Kill(m)
			m.crash()
		}
		t.Start(m)
		t.must(t.AwaitReady(t.Context(), m))
		time.Sleep(10 * time.Second)
	}
}

// othersLostNothing checks that no unreadable shard was taken for an empty one: addresses and volumes are not released, and members not denied.
func (t *tenancy) othersLostNothing(client kubernetes.Interface) {
	for _, service := range t.services {
		address, err := client.NetworkingV1().IPAddresses().Get(t.Context(), service.Spec.ClusterIP, metav1.GetOptions{})
		if err != nil || address.CreationTimestamp.After(service.CreationTimestamp.Time) {
			t.Errorf("Service %s/%s has lost its address: %v", service.Namespace, service.Name, err)
		}
	}
	for _, namespace := range t.namespaces {
		t.must(isBound(t.Context(), client, namespace))
		review, err := reviewSecrets(t.Context(), client, "old", namespace)
		if err != nil || !review.Status.Allowed && review.Status.EvaluationError == "" {
			t.Errorf("a member of %s is denied: %v", namespace, err)
		}
	}
}

// othersWork checks that a peer's authorizer has the role bindings of all namespaces.
func (t *tenancy) othersWork(ctx context.Context, client kubernetes.Interface) error {
	for _, namespace := range t.namespaces {
		if err := mayReadSecrets(ctx, client, "old", namespace, true); err != nil {
			return fmt.Errorf("%s: %w", namespace, err)
		}
	}
	return nil
}
