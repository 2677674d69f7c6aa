package fleet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/testkit/polling"
	"shoal/peer"
	"shoal/peer/pki"
	"shoal/peer/wire/adminapi"
)

// trial is a fleet with a workload, on which a test changes the membership. Its peers restart with the addresses on their disks, as after
// `peer setup`. Commands run on a or b, b is the host that they are about, and c is a bystander.
type trial struct {
	*testing.T
	*Fleet
	run     *run
	a, b, c *Machine
	// faults counts the faults that a disturbance has injected.
	faults int
}

// inTrial runs a test on a new trial, and fails it if a singleton pod ever runs twice.
func inTrial(t *testing.T, peers int, test func(*trial)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := Open(dir, 1, peerLog)
		defer f.Close()
		f.SeedsFromDisk = true
		plan := Plan{Workload: Workload{Namespaces: 1, Deployment: 1, StatefulSet: 3}}
		tr := &trial{T: t, Fleet: f, run: &run{plan: plan, fleet: f, begun: time.Now(), reported: map[string]bool{}}}
		tr.must(f.Grow(t.Context(), peers))
		tr.a = f.Machines()[0]
		tr.b = f.Machines()[1]
		tr.c = f.Machines()[2]
		tr.must(tr.api(func(client kubernetes.Interface) error {
			return errors.Join(tr.run.awaitSchedulable(t.Context(), client), plan.Workload.apply(t.Context(), client))
		}))
		tr.converges("the start")
		watching, stop := context.WithCancel(t.Context())
		var watchers sync.WaitGroup
		watchers.Go(func() { tr.run.watchIdentities(watching) })
		watchers.Go(func() { tr.supervise(watching) })
		defer func() {
			stop()
			watchers.Wait()
			for _, violation := range tr.run.report.Violations {
				t.Error(marked(violation))
			}
		}()
		test(tr)
	})
}

func (t *trial) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// supervise restarts the peers that ask for it, as systemd does.
func (t *trial) supervise(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		for _, m := range t.Machines() {
			if m.ID() != "" && !t.Running(m) && t.processOf(m).alive() && errors.Is(t.processOf(m).err, peer.ErrRestart) {
				t.Start(m)
			}
		}
	}
}

func (t *trial) api(use func(kubernetes.Interface) error) error {
	client, err := t.Client(t.a)
	if err != nil {
		return err
	}
	defer closeIdle(client)
	return use(client)
}

// admin returns a client of a machine's admin socket.
func (t *trial) admin(m *Machine) *adminapi.Client {
	transport := t.local(m)
	transport.DisableKeepAlives = true
	return adminapi.NewClientOver(transport)
}

// boot powers a machine on, unless its peer runs or has left the cluster.
func (t *trial) boot(m *Machine) {
	t.Isolate(m, false)
	if _, err := pki.Load(m.dir, time.Now()); !t.Running(m) && (!errors.Is(err, fs.ErrNotExist) || m.ID() == "") {
		t.Start(m)
	}
}

// hasQuorum writes to every shard through a.
func (t *trial) hasQuorum(ctx context.Context) error {
	inside, serves := t.Inside(t.a)
	if !serves {
		return errors.New("a does not serve")
	}
	for _, shard := range inside.Store.Shards() {
		if err := t.run.write(ctx, inside.Store, shard); err != nil {
			return err
		}
	}
	return nil
}

// statusIsTrue compares the status that a reports with whether its shards accept writes.
func (t *trial) statusIsTrue(ctx context.Context) error {
	status, err := t.Status(ctx, t.a)
	if err != nil {
		return err
	}
	lost := slices.ContainsFunc(status.Shards, func(s adminapi.ShardStatus) bool { return s.Lost })
	if writes := t.hasQuorum(ctx); status.Ready != (writes == nil) || lost != (writes != nil) {
		return fmt.Errorf("status says ready %t and quorum lost %t, and a write gives: %v", status.Ready, lost, writes)
	}
	return nil
}

// converges waits until the cluster is healthy and fully replicated, and returns the names of its full peers.
func (t *trial) converges(after string) (members []string) {
	t.Helper()
	polling.Until(t.T, time.Second, 100*time.Second, "the cluster is whole after "+after, func(ctx context.Context) (err error) {
		members, err = t.whole(ctx)
		return err
	})
	return members
}

func (t *trial) whole(ctx context.Context) (members []string, err error) {
	status, err := t.Status(ctx, t.a)
	if err != nil {
		return nil, err
	}
	for _, p := range status.Peers {
		if p.Gone() {
			continue
		}
		if p.State != "alive" || p.Leaving {
			return nil, fmt.Errorf("%s is %s, leaving %t", p.Name, p.State, p.Leaving)
		}
		members = append(members, p.Name)
	}
	voters := map[bool]int{true: 1, false: votersWanted}[len(members) < votersWanted]
	for _, shard := range status.Shards {
		if len(shard.Voters) != voters || len(shard.Missing)+len(shard.Moves) > 0 || len(shard.Voters)+len(shard.NonVoters) < min(len(members), 2) {
			return nil, fmt.Errorf("with the peers %v, a shard is %+v", members, shard)
		}
	}
	return members, errors.Join(t.hasQuorum(ctx), t.statusIsTrue(ctx), t.api(func(client kubernetes.Interface) error {
		nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, node := range nodes.Items {
			if !isReady(node.Status.Conditions) || node.Spec.Unschedulable {
				return fmt.Errorf("node %s: ready %t, cordoned %t", node.Name, isReady(node.Status.Conditions), node.Spec.Unschedulable)
			}
		}
		if want := len(members) + len(status.Guests); len(nodes.Items) != want {
			return fmt.Errorf("%d Nodes for %d peers and guests", len(nodes.Items), want)
		}
		return t.run.plan.Workload.settled(ctx, client)
	}))
}
