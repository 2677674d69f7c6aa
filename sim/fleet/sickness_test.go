package fleet

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	health "shoal/internal/rules/nodehealth"
	"shoal/internal/testkit/polling"
	"shoal/peer/health/alerts"
)

// illness is a lasting fault, with the expected verdict if only one host has it.
type illness struct {
	fault Fault
	cause health.Cause
	state health.State
}

var illnesses = []illness{
	{BlockedTunnel, health.TunnelDown, health.Fenced},
	{SlowDisk, health.DiskSlow, health.Degraded},
	{DiskStall, health.DiskStalled, health.Fenced},
	{FailingDisk, health.DiskFailed, health.Fenced},
	{PacketLoss, health.PacketLoss, health.Degraded},
	{HungRuntime, health.RuntimeUnresponsive, health.Fenced},
	{NoDescriptors, health.NoFileDescriptors, health.Fenced},
	{FailingStarts, health.PodStartsFail, health.Degraded},
}

// TestOneSickHost requires service while a fault lasts. SHOAL_FLEET_SICK=all crosses every fault with the meta leader, a leader of data shards,
// a guest, which leads nothing, and all hosts.
func TestOneSickHost(t *testing.T) {
	all := os.Getenv("SHOAL_FLEET_SICK") == "all"
	run := func(name string, byDefault bool, test func(*trial)) {
		if all || byDefault {
			t.Run(name, func(t *testing.T) { inTrial(t, 3, test) })
		}
	}
	for _, ill := range illnesses {
		run(ill.fault.Name+"/leader", false, func(t *trial) { t.fallsIll(ill, Leader) })
		run(ill.fault.Name+"/follower", ill.cause == health.PacketLoss, func(t *trial) { t.fallsIll(ill, Follower) })
		run(ill.fault.Name+"/guest", false, func(t *trial) { t.fallsIll(ill, Guests) })
		if ill.cause != health.PacketLoss { // which makes leases expire too; TestOnlyOutliersAreActedOn has the rule
			run(ill.fault.Name+"/all", false, func(t *trial) { t.harmless(ill.fault, t.Machines()) })
		}
	}
	run("busy disk", false, func(t *trial) { t.harmless(BusyDisk, t.choose(Follower)) })
	run("setting off", false, func(t *trial) {
		t.must(t.Set(t.Context(), t.a, "avoid-unhealthy-nodes", "off"))
		t.harmless(BlockedTunnel, t.choose(Follower))
	})
	run("pinned singleton", true, func(t *trial) { t.keepsPinnedSingleton(t.b) })
	run("pinned singleton on a guest", false, func(t *trial) {
		t.must(t.AddGuests(t.Context(), 2))
		t.must(t.Set(t.Context(), t.a, "guest-namespaces", "*"))
		t.keepsPinnedSingleton(guestsOf(t.Machines())[0])
	})
}

// TestLeaderWithABlockedTunnel is the fast tier's case of TestOneSickHost.
func TestLeaderWithABlockedTunnel(t *testing.T) {
	ill := illnesses[slices.IndexFunc(illnesses, func(ill illness) bool { return ill.cause == health.TunnelDown })]
	inTrial(t, 3, func(t *trial) { t.fallsIll(ill, Leader) })
}

// warmUp waits until every tunnel probe has had a reply, and data shards are led by every peer.
func warmUp() { time.Sleep(30 * time.Second) } // wall time: none, the caller is in a bubble

func (t *trial) fallsIll(ill illness, target Target) {
	ctx := t.Context()
	if target == Guests {
		t.must(t.AddGuests(ctx, 1))
		t.must(t.Set(ctx, t.a, "guest-namespaces", "*"))
	}
	warmUp()
	victims := t.choose(target)
	sick := victims[0]
	t.must(t.run.stock(ctx, sick))
	if ill.cause == health.NoFileDescriptors && target == Leader { // it cannot dial its successor, and so becomes unreachable
		ill.state = health.Recovering
	}
	if sick == t.a {
		t.a = t.b
	}
	stay := slices.DeleteFunc(sick.instances(), func(i instance) bool {
		return !slices.ContainsFunc([]string{kindPinned, kindJob, kindBare}, func(kind string) bool { return strings.Contains(i.pod, "/"+kind) })
	})
	connectionsFollowPods := t.connectToPodsOf(sick)
	func() {
		begun := time.Now()
		ill.fault.begin(t.Fleet, victims)
		defer ill.fault.end(t.Fleet, victims)
		t.deploy("early") // some of its pods are bound to the sick host
		polling.Until(t.T, time.Second, 100*time.Second, "the cluster avoids "+sick.Name, func(ctx context.Context) error {
			return t.avoids(ctx, sick, ill)
		})
		t.Logf("avoided after %s", time.Since(begun).Round(time.Second))
		t.deploy("late")
		polling.Until(t.T, time.Second, time.Minute, "all replicas are ready", func(ctx context.Context) error { return t.serves(ctx, sick) })
		t.staysCalm(sick, ill)
		if ill.cause == health.PacketLoss { // the segments that close a moved pod's connections may be lost
			polling.Until(t.T, time.Second, time.Minute, "the connections to the moved pods are reset", connectionsFollowPods)
		}
		for _, pod := range t.runningPods(sick) {
			if ill.state == health.Fenced && podReady(&pod) {
				t.Errorf("%s is ready on a fenced node", pod.Name)
			}
		}
	}()
	losses := t.countLosses(sick)
	polling.Until(t.T, time.Second, 4*time.Minute, sick.Name+" is readmitted", func(ctx context.Context) error {
		return t.verdicts(ctx, func(_ string, v health.Verdict) bool { return v == health.Verdict{} })
	})
	if n := losses(); n > 0 && ill.state == health.Fenced {
		t.Errorf("after the repair, %s became ready and was lost again %d times", sick.Name, n)
	}
	t.converges("the fault")
	t.stillRun(stay)
}

// countLosses watches a Node. The returned function ends the watch, and says how often the Node has stopped being ready.
func (t *trial) countLosses(m *Machine) func() int {
	client, err := t.Client(t.a)
	t.must(err)
	changes, err := client.CoreV1().Nodes().Watch(t.Context(), metav1.ListOptions{FieldSelector: "metadata.name=" + m.Name})
	t.must(err)
	result := make(chan int, 1)
	go func() {
		losses := 0
		wasReady := false
		for change := range changes.ResultChan() {
			if node, ok := change.Object.(*corev1.Node); ok {
				ready := isReady(node.Status.Conditions)
				losses += when(wasReady && !ready, 1)
				wasReady = ready
			}
		}
		result <- losses
	}()
	return func() int {
		defer closeIdle(client)
		changes.Stop()
		return <-result
	}
}

// deploy creates a Deployment of four replicas. It retries, because the fault may cause an election.
func (t *trial) deploy(name string) {
	// wall time: none, the caller is in a bubble
	polling.Until(t.T, time.Second, time.Minute, "creating "+name, func(ctx context.Context) error {
		return t.api(func(client kubernetes.Interface) error {
			_ = create(ctx, client, kindReplica, name, nil) // the patch fails unless it exists
			_, err := client.AppsV1().Deployments(stockNamespace).Patch(ctx, name, "application/merge-patch+json", []byte(`{"spec":{"replicas":4}}`),
				metav1.PatchOptions{})
			return err
		})
	})
}

func (t *trial) verdicts(ctx context.Context, expected func(node string, v health.Verdict) bool) error {
	return t.api(func(client kubernetes.Interface) error {
		nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, node := range nodes.Items {
			if v := health.Of(&node); !expected(node.Name, health.Verdict{State: v.State, Cause: v.Cause}) {
				return fmt.Errorf("the verdict on %s is %+v", node.Name, v)
			}
		}
		return nil
	})
}

// avoids requires the verdict, no leadership, and a status that names the sick host with its cause, and no other host.
func (t *trial) avoids(ctx context.Context, sick *Machine, ill illness) error {
	want := map[string]health.Verdict{sick.Name: {State: ill.state, Cause: ill.cause}}
	if err := t.verdicts(ctx, func(node string, v health.Verdict) bool { return v == want[node] }); err != nil {
		return err
	}
	for shard, group := range t.groups() {
		if group.Leader == sick.ID() {
			return fmt.Errorf("%s leads shard %d", sick.Name, shard)
		}
	}
	status, err := t.admin(t.a).Diagnose(ctx)
	if err != nil {
		return err
	}
	names := func(c alerts.Condition) bool {
		return c.About.Name == sick.Name && strings.Contains(c.Summary+c.Detail, ill.cause.Symptom())
	}
	if !slices.ContainsFunc(status.Conditions, names) ||
		slices.ContainsFunc(status.Conditions, func(c alerts.Condition) bool { return c.About.Kind == "Node" && c.About.Name != sick.Name }) {
		return fmt.Errorf("status says %+v", status.Conditions)
	}
	if want[sick.Name].HasFailed() && !strings.Contains(fmt.Sprint(status.Problems), sick.Name) {
		return fmt.Errorf("the error lines of the status, which decide its exit code, are %q", status.Problems)
	}
	return nil
}

// serves requires that every pod that can move is ready, and that the sick host got none after its verdict.
func (t *trial) serves(ctx context.Context, sick *Machine) error {
	return t.api(func(client kubernetes.Interface) error {
		pods, err := client.CoreV1().Pods(stockNamespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		ready := map[string]int{}
		for _, pod := range pods.Items {
			kind, _, _ := strings.Cut(pod.Name, "-")
			if podReady(&pod) && pod.DeletionTimestamp == nil && (kind != "late" || pod.Spec.NodeName != sick.Name) {
				ready[kind]++
			}
		}
		if ready["early"] != 4 || ready["late"] != 4 || ready[kindReplica] != 1 || ready[kindSingleton] != 1 {
			return fmt.Errorf("ready are %v:%s", ready, t.run.plan.Workload.waiting(ctx, client))
		}
		return t.run.plan.Workload.settled(ctx, client)
	})
}

// staysCalm requires, for three rounds of the balancer, that the sick host gets no leadership back, and delays no write.
func (t *trial) staysCalm(sick *Machine, ill illness) {
	for range 15 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // wall time: none, the caller is in a bubble
		if err := t.hasQuorum(ctx); err != nil {
			t.Errorf("writes to all shards take over a second: %v", err)
		}
		<-ctx.Done()
		cancel()
		for shard, group := range t.groups() {
			if group.Leader == sick.ID() {
				t.Errorf("under %s, %s leads shard %d again", ill.fault.Name, sick.Name, shard)
			}
		}
	}
}

func (t *trial) stillRun(containers []instance) {
	if len(containers) == 0 {
		t.Error("no container was watched")
	}
	for _, i := range containers {
		if !slices.Contains(i.machine.instances(), i) || !slices.Contains(i.machine.engine.RunningPods(), i.uid) {
			t.Errorf("%s was stopped on %s", i.pod, i.machine.Name)
		}
	}
}

// harmless requires that a fault stops no container and taints no node, also while the hosts recover.
func (t *trial) harmless(fault Fault, victims []*Machine) {
	warmUp()
	before := slices.Concat(t.a.instances(), t.b.instances(), t.c.instances())
	fault.begin(t.Fleet, victims)
	<-time.After(80 * time.Second) // wall time: none, the caller is in a bubble
	status, err := t.admin(t.a).Diagnose(t.Context())
	fault.end(t.Fleet, victims)
	t.must(err)
	unhealthy := func(c alerts.Condition) bool { return c.Alert == alerts.NodeUnhealthy }
	hasSymptom := fault.Name != BusyDisk.Name && fault.Name != FailingStarts.Name // no pod starts here
	if slices.ContainsFunc(status.Conditions, unhealthy) != hasSymptom {
		t.Errorf("during the fault, status says %+v", status.Conditions)
	}
	polling.Until(t.T, time.Second, time.Minute, "no symptom is left", func(ctx context.Context) error {
		return t.verdicts(ctx, func(node string, v health.Verdict) bool {
			if v.State != "" {
				t.Errorf("%s is %s", node, v.State)
			}
			return v.Cause == ""
		})
	})
	t.converges("the fault")
	polling.Until(t.T, time.Second, time.Minute, "no pod is frozen", func(context.Context) error {
		if frozen := slices.Concat(t.a.engine.FrozenPods(), t.b.engine.FrozenPods(), t.c.engine.FrozenPods()); len(frozen) > 0 {
			return fmt.Errorf("frozen are %v", frozen)
		}
		return nil
	})
	t.stillRun(before)
}

// keepsPinnedSingleton requires that a failed host is not fenced while that would freeze a pod that fits nowhere else. The other pods leave, and
// their connections are reset. A restart of the host's peer changes nothing.
func (t *trial) keepsPinnedSingleton(sick *Machine) {
	t.must(t.run.stock(t.Context(), sick))
	t.must(t.api(func(client kubernetes.Interface) error {
		return create(t.Context(), client, kindSingleton, "anchored", map[string]string{corev1.LabelHostname: sick.Name})
	}))
	warmUp()
	stay := slices.DeleteFunc(sick.instances(), func(i instance) bool { return !strings.Contains(i.pod, "anchored") })
	clients := slices.DeleteFunc(slices.Clone(t.Machines()), func(m *Machine) bool { return m == sick })
	servers := t.podAddresses(sick)
	for _, m := range clients {
		for _, address := range servers {
			m.rules.Connect(netip.AddrPort{}, netip.AddrPortFrom(address, 80))
		}
	}
	ill := illness{BlockedTunnel, health.TunnelDown, health.Failed}
	ill.fault.begin(t.Fleet, []*Machine{sick})
	polling.Until(t.T, time.Second, time.Minute, "the host has failed", func(ctx context.Context) error { return t.avoids(ctx, sick, ill) })
	t.staysCalm(sick, ill)
	if left := sick.missingKinds(); !slices.Equal(left, []string{kindReplica, kindSingleton}) {
		t.Errorf("these kinds of pods have left: %v", left)
	}
	t.keepsVerdictAcrossRestart(sick, ill)
	t.stillRun(stay)
	remaining := t.podAddresses(sick)
	for _, m := range clients {
		for _, address := range servers {
			open, _ := m.rules.Connections(func(a netip.Addr) bool { return a == address }) // never fails
			if exists := slices.Contains(remaining, address); exists != (len(open) > 0) {
				t.Errorf("a pod has %s: %t, and %s has the connections %v", address, exists, m.Name, open)
			}
		}
	}
}

func (t *trial) runningPods(m *Machine) (running []corev1.Pod) {
	t.must(t.api(func(client kubernetes.Interface) error {
		pods, err := client.CoreV1().Pods("").List(t.Context(), metav1.ListOptions{FieldSelector: "status.phase=Running,spec.nodeName=" + m.Name})
		running = pods.Items
		return err
	}))
	return running
}

func (t *trial) podAddresses(m *Machine) (addresses []netip.Addr) {
	for _, pod := range t.runningPods(m) {
		addresses = append(addresses, netip.MustParseAddr(pod.Status.PodIP))
	}
	return addresses
}

func (t *trial) keepsVerdictAcrossRestart(sick *Machine, ill illness) {
	t.must(t.Stop(sick))
	t.Start(sick)
	want := map[string]health.Verdict{sick.Name: {State: ill.state, Cause: ill.cause}}
	for range 20 {
		time.Sleep(time.Second) // wall time: none, the caller is in a bubble
		t.must(t.verdicts(t.Context(), func(node string, v health.Verdict) bool { return v == want[node] }))
	}
}
