// Package netmonitor decides when a node checks its pod network (package netcheck), and which failures it reports as a problem.
package netmonitor

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"shoal/internal/netreport"
	"shoal/internal/sleep"
	"shoal/mesh/netcheck"
)

const (
	// startDelay lets the other nodes learn of a new node: a handshake that comes too early delays the pods' traffic by 5 s.
	startDelay = 5 * time.Second
	// debounce lets a firewall finish loading its rules.
	debounce = time.Second
	// After changeBurst checks, a firewall that keeps changing causes one check per changeEvery.
	changeBurst = 5
	changeEvery = 30 * time.Second
	// A failed check is repeated with backoff.
	firstRetry = 2 * time.Second
	lastRetry  = time.Minute
	// idlePeriod is for changes that the kernel does not announce: iptables-legacy, and the network between the hosts.
	idlePeriod = time.Hour
	// startTimeout is how long Check waits for the data plane of a node that is starting.
	startTimeout = 20 * time.Second
)

var errStarting = errors.New("the node has not received the cluster's Services yet")

// Config is what a Monitor needs.
type Config struct {
	Node string
	// Targets returns false until the data plane has programmed the Services.
	Targets func() (netcheck.Targets, bool)
	// Probe is netcheck.Host.Check.
	Probe func(context.Context, netcheck.Targets) ([]netreport.Probe, error)
	// Changed is called when Problem returns something else.
	Changed func()
	Log     *slog.Logger
}

// Monitor runs the checks of one node, one at a time.
type Monitor struct {
	config   Config
	firewall chan struct{} // the host's rules have changed
	failed   chan struct{} // a check has failed
	problem  atomic.Pointer[string]

	running chan struct{} // a semaphore, which guards history
	history history
}

// New returns a monitor that has not checked yet.
func New(config Config) *Monitor {
	return &Monitor{config: config, firewall: make(chan struct{}, 1), failed: make(chan struct{}, 1), running: make(chan struct{}, 1)}
}

// Problem describes the confirmed failures, and is empty if there are none. known is false until a check has passed or a failure is confirmed.
func (m *Monitor) Problem() (message string, known bool) {
	if problem := m.problem.Load(); problem != nil {
		return *problem, true
	}
	return "", false
}

// FirewallChanged schedules a check.
func (m *Monitor) FirewallChanged() { notify(m.firewall) }

func notify(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}

// Run checks at start, after changes of the firewall, and while checks fail, until ctx is cancelled.
func (m *Monitor) Run(ctx context.Context) error {
	changes := rate.NewLimiter(rate.Every(changeEvery), changeBurst)
	retry := sleep.Backoff{First: firstRetry, Max: lastRetry}
	if sleep.For(ctx, sleep.Jitter(startDelay)) != nil {
		return nil
	}
	for due := time.After(0); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-m.failed:
			due = time.After(retry.Next())
			continue
		case <-m.firewall:
			if sleep.For(ctx, max(debounce, changes.Reserve().Delay())) != nil {
				return nil
			}
			retry.Reset()
		case <-due:
		}
		select {
		case <-m.firewall: // this check covers the change
		default:
		}
		switch result, err := m.Check(ctx); {
		case err != nil:
			due = time.After(firstRetry)
		case result.Outcome == netreport.Passed:
			retry.Reset()
			due = time.After(sleep.Jitter(idlePeriod))
		}
	}
}

// Check runs a check now. Its result has every failure, also one that is not confirmed yet.
func (m *Monitor) Check(ctx context.Context) (netreport.Node, error) {
	select {
	case m.running <- struct{}{}:
		defer func() { <-m.running }()
	case <-ctx.Done():
		return netreport.Node{}, ctx.Err()
	}
	targets, err := m.awaitTargets(ctx)
	if err != nil {
		return netreport.Node{}, err
	}
	probes, err := m.config.Probe(ctx, targets)
	if ctx.Err() != nil {
		return netreport.Node{}, ctx.Err()
	}
	if err != nil {
		m.config.Log.Warn("could not clean up after the pod network check", "error", err)
	}
	result := netreport.Of(m.config.Node, probes)
	m.record(result.Failures())
	return result, nil
}

func (m *Monitor) awaitTargets(ctx context.Context) (netcheck.Targets, error) {
	for began := time.Now(); ; {
		targets, known := m.config.Targets()
		if known {
			return targets, nil
		}
		if time.Since(began) > startTimeout {
			return targets, errStarting
		}
		if err := sleep.For(ctx, 250*time.Millisecond); err != nil {
			return targets, err
		}
	}
}

func (m *Monitor) record(failures []netreport.Probe) {
	message := netreport.Message(m.history.confirm(failures, time.Now()))
	if len(failures) > 0 {
		notify(m.failed)
		if message == "" {
			m.config.Log.Debug("the pod network check failed, trying again", "failures", failures)
			return
		}
	}
	before, known := m.Problem()
	if known && message == before {
		return
	}
	m.problem.Store(&message)
	if message != "" {
		m.config.Log.Warn("the pod network check fails", "error", message)
	} else if known {
		m.config.Log.Info("the pod network check passes again")
	}
	m.config.Changed()
}
