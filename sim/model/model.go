// Package model is a deterministic simulation of a whole cluster: one thread, a virtual clock and one seeded random source.
//
// All decisions are made by production code: the state machine of consensus/store, the leaders' turns and the planners of placement, the capacity
// ledger, the fencing rule and the fencing timeouts. The rest is modelled: a shard is one replicated log with voters, a leader and elections; a node
// starts and stops containers with random delays; messages have random latency and are dropped by faults. Production's goroutines
// (peer/leader/datashard, peer/leader/meta, peer/liveness/heartbeat) become steps of the event queue; both share the rules in placement/turn,
// peer/liveness/lease, peer/leader/shardplan and consensus/merge.
//
// The model serves forecasts and their checkers. Simulate new features in sim/fleet, which runs the real code.
//
// Every step is ordered by time and then by insertion, and enters the trace, so two runs are equal exactly if their traces have the same hash.
// Nothing here may read a clock, or range over a map where order matters.
package model

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	policyv1 "k8s.io/api/policy/v1"

	"shoal/consensus/store"
	"shoal/placement/repair"
	"shoal/placement/replvol"
)

// Epoch is the time at which every simulation starts.
var Epoch = time.Date(2026, 11, 1, 12, 0, 0, 0, time.UTC)

// Config describes a cluster, its faults and the length of the run.
type Config struct {
	Seed  uint64
	Nodes int // present from the start, named n1 …
	Zones int // zones a, b, … in turn; 0 is 1
	// Allocatable of each node; ResourcePods included.
	Allocatable corev1.ResourceList
	Shards      int // data shards, in addition to the meta shard; 0 is 1
	// Voters of each shard; 0 is 3.
	Voters int
	// ReplaceAfter is how long a peer is down before its shard and volume replicas are replaced; 0 is a minute.
	ReplaceAfter time.Duration
	Workloads    []Workload
	// Live, if set, replaces Nodes, Zones, Allocatable, Shards and Workloads.
	Live *Live
	// Placed skips the rollout of Deployments: their pods are created running, spread evenly.
	Placed bool
	Faults []Fault
	// Random adds faults drawn from the seed.
	Random Swarm
	// NoClients omits the clients that read, write and watch, and the checkers of their history.
	NoClients bool
	// Operators adds a few operators, each disturbed in a different way, and the checker of their final state.
	Operators bool
	// Length of the run, in virtual time.
	Length time.Duration
	// Enough, if set, is called periodically, and stops the run early by returning true.
	Enough func(now time.Duration) bool
	// ReadyWithin bounds the time from the end of the last fault until the cluster has converged; 0 disables the check.
	ReadyWithin time.Duration
	// Observer, if set, receives every event, and a sample every SampleEvery.
	Observer    Observer
	SampleEvery time.Duration
	// Trace, if set, receives the readable part of the trace.
	Trace io.Writer

	// bug is the deliberate bug that a test has enabled; see bugs.go.
	bug string
}

// Workload is a Deployment with its Service, a StatefulSet, a DaemonSet or a Job that is present from the start. Each has a namespace of the same
// name.
type Workload struct {
	Name     string
	Stateful bool
	Daemon   bool // a pod on each eligible node; Replicas is then the initial number of nodes
	Replicas int
	Requests corev1.ResourceList // of each pod
	// Copies gives each pod of a StatefulSet a volume with this many replicas, to which the pod writes; 0 is no volume.
	Copies int
	// Tolerates is how long the pods stay on a lost node, in whole seconds; nil is 5 s.
	Tolerates *time.Duration
	// Template is the pod template; nil derives one from Requests. Folder is the directory that the template was read from, if any.
	Template *corev1.PodTemplateSpec
	Folder   string
	// Job, if set, makes the workload a Job, which has no Service. Replicas is then its parallelism.
	Job *Job
	// Budgets limit how many of the pods a drain evicts at once.
	Budgets []policyv1.PodDisruptionBudgetSpec
}

// Outcome is the result of a run.
type Outcome struct {
	Hash      string // of the whole trace, in hexadecimal
	Steps     uint64
	Lost      int // how often a node was marked lost
	Evictions int // pods evicted from lost nodes
	Elections int // not counting the initial leaders and transfers
	Fenced    int // containers stopped by their own node because it was cut off
	Refused   int // refused reservations
	// Counters of replicated volumes: completed flushes, failovers, pods that were frozen and killed because their volume was unavailable, replicas
	// that were created beyond the initial ones, and replicas that were deleted.
	Flushes, Moves, Frozen, Killed, Made, Dropped int
	// VolumeStates has every state that a replicated volume reached.
	VolumeStates map[replvol.State]bool
	// Braked has the zones in which mass-eviction protection engaged.
	Braked map[string]bool
	// Settled is how long after the end of the last fault the cluster converged and stayed so; negative if it never did.
	Settled time.Duration
	// Pods are the final pods of a run that started from a live cluster.
	Pods []*corev1.Pod
	// Violations is empty in a successful run.
	Violations []Violation
}

// Violation is something a checker found.
type Violation struct {
	Checker string
	At      time.Duration // since the start
	Message string
}

func (v Violation) String() string { return fmt.Sprintf("%s: %s: %s", v.At, v.Checker, v.Message) }

// Model is one run.
type Model struct {
	cfg       Config
	live      *live         // nil unless the run started from a live cluster
	now       time.Duration // since Epoch
	rng       *rand.Rand
	steps     steps
	scheduled uint64
	hash      hash.Hash
	traceBuf  []byte
	scratch   []byte // buffer for temporary encodings
	repair    repair.Options
	nodes     []*node
	byName    map[string]*node
	shards    []*shard // [0] is the meta shard
	vip       map[string]*discoveryv1.EndpointSlice
	vipIn     map[string]map[string]*discoveryv1.EndpointSlice // the same by namespace
	checks    checks
	placed    int // pods that ran from the beginning
	trackers  []*changes
	outcome   Outcome
	lastHeal  time.Duration // when the last fault is over
	network   network
	load      int            // the number of times that overloads were ended
	core      map[*node]bool // the machines that must converge alone; nil until a Core fault
	busy      int            // operations in progress that have no fixed duration
	clocksSet bool           // a fault has set some clock
	misledTo  store.Revision // the highest revision that was stamped while most clocks were wrong
	tally     tally
	jobs      map[string]*Workload // by namespace
	ran       map[string]int       // finished runs of Jobs' containers, see Model.fails

	volumes     []*volume
	volumeNamed map[string]*volume
	devices     int // volume devices created so far
}

// step is an entry of the event queue.
type step struct {
	at   time.Duration
	seq  uint64 // breaks ties in the order of scheduling
	kind string
	do   func()
}

// steps is a 4-ary min-heap. It is half as deep as a binary heap, and does not box its elements.
type steps []step

func (s *step) before(o *step) bool { return s.at < o.at || s.at == o.at && s.seq < o.seq }

func (s *steps) push(added step) {
	*s = append(*s, added)
	all := *s
	i := len(all) - 1
	for i > 0 {
		parent := (i - 1) / 4
		if !added.before(&all[parent]) {
			break
		}
		all[i] = all[parent]
		i = parent
	}
	all[i] = added
}

func (s *steps) pop() step {
	all := *s
	first, last := all[0], all[len(all)-1]
	all[len(all)-1] = step{}
	all = all[:len(all)-1]
	*s = all
	if len(all) == 0 {
		return first
	}
	i := 0
	for {
		least := 4*i + 1
		if least >= len(all) {
			break
		}
		for child := least + 1; child < min(4*i+5, len(all)); child++ {
			if all[child].before(&all[least]) {
				least = child
			}
		}
		if !all[least].before(&last) {
			break
		}
		all[i] = all[least]
		i = least
	}
	all[i] = last
	return first
}

// Run simulates cfg to its end. An error means that cfg is invalid; the cluster's violations are in the outcome.
func Run(cfg Config) (Outcome, error) { return RunContext(context.Background(), cfg) }

// RunContext is Run with cancellation. If ctx is done first, it returns the cause and the outcome so far.
func RunContext(ctx context.Context, cfg Config) (Outcome, error) {
	m, err := newModel(cfg)
	if err != nil {
		return Outcome{}, err
	}
	for len(m.steps) > 0 && m.steps[0].at <= cfg.Length {
		if m.outcome.Steps%1024 == 0 && ctx.Err() != nil {
			return m.outcome, fmt.Errorf("stopped after %s of virtual time: %w", m.now.Round(time.Millisecond), context.Cause(ctx))
		}
		if m.outcome.Steps%1024 == 0 && cfg.Enough != nil && cfg.Enough(m.now) {
			break
		}
		m.sample(m.steps[0].at - 1)
		m.next()
	}
	m.sample(cfg.Length)
	m.now = cfg.Length
	m.finish()
	m.outcome.Hash = hex.EncodeToString(m.hash.Sum(nil))
	return m.outcome, nil
}

func newModel(cfg Config) (*Model, error) {
	var found *live
	if cfg.Live != nil {
		found = newLive(cfg.Live)
		cfg.Nodes, cfg.Shards, cfg.NoClients = len(found.nodes), len(found.Voters)-1, true
	}
	cfg.Zones, cfg.Shards = max(cfg.Zones, 1), max(cfg.Shards, 1)
	if cfg.Nodes < 1 {
		return nil, fmt.Errorf("a cluster needs at least one node, not %d", cfg.Nodes)
	}
	m := &Model{
		cfg: cfg, live: found, rng: rand.New(rand.NewPCG(cfg.Seed, 0x5ea)), hash: sha256.New(), repair: repair.Defaults(),
		byName: map[string]*node{}, vip: map[string]*discoveryv1.EndpointSlice{},
		vipIn: map[string]map[string]*discoveryv1.EndpointSlice{}, outcome: Outcome{Braked: map[string]bool{}, Settled: -1},
		jobs: map[string]*Workload{}, ran: map[string]int{}, volumeNamed: map[string]*volume{},
	}
	m.outcome.VolumeStates = map[replvol.State]bool{}
	m.addVolumes()
	for i := range cfg.Workloads {
		if w := &cfg.Workloads[i]; w.Job != nil {
			m.jobs[w.Name] = w
		}
	}
	// A forecast shows the outcome, and why a replacement is unschedulable. Waiting five minutes for a successor would only delay the same result.
	m.repair.EvictWithoutSuccessor = found != nil
	if found != nil {
		m.repair.EvictAfter = max(m.repair.EvictAfter, found.EvictAfter)
	}
	if cfg.bug == bugNoBrake {
		m.repair.BrakeShare = 2
	}
	if cfg.bug == bugNoFencingTime {
		m.repair.Fencing = 0
	}
	m.checks = newChecks(m)
	m.bootstrap()
	if err := m.planFaults(); err != nil {
		return nil, err
	}
	if m.live != nil {
		return m, nil
	}
	m.after(checkEvery, "check", m.check)
	m.checks.clients.begin(m)
	m.checks.operators.begin(m)
	return m, nil
}

// next executes the next step.
func (m *Model) next() {
	s := m.steps.pop()
	m.now = s.at
	m.outcome.Steps++
	m.traceBuf = binary.BigEndian.AppendUint64(m.traceBuf[:0], uint64(s.at))
	m.traceBuf = binary.BigEndian.AppendUint64(m.traceBuf, s.seq)
	m.traceBuf = append(m.traceBuf, s.kind...)
	m.hash.Write(m.traceBuf)
	s.do()
}

// after schedules a step.
func (m *Model) after(delay time.Duration, kind string, do func()) {
	m.scheduled++
	m.steps.push(step{m.now + delay, m.scheduled, kind, do})
}

// tracef adds a readable line to the trace and its hash.
func (m *Model) tracef(format string, args ...any) {
	m.traceBuf = fmt.Appendf(m.traceBuf[:0], "%10.3fs  ", m.now.Seconds())
	m.traceBuf = fmt.Appendf(m.traceBuf, format, args...)
	m.traceBuf = append(m.traceBuf, '\n')
	m.hash.Write(m.traceBuf)
	if m.cfg.Trace != nil {
		// A failed write must not change the simulation.
		_, _ = m.cfg.Trace.Write(m.traceBuf)
	}
}

// time returns the virtual time.
func (m *Model) time() time.Time { return Epoch.Add(m.now) }

// between draws a duration, in whole microseconds.
func (m *Model) between(least, most time.Duration) time.Duration {
	return least + time.Duration(m.rng.Int64N(int64((most-least)/time.Microsecond)+1))*time.Microsecond
}

// oneWay and commitDelay draw the delays of operations that are not simulated in detail.
func (m *Model) oneWay() time.Duration      { return m.between(200*time.Microsecond, 2*time.Millisecond) }
func (m *Model) commitDelay() time.Duration { return m.between(time.Millisecond, 8*time.Millisecond) }
