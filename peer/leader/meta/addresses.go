package meta

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/rules/guest"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
	balancing "shoal/placement/endpoints"
	"shoal/placement/pool"
)

// Addresses allocates from the LoadBalancer IP pool. It runs on the meta leader, because the allocation records are in the meta shard. The records
// themselves prevent a double allocation.
type Addresses struct {
	Host    *consensus.Host
	Records *records.Records
	// Given is this peer's view of the pool and its allocations. Balancers are the LoadBalancer Services of all shards.
	Given     *feed.Latest[records.Addresses]
	Balancers *feed.Latest[[]*corev1.Service]
	// Others are further claims for addresses, or nil. Refused publishes why a claim got no address.
	Others  *feed.Latest[[]pool.Claim]
	Refused *feed.Latest[map[pool.Owner]string]
	// Event records why a Service has no address.
	Event func(placement.Event)
	Log   *slog.Logger

	queue    *feed.Queue
	hosts    map[string]host // by node
	idle     map[netip.Addr]time.Time
	reported map[pool.Owner]string
}

type host struct {
	addresses []string
	guest     bool
}

const (
	// idleFor is how long an address must be unclaimed before it is released, because this peer's view of other shards can lag.
	idleFor    = 3 * time.Second
	retryAfter = time.Second
)

// Run allocates until ctx is canceled.
func (a *Addresses) Run(ctx context.Context) error {
	a.queue, a.hosts, a.idle, a.reported = feed.NewQueue(), map[string]host{}, map[netip.Addr]time.Time{}, map[pool.Owner]string{}
	defer a.Given.Follow(a.queue)()
	defer a.Balancers.Follow(a.queue)()
	if a.Others != nil {
		defer a.Others.Follow(a.queue)()
	}
	group, ctx := errgroup.WithContext(ctx)
	nodes := &feed.Feed{Host: a.Host, Shard: consensus.MetaShard, Prefix: feed.Nodes, Log: a.Log, Apply: a.queue.From(consensus.MetaShard, feed.Nodes)}
	group.Go(func() error { return nodes.Run(ctx) })
	group.Go(func() error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-a.queue.Woken():
			}
			if wait := a.turn(ctx, time.Now()); wait > 0 {
				time.AfterFunc(wait, a.queue.Wake)
			}
		}
	})
	return group.Wait()
}

// turn allocates and releases addresses. It returns the delay until the next turn; 0 means until something changes.
func (a *Addresses) turn(ctx context.Context, now time.Time) time.Duration {
	for _, c := range a.queue.Take() {
		node, is := c.Object.(*corev1.Node)
		if !is {
			continue
		}
		if c.Gone {
			delete(a.hosts, node.Name)
		} else {
			a.hosts[node.Name] = host{placement.NodeAddresses(node), guest.Is(node)}
		}
	}
	services, version := a.Balancers.Get()
	given, known := a.Given.Get()
	var others []pool.Claim
	if a.Others != nil {
		var told int
		if others, told = a.Others.Get(); told == 0 {
			return 0
		}
	}
	if version == 0 || known == 0 || !a.queue.ListTaken(consensus.MetaShard, feed.Nodes) {
		return 0
	}
	plan := pool.Assign(a.state(services, others, given))
	failed := false
	for address, owner := range plan.Give {
		if _, err := a.Records.AddressBook().Give(ctx, address, owner); err != nil {
			a.Log.Info("could not allocate an address, trying again", "address", address, "to", owner, "error", err)
			failed = true
		}
	}
	wait := a.release(ctx, plan.LetGo, given, now)
	a.report(services, plan.Refused)
	if failed {
		return retryAfter
	}
	return wait
}

func (a *Addresses) state(services []*corev1.Service, others []pool.Claim, given records.Addresses) pool.State {
	s := pool.State{Pool: given.Pool, Hosts: map[netip.Addr]string{}, Taken: map[netip.Addr]pool.Owner{}}
	for node, host := range a.hosts {
		for _, text := range host.addresses {
			address, err := netip.ParseAddr(text)
			// A guest can report any address, and must not take one from a Service.
			if _, taken := given.Given[address]; err == nil && (!taken || !host.guest) {
				s.Hosts[address] = node
			}
		}
	}
	has := map[pool.Owner][]string{}
	for _, address := range slices.SortedFunc(maps.Keys(given.Given), netip.Addr.Compare) {
		owner := given.Given[address].Owner
		s.Taken[address], has[owner] = owner, append(has[owner], address.String())
	}
	if len(given.Pool) > 0 {
		s.Claim = append(balancing.Claims(services, has, s.Hosts), others...)
	}
	return s
}

// release frees the addresses that have been idle for idleFor, and returns the delay until the next one may be due.
func (a *Addresses) release(ctx context.Context, idle []netip.Addr, given records.Addresses, now time.Time) (wait time.Duration) {
	for address := range a.idle {
		if !slices.Contains(idle, address) {
			delete(a.idle, address)
		}
	}
	for _, address := range idle {
		since, known := a.idle[address]
		if !known {
			since = now
			a.idle[address] = now
		}
		left := idleFor - now.Sub(since)
		if left <= 0 {
			left = retryAfter
			if err := a.Records.AddressBook().Release(ctx, address, given.Given[address].Owner); err != nil {
				a.Log.Info("could not release an address, trying again", "address", address, "error", err)
			}
		}
		if wait == 0 || left < wait {
			wait = left
		}
	}
	return wait
}

// report records one event for each Service that gets no address.
func (a *Addresses) report(services []*corev1.Service, refused map[pool.Owner]string) {
	if before, _ := a.Refused.Get(); !maps.Equal(before, refused) {
		a.Refused.Set(refused)
	}
	for owner := range a.reported {
		if refused[owner] == "" {
			delete(a.reported, owner)
		}
	}
	for _, svc := range services {
		owner := pool.Owner{Kind: balancing.ServiceKind, Namespace: svc.Namespace, Name: svc.Name}
		if reason := refused[owner]; reason != "" && a.reported[owner] != reason {
			a.reported[owner] = reason
			a.Event(balancing.Unbalanced(svc, reason))
		}
	}
}
