// Package drift detects and repairs drift in the kernel configuration that a peer has installed.
//
// Administrators and their tools flush nftables, delete unknown routes and disable forwarding. The kernel reports such changes (Watch), so nothing
// is polled. Each owner of kernel state is a Part, which checks its state, restores what is missing and reports it. A Reconciler runs the parts in
// order, network policies first.
//
// The tables do not use NFT_TABLE_F_OWNER, which would protect them from a flush: a ruleset saved with `nft list ruleset` could then not be loaded.
package drift

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// Part is something that a peer has in the kernel.
type Part struct {
	Name string // as in "NAME was changed"
	// Tables are the names of its tables in nftables. Network says that it has routes, links, addresses or settings, Mounts that it has mounts.
	Tables          []string
	Network, Mounts bool
	// Firewall says that it depends on the host's own rules.
	Firewall bool
	// Unannounced says that it has settings that change without a word from the kernel.
	Unannounced bool
	// Restore puts back what is missing, and returns what that was, in a few words each.
	Restore func(ctx context.Context, change Change) (gone []string, err error)
	// Always says that it is put back at once however often it goes, as long as that takes less than a fifth of a core.
	Always bool
}

// Config is what a Reconciler needs.
type Config struct {
	Parts []Part // in the order in which they are put back
	// Watch tells of changes until its context ends; nil is the host's kernel.
	Watch func(ctx context.Context, tell func(Change)) error
	// Lost is told of each loss that is worth a word, after it was mended.
	Lost func(Loss)
	Log  *slog.Logger
}

// Reconciler puts back what others take away.
type Reconciler struct {
	config Config
	parts  []*part
	woken  chan struct{}

	mu     sync.Mutex
	change Change
	losses map[string]Loss // the last one of each part
}

// part is a Part and what has happened to it.
type part struct {
	Part
	change  Change // what is to be looked at
	since   time.Time
	due     time.Time // not before
	failed  int       // how often in a row
	gone    []string  // what was missing then
	history history
	// futile counts the checks in a row that found nothing, and checked is when the last check ended.
	futile  int
	checked time.Time
	settled time.Time // when a pending change is checked, unless due is later
}

// New makes a keeper.
func New(config Config) *Reconciler {
	k := &Reconciler{config: config, woken: make(chan struct{}, 1), losses: map[string]Loss{}}
	for _, p := range config.Parts {
		k.parts = append(k.parts, &part{Part: p})
	}
	return k
}

const (
	// sweepEvery is how often settings are read that change without a word from the kernel.
	sweepEvery = 10 * time.Second
	// Of so many sweeps one looks at routes, links and addresses too, should the kernel have kept silent about one. There is a route for each node.
	wholeSweep = 6
	// settle is how long a change of routes and links is waited for to be complete: they go one by one.
	settle = 10 * time.Millisecond
	// Pods that start and stop change links, routes and mounts all the time, and each check reads those of all pods. So after freeChecks futile
	// checks without a pause of calmAfter, the wait doubles up to maxSettle. Changes of Shoal's tables never wait that long.
	freeChecks = 8
	maxSettle  = 300 * time.Millisecond
	calmAfter  = time.Second
	// Something that the kernel refused is tried again soon, since a program may still be taking away what it needs, and then less and less often.
	retrySoon, retryLast = 50 * time.Millisecond, 10 * time.Second
	// quietTries are not worth a word.
	quietTries = 3
	// watchAgain is when the kernel is asked anew to tell.
	watchAgain = time.Second
)

// Run works until ctx ends.
func (k *Reconciler) Run(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	watch := k.config.Watch
	if watch == nil {
		watch = Watch
	}
	watching.Go(func() {
		for ctx.Err() == nil {
			if err := watch(ctx, k.tell); err != nil && ctx.Err() == nil {
				k.config.Log.Warn("cannot watch the kernel for changes to rules and routes, trying again", "error", err)
			}
			select {
			case <-ctx.Done():
			case <-time.After(watchAgain):
			}
		}
	})
	sweep, next := time.NewTicker(sweepEvery), time.NewTimer(sweepEvery)
	defer sweep.Stop()
	defer next.Stop()
	for sweeps := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-k.woken:
		case <-next.C:
		case <-sweep.C:
			sweeps++
			k.tell(Change{Unannounced: true, Network: sweeps%wholeSweep == 0})
		}
		for p := k.next(); p != nil; p = k.next() {
			k.restore(ctx, p)
		}
		next.Reset(k.rest())
	}
}

// tell takes in a change.
func (k *Reconciler) tell(change Change) {
	k.mu.Lock()
	k.change = k.change.and(change)
	k.mu.Unlock()
	select {
	case k.woken <- struct{}{}:
	default:
	}
}

// next is the first part that is to be looked at now.
func (k *Reconciler) next() *part {
	k.mu.Lock()
	change := k.change
	k.change = Change{}
	k.mu.Unlock()
	now := time.Now()
	for _, p := range k.parts {
		concerned, tables := change.of(p.Part)
		if !concerned {
			continue
		}
		if p.change.empty() {
			p.since = now
			p.settled = now
			if !tables {
				p.settled = now.Add(p.settleTime(now))
			}
		} else if soon := now.Add(settle); tables && soon.Before(p.settled) {
			p.settled = soon
		}
		p.change = p.change.and(change)
	}
	i := slices.IndexFunc(k.parts, func(p *part) bool { return !p.change.empty() && !latest(p.due, p.settled).After(now) })
	if i < 0 {
		return nil
	}
	return k.parts[i]
}

// settleTime is how long a change that arrives now waits for further ones.
func (p *part) settleTime(now time.Time) time.Duration {
	if now.Sub(p.checked) >= calmAfter {
		p.futile = 0
	}
	return min(settle<<min(max(p.futile-freeChecks, 0), 10), maxSettle)
}

// rest is how long nothing is due.
func (k *Reconciler) rest() time.Duration {
	rest := sweepEvery
	for _, p := range k.parts {
		if !p.change.empty() {
			rest = min(rest, time.Until(latest(p.due, p.settled)))
		}
	}
	return max(rest, 0)
}

func (k *Reconciler) restore(ctx context.Context, p *part) {
	change, begun := p.change, time.Now()
	p.change = Change{}
	gone, err := p.Restore(ctx, change)
	now := time.Now()
	p.gone = append(p.gone, slices.DeleteFunc(gone, func(one string) bool { return slices.Contains(p.gone, one) })...)
	if err != nil && ctx.Err() == nil {
		p.change, p.due = change, now.Add(min(retrySoon<<min(p.failed, 10), retryLast))
		if p.failed++; p.failed > quietTries {
			k.config.Log.Error("kernel configuration that this peer needs is missing and could not be restored, trying again", "what", p.Name,
				"gone", p.gone, "error", err)
		}
		return
	}
	gone, p.gone, p.failed = p.gone, nil, 0
	p.checked = now
	if len(gone) == 0 {
		p.futile++
		return
	}
	p.futile = 0
	times, tell := p.history.note(now, gone)
	p.due = now.Add(p.history.pause(now.Sub(begun), p.Always))
	loss := Loss{Part: p.Name, What: gone, By: change.By, Back: now, Took: now.Sub(p.since), Times: times}
	k.mu.Lock()
	if before := k.losses[p.Name]; before.Times == times { // it goes on
		loss.What = append(slices.Clone(before.What), slices.DeleteFunc(slices.Clone(gone), func(one string) bool {
			return slices.Contains(before.What, one)
		})...)
		loss.By = cmp.Or(loss.By, before.By)
	}
	k.losses[p.Name] = loss
	k.mu.Unlock()
	if tell {
		k.config.Lost(loss)
	}
}

// Losses are the last ones of each part, in their order, until a day after they were mended.
func (k *Reconciler) Losses() []Loss {
	k.mu.Lock()
	defer k.mu.Unlock()
	var all []Loss
	for _, p := range k.config.Parts {
		if loss, was := k.losses[p.Name]; was && time.Since(loss.Back) < remembered {
			all = append(all, loss)
		}
	}
	return all
}

const remembered = 24 * time.Hour

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
