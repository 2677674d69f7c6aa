package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http/httptrace"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/testkit/polling"
	"shoal/peer/host/datadir"
	"shoal/peer/maintenance/uninstall"
	"shoal/peer/wire/adminapi"
)

// operation is a command that changes the membership.
type operation struct {
	name string
	// prepare, if set, creates the situation in which the command is used, and finish does what an operator does afterwards.
	prepare, finish func(*trial)
	// run calls step at each step. It can be repeated.
	run func(ctx context.Context, t *trial, step func(string)) error
	// midway is a substring of the first progress line after the operation's checks.
	midway string
	// host is the machine whose peer does the work.
	host func(*trial) *Machine
	// change is the change in the number of full peers.
	change int
	// rotatesKeys means that a peer that was down meanwhile needs a token to return.
	rotatesKeys bool
	// withoutQuorum means that c must be down too.
	withoutQuorum bool
}

func hostA(t *trial) *Machine { return t.a }
func hostB(t *trial) *Machine { return t.b }
func crashB(t *trial)         { t.Crash(t.b) }

var operations = []operation{
	{name: "join", midway: "20ms", change: +1, prepare: func(t *trial) { t.Add("") }, host: newcomer, run: joinNewcomer},
	{name: "leave", midway: "replicas", change: -1, host: hostB, run: func(ctx context.Context, t *trial, step func(string)) error {
		return t.admin(t.b).Leave(ctx, step)
	}},
	{name: "delete", midway: "is deleted", change: -1, host: hostA, prepare: crashB, run: deleteNodeB},
	{name: "revoke", midway: "replicas", change: -1, rotatesKeys: true, host: hostA,
		run: func(ctx context.Context, t *trial, step func(string)) error {
			return t.admin(t.a).RevokePeer(ctx, t.b.Name, step)
		}},
	{name: "set-trust", midway: "replicas", change: -1, rotatesKeys: true, host: hostB,
		run: func(ctx context.Context, t *trial, step func(string)) error {
			return t.admin(t.a).SetTrust(ctx, t.b.Name, adminapi.Guest, true, step)
		}},
	{name: "recover", midway: "exporting", host: hostA, withoutQuorum: true, prepare: crashB, run: recoverOnA, finish: func(t *trial) {
		polling.Until(t.T, time.Second, time.Minute, "a has quorum", t.hasQuorum)
		t.boot(t.b)
		t.boot(t.c)
	}},
}

func newcomer(t *trial) *Machine { return t.Machines()[len(t.Machines())-1] }

// joinNewcomer has no progress lines, so its steps are points in time.
func joinNewcomer(ctx context.Context, t *trial, step func(string)) error {
	m := newcomer(t)
	if !t.Running(m) {
		t.Start(m)
	}
	for _, pause := range []time.Duration{5 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond} {
		time.Sleep(pause)
		step(fmt.Sprint("after another ", pause))
		if ctx.Err() != nil { // interrupting the command stops the peer
			return errors.Join(ctx.Err(), t.Stop(m))
		}
	}
	return t.AwaitReady(ctx, m)
}

func deleteNodeB(ctx context.Context, t *trial, step func(string)) error {
	sent := make(chan struct{})
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: sync.OnceFunc(func() { close(sent) })})
	result := make(chan error, 1)
	go func() {
		result <- t.api(func(client kubernetes.Interface) error {
			return client.CoreV1().Nodes().Delete(ctx, t.b.Name, metav1.DeleteOptions{})
		})
	}()
	select {
	case err := <-result:
		return err
	case <-sent:
		step("the request is sent")
	}
	err := <-result
	step("the Node is deleted")
	return err
}

func recoverOnA(ctx context.Context, t *trial, step func(string)) error {
	losses, err := t.admin(t.a).Losses(ctx)
	if err != nil {
		return err
	}
	if len(losses) == 0 {
		return t.hasQuorum(ctx)
	}
	var shards []uint64
	for _, loss := range losses {
		shards = append(shards, loss.Shard)
	}
	return t.admin(t.a).Recover(ctx, shards, step)
}

// disturbance runs an operation under a fault, and heals the fault. It returns the operation's error.
type disturbance struct {
	name  string
	peers int
	// crashesC means that the fault is a crash of c before the operation.
	crashesC bool
	run      func(*trial, operation) error
}

var disturbances = []disturbance{
	{name: "host down", peers: 3, crashesC: true, run: func(t *trial, op operation) error { return withHostDown(t, op, 5*time.Second) }},
	{name: "host just down", peers: 3, crashesC: true, run: func(t *trial, op operation) error { return withHostDown(t, op, 0) }},
	{name: "host down of four", peers: 4, crashesC: true, run: func(t *trial, op operation) error { return withHostDown(t, op, 5*time.Second) }},
	{name: "host fails midway", peers: 3, run: withHostFailing},
	{name: "election", peers: 3, run: withElections},
	{name: "interrupted", peers: 3, run: func(t *trial, op operation) error { return atEachStep(t, op, false) }},
	{name: "killed", peers: 3, run: func(t *trial, op operation) error { return atEachStep(t, op, true) }},
}

// byDefault are the cases of the slow tier. With TestLeaveWhileAHostFails, they have each operation, and each disturbance of three peers. The
// full tier sets SHOAL_FLEET_MEMBERSHIP=all.
var byDefault = []string{
	"join/host down", "leave/host down", "leave/interrupted",
	"delete/election", "revoke/host just down", "set-trust/election", "recover/killed",
}

// TestMembershipOperations runs each operation under each disturbance. Quorum holds if it did before, the voters return to their number, no pod
// runs twice, and status is true. An operation that failed succeeds when it is repeated on the healed cluster.
func TestMembershipOperations(t *testing.T) {
	for _, op := range operations {
		for _, d := range disturbances {
			name := op.name + "/" + d.name
			if os.Getenv("SHOAL_FLEET_MEMBERSHIP") != "all" && !slices.Contains(byDefault, name) || op.withoutQuorum && d.peers > 3 {
				continue
			}
			t.Run(name, func(t *testing.T) { inTrial(t, d.peers, func(t *trial) { operate(t, op, d) }) })
		}
	}
}

// TestLeaveWhileAHostFails is the fast tier's case of TestMembershipOperations.
func TestLeaveWhileAHostFails(t *testing.T) {
	op := operations[slices.IndexFunc(operations, func(op operation) bool { return op.name == "leave" })]
	d := disturbances[slices.IndexFunc(disturbances, func(d disturbance) bool { return d.name == "host fails midway" })]
	inTrial(t, d.peers, func(t *trial) { operate(t, op, d) })
}

func operate(t *trial, op operation, d disturbance) {
	if op.prepare != nil {
		op.prepare(t)
	}
	if op.withoutQuorum && !d.crashesC {
		t.Crash(t.c)
		polling.Until(t.T, time.Second, 30*time.Second, "status reports the lost quorum", t.statusIsTrue)
	}
	err := d.run(t, op)
	if t.faults == 0 {
		t.Errorf("no fault was injected; the operation returned %v", err)
	}
	if err != nil {
		t.Logf("the operation failed: %v", err)
		// A peer that has left despite the error cannot repeat the operation.
		if op.prepare != nil || undoesItself(t, "the failure") || op.name != "leave" {
			polling.Until(t.T, 2*time.Second, 3*time.Minute, "the repeated operation", func(ctx context.Context) error {
				return ignoreNotFound(op.run(ctx, t, func(string) {}))
			})
		}
	}
	if op.finish != nil {
		op.finish(t)
	}
	if members := t.converges("the operation"); len(members) != d.peers+op.change {
		t.Errorf("the full peers are %v", members)
	}
}

// undoesItself waits until the cluster has converged with b as a member. It returns false if b was removed already.
func undoesItself(t *trial, after string) (member bool) {
	t.Helper()
	polling.Until(t.T, time.Second, 100*time.Second, "the operation undoes itself after "+after, func(ctx context.Context) error {
		status, err := t.Status(ctx, t.a)
		if err != nil {
			return err
		}
		if member = !slices.ContainsFunc(status.Peers, func(p adminapi.PeerStatus) bool { return p.Name == t.b.Name && p.Gone() }); member {
			var members []string
			members, err = t.whole(ctx)
			member = slices.Contains(members, t.b.Name)
		}
		return err
	})
	return member
}

// withHostDown gives up on the operation after a while, as an operator would.
func withHostDown(t *trial, op operation, since time.Duration) error {
	hadQuorum := t.Running(t.b)
	t.Crash(t.c)
	t.faults++
	time.Sleep(since)
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
	defer cancel()
	err := op.run(ctx, t, func(string) {})
	time.Sleep(3 * time.Second)
	polling.Until(t.T, time.Second, 15*time.Second, "status is true while the host is down", t.statusIsTrue)
	endOutage(t, op, t.c, hadQuorum, err)
	return err
}

// endOutage boots the host that was down while an operation returned err.
func endOutage(t *trial, op operation, m *Machine, hadQuorum bool, err error) {
	if hadQuorum {
		polling.Until(t.T, time.Second, 10*time.Second, "quorum holds while the host is down", t.hasQuorum)
	}
	if op.rotatesKeys && err == nil {
		t.must(t.makeToken(t.Context(), t.a, false))
		t.SeedsFromDisk = false
	}
	t.boot(m)
}

// withHostFailing cuts the bystander's power after the operation's checks. If only one host is left, it cuts that host's power.
func withHostFailing(t *trial, op operation) error {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	victim := t.c
	if op.withoutQuorum {
		victim = t.a
	}
	hadQuorum := t.Running(t.b)
	err := op.run(ctx, t, func(line string) {
		if strings.Contains(line, op.midway) && t.faults == 0 {
			t.faults++
			t.Crash(victim)
		}
	})
	time.Sleep(3 * time.Second)
	endOutage(t, op, victim, hadQuorum, err)
	return err
}

// withElections moves the leaderships among the live peers. A recovered shard has a second voter only after the operation's finish.
func withElections(t *trial, op operation) error {
	var electing sync.WaitGroup
	defer electing.Wait()
	electing.Go(func() {
		for round := 0; round < 2 || op.withoutQuorum && t.faults == 0 && round < 20; round++ {
			var down []string
			for _, m := range slices.DeleteFunc(t.Machines(), t.Running) {
				down = append(down, m.ID())
			}
			t.faults += t.moveLeaders(down...)
		}
	})
	err := op.run(t.Context(), t, func(string) {})
	if err == nil && op.finish != nil {
		op.finish(t)
	}
	return err
}

// atEachStep cancels the operation at its first step, then runs it again and cancels it at its second step, and so on. With kill it kills the peer
// that does the work instead. An operation that needs no preparation must undo itself each time.
func atEachStep(t *trial, op operation, kill bool) error {
	for at := 0; ; at++ {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		var where string
		steps := 0
		err := op.run(ctx, t, func(line string) {
			steps++
			if steps-1 != at {
				return
			}
			where = line
			if m := op.host(t); !kill {
				t.faults++
			} else if t.Running(m) {
				t.faults++
				t.Kill(m)
				t.boot(m)
			}
			cancel()
		})
		cancel()
		if where == "" {
			return err
		}
		t.Logf("interrupted at %q: %v", where, err)
		if op.prepare != nil {
			time.Sleep(2 * time.Second)
		} else if !undoesItself(t, "an interruption at "+where) {
			return errors.New("it was interrupted after the peer's removal")
		}
	}
}

// TestRestartsDuringAPartition cuts the power twice; the network returns only with the second boot. The peers have only the addresses on their disks.
func TestRestartsDuringAPartition(t *testing.T) {
	inTrial(t, 3, func(t *trial) {
		// With this file, which only real hosts write, a peer starts without a quorum.
		t.must(t.api(func(client kubernetes.Interface) error {
			for _, m := range t.Machines() {
				node, err := client.CoreV1().Nodes().Get(t.Context(), m.Name, metav1.GetOptions{})
				t.must(err)
				t.must(uninstall.Note(m.dir, uninstall.Host{Range: netip.MustParsePrefix(node.Spec.PodCIDR)}))
			}
			return nil
		}))
		powerCut := func(partitioned bool, meanwhile func(*Machine)) {
			each((*Fleet).Crash)(t.Fleet, t.Machines())
			for _, m := range t.Machines() {
				meanwhile(m)
				t.Isolate(m, partitioned)
			}
			each((*Fleet).Start)(t.Fleet, t.Machines())
		}
		powerCut(true, func(*Machine) {})
		polling.Until(t.T, time.Second, 2*time.Minute, "the peers serve alone", func(context.Context) error {
			if slices.Contains(slices.Collect(maps.Values(t.alive())), false) {
				return errors.New("one is still starting")
			}
			return nil
		})
		time.Sleep(5 * time.Second)
		powerCut(false, func(m *Machine) {
			if seeds := datadir.Dir(m.dir).Seeds(); len(seeds) != 2 {
				t.Errorf("%s has saved the addresses %v", m.Name, seeds)
			}
		})
		t.converges("the partition")

		// Version 0.4 may have emptied the files.
		powerCut(false, func(m *Machine) { t.must(datadir.Dir(m.dir).SaveSeeds([]string{})) })
		if members := t.converges("a start without saved addresses"); len(members) != 3 {
			t.Errorf("the full peers are %v", members)
		}
	})
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
