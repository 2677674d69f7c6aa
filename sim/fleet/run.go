package fleet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/internal/sleep"
	"shoal/mesh/vip"
	"shoal/peer/wire/adminapi"
	"shoal/sim/clients"
	"shoal/sim/history"
)

// Plan describes a run. The same plan draws the same faults, but their effects may differ in detail.
type Plan struct {
	Seed     uint64
	Peers    int
	Guests   int // join after the peers
	Zones    []string
	Workload Workload
	Users    Users
	// ReplaceAfter is how long a peer must be dead before its replicas are rebuilt elsewhere; 0 keeps the default of a minute.
	ReplaceAfter time.Duration
	// ReadLeases starts the peers with --read-leases.
	ReadLeases bool
	// Settled, if set, is called when the cluster first converges.
	Settled func()
	Mode    Mode
	Faults  []Fault // kinds to draw from; none means a run without faults
	// Script, if set, replaces the drawn faults, and adds the checkers for needless kills, false verdicts and slow recovery.
	Script []Step
	For    time.Duration // of virtual time with faults
	Settle time.Duration // the deadline for convergence after the last fault
	Calm   time.Duration // how long the checkers continue after convergence, because some violations appear late
	// Enough, if set, stops the run when it returns true for a violation.
	Enough func(Violation) bool
}

// Report is the result of a run.
type Report struct {
	Violations []Violation
	Events     []Event
	Virtual    time.Duration // from the fleet's beginning to its end
	Settled    time.Duration // from the end of the last fault until convergence
	Faults     int
	Reads      int64 // list requests that sampled the store for the checkers
	Compared   int64 // replica states that were compared with another replica's
	// History is the clients' recording, or nil if they never started. Its times are relative to Recorded. Judge sets Clients from it.
	History  *history.History
	Recorded time.Duration
	Clients  clients.Measured
}

// Event is one line of a run's timeline.
type Event struct {
	At   time.Duration // since the fleet began
	Text string
}

func (e Event) String() string { return fmt.Sprintf("%9.3f s  %s", e.At.Seconds(), e.Text) }

// run is the state of a running Plan.
type run struct {
	plan  Plan
	fleet *Fleet
	begun time.Time
	users *users

	reads, compared atomic.Int64

	mu        sync.Mutex
	report    Report
	reported  map[string]bool        // violations already recorded, by checker and message
	faulty    map[string]bool        // machines under a fault
	lostPower map[string]bool        // machines that have lost power at some time
	exposed   map[*Machine]time.Time // machines that may lose containers to the current step of a script, and since when
	vips      []vip.FrontKey
	core      []*Machine // the machines that must converge without the rest; nil means all
	enough    context.CancelFunc
	found     bool // Plan.Enough has returned true
}

// machines returns the machines that must converge.
func (r *run) machines() []*Machine {
	if r.core != nil {
		return r.core
	}
	return r.fleet.Machines()
}

// Run creates a fleet, applies the workload, injects faults and runs the checkers. It must be called in a testing/synctest bubble. dir holds the
// peers' small files.
func Run(ctx context.Context, dir string, plan Plan, log *slog.Logger) (Report, error) {
	r := &run{plan: plan, fleet: Open(dir, plan.Seed, log), begun: time.Now(),
		reported: map[string]bool{}, faulty: map[string]bool{}, lostPower: map[string]bool{}}
	defer r.fleet.Close()
	r.fleet.ReadLeases = plan.ReadLeases
	if err := r.fleet.Grow(ctx, plan.Peers, plan.Zones...); err != nil {
		return r.report, err
	}
	if err := r.fleet.AddGuests(ctx, plan.Guests, plan.Zones...); err != nil {
		return r.report, err
	}
	r.note("%d peers and %d guests are ready", plan.Peers, plan.Guests)
	client, err := r.fleet.Client(r.fleet.Machines()[0])
	if err != nil {
		return r.report, err
	}
	defer closeIdle(client)
	if plan.Peers >= 5 { // the checkers expect this number throughout the run
		if err := r.fleet.Set(ctx, r.fleet.Machines()[0], "voters", fmt.Sprint(votersWanted)); err != nil {
			return r.report, err
		}
	}
	if plan.ReplaceAfter != 0 {
		if err := r.fleet.Set(ctx, r.fleet.Machines()[0], "replace-after", plan.ReplaceAfter.String()); err != nil {
			return r.report, err
		}
	}
	if err := r.awaitSchedulable(ctx, client); err != nil {
		return r.report, err
	}
	if err := plan.Workload.apply(ctx, client); err != nil {
		return r.report, err
	}
	if _, err := r.await(ctx, plan.Settle); err != nil {
		return r.report, fmt.Errorf("before any fault: %w", err)
	}
	r.note("everything is as desired")
	if plan.Settled != nil {
		plan.Settled()
	}
	if err := r.learnVIPs(ctx, client); err != nil {
		return r.report, err
	}
	if r.users, err = r.openUsers(ctx); err != nil {
		return r.report, err
	}
	err = r.injectAndCheck(ctx)
	r.users.close()
	r.report.History, r.report.Recorded = r.users.crowd.Recorder.History(), r.users.began
	r.report.Virtual, r.report.Reads, r.report.Compared = time.Since(r.begun), r.reads.Load(), r.compared.Load()
	return r.report, err
}

func (r *run) injectAndCheck(ctx context.Context) error {
	ctx, r.enough = context.WithCancel(ctx)
	defer r.enough()
	watching, stop := context.WithCancel(ctx)
	var checkers sync.WaitGroup
	for _, check := range []func(context.Context){r.watchIdentities, r.watchRestarts, r.watchStore, r.watchVIPs, r.watchReplicas, r.watchVoters} {
		checkers.Go(func() { check(watching) })
	}
	defer checkers.Wait()
	defer stop()
	if len(r.plan.Script) > 0 {
		checkers.Go(func() { r.watchKills(watching) })
		checkers.Go(func() { r.watchSkews(watching) })
		if err := r.playScript(ctx); err != nil {
			return r.unlessFound(err)
		}
	} else if len(r.plan.Faults) > 0 {
		n := &nemesis{fleet: r.fleet, rng: rand.New(rand.NewPCG(r.plan.Seed, 0x6661756c74)), kinds: r.plan.Faults, owner: r}
		if err := r.runNemesis(ctx, n); err != nil {
			return r.unlessFound(err)
		}
	} else if err := sleep.For(ctx, r.plan.For); err != nil {
		return r.unlessFound(err)
	}
	took, err := r.await(ctx, r.plan.Settle)
	r.report.Settled = took
	if ctx.Err() != nil {
		return r.unlessFound(err)
	}
	if err != nil {
		r.violate("convergence", "%s after the last fault: %v", r.plan.Settle, err)
		return nil
	}
	r.note("everything is as desired, %.1f s after the last fault", took.Seconds())
	if err := sleep.For(ctx, r.plan.Calm); err != nil {
		return r.unlessFound(err)
	}
	r.users.finish(ctx, r.machines())
	return nil
}

// unlessFound returns err, or nil if Plan.Enough stopped the run.
func (r *run) unlessFound(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.found {
		return nil
	}
	return err
}

// await waits until the cluster has converged, and returns how long that took.
func (r *run) await(ctx context.Context, most time.Duration) (time.Duration, error) {
	begun := time.Now()
	for {
		err := r.converged(ctx)
		if err == nil {
			return time.Since(begun), nil
		}
		if took := time.Since(begun); took > most {
			if client, cannot := r.anyClient(ctx); cannot == nil {
				err = fmt.Errorf("%w%s", err, r.plan.Workload.waiting(ctx, client))
			}
			return took, err
		}
		if err := errors.Join(ctx.Err(), sleep.For(ctx, 200*time.Millisecond)); err != nil {
			return time.Since(begun), err
		}
	}
}

func (r *run) learnVIPs(ctx context.Context, client kubernetes.Interface) error {
	services, err := client.CoreV1().Services("").List(ctx, metav1.ListOptions{LabelSelector: ""})
	if err != nil {
		return err
	}
	for _, service := range services.Items {
		if service.Spec.ClusterIP == corev1.ClusterIPNone || service.Namespace == metav1.NamespaceDefault {
			continue
		}
		key, err := frontOf(&service)
		if err != nil {
			return err
		}
		r.vips = append(r.vips, key)
	}
	return nil
}

func (r *run) fronts() []vip.FrontKey { return r.vips }

// note adds a line to the timeline.
func (r *run) note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Events = append(r.report.Events, Event{time.Since(r.begun), fmt.Sprintf(format, args...)})
}

// violate records a violation, unless it is a duplicate.
func (r *run) violate(checker, format string, args ...any) {
	v := Violation{Checker: checker, At: time.Since(r.begun), Message: fmt.Sprintf(format, args...)}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.reported[checker+v.Message] {
		r.reported[checker+v.Message] = true
		r.report.Violations = append(r.report.Violations, v)
		r.report.Events = append(r.report.Events, Event{v.At, "WRONG: " + v.String()})
		if r.plan.Enough != nil && r.plan.Enough(v) {
			r.found = true
			r.enough()
		}
	}
}

// setFaulty records whether machines are under a fault, and whether the fault cuts their power.
func (r *run) setFaulty(machines []*Machine, begins, power bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range machines {
		r.faulty[m.Name] = begins
		if power {
			r.lostPower[m.Name] = true
		}
	}
}

func (r *run) isFaulty(m *Machine) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.faulty[m.Name]
}

// excused reports whether a machine has lost power, so that its containers may restart.
func (r *run) excused(m *Machine) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lostPower[m.Name]
}

// anyClient returns a client of any ready peer that is not under a fault.
func (r *run) anyClient(ctx context.Context) (*kubernetes.Clientset, error) {
	for _, m := range r.fleet.Machines() {
		if r.isFaulty(m) || !r.fleet.Running(m) {
			continue
		}
		if client, err := r.fleet.Client(m); err == nil {
			if readyz(ctx, client) == nil {
				return client, nil
			}
			closeIdle(client)
		}
	}
	return nil, errors.New("no peer answers")
}

// closeIdle closes a client's idle connections.
func closeIdle(client *kubernetes.Clientset) {
	if c, ok := client.RESTClient().(*rest.RESTClient); ok && c.Client != nil {
		utilnet.CloseIdleConnectionsFor(c.Client.Transport) // http.Client does not see through client-go's wrappers
	}
}

// Set is `peer set` on a machine.
func (f *Fleet) Set(ctx context.Context, m *Machine, name, value string) error {
	transport := f.local(m)
	defer transport.CloseIdleConnections()
	return adminapi.NewClientOver(transport).Set(ctx, name, value, func(string) {})
}

// local returns a transport to a machine's admin socket.
func (f *Fleet) local(m *Machine) *http.Transport {
	return &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return f.Network.dial(ctx, m.Address, netip.AddrPortFrom(m.Address, 1).String())
	}}
}

// Status returns what `peer status` shows on a machine.
func (f *Fleet) Status(ctx context.Context, m *Machine) (*adminapi.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	transport := f.local(m)
	defer transport.CloseIdleConnections()
	return adminapi.NewClientOver(transport).Status(ctx)
}
